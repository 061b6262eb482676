"""Lets an object be its own deep copy, without an attribute `__deepcopy__`.

`copy.deepcopy` looks for that attribute on the instance. A wrapper that forwards attributes would find it,
and would be replaced by the wrapped object. A mock would inherit it from its spec. This module therefore uses
the private table in which `copy` looks up an object's exact class. If a Python lacks that table, a deep copy
follows the rules for pickles.
"""

from __future__ import annotations

import copy
import copyreg
from typing import Any


def register_for_deep_copies(cls: type) -> None:
    """Let `copy.deepcopy` return an instance of exactly this class if its `_is_own_deep_copy()` is true."""
    table = getattr(copy, "_deepcopy_dispatch", {})
    table.setdefault(cls, _deep_copy)


def _deep_copy(original: Any, memo: dict[int, object]) -> object:
    """An entry of the table replaces all other steps of `copy.deepcopy`, so this function repeats them."""
    cls = type(original)
    if getattr(cls, "__deepcopy__", None) is not None:
        return original.__deepcopy__(memo)
    if original._is_own_deep_copy():
        return original
    reducer = copyreg.dispatch_table.get(cls)
    reduced = reducer(original) if reducer else original.__reduce_ex__(4)
    return original if isinstance(reduced, str) else vars(copy)["_reconstruct"](original, memo, *reduced)
