"""Keeps `copy.deepcopy` and picklers from silently mistaking one client or recipe for another.

docs/design/pickling.md has the rules.
"""

from __future__ import annotations

import copy
import copyreg
import os
from typing import Any, NoReturn


def register_for_deep_copies(cls: type) -> None:
    """Let `copy.deepcopy` return an instance of exactly this class if its `_is_own_deep_copy()` is true.

    An attribute `__deepcopy__` would be found through a wrapper that forwards attributes, and a mock would
    inherit it from its spec. This function therefore uses the private table in which `copy` looks up an
    object's class. If a Python lacks that table, a deep copy raises TypeError.
    """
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


def only_for_pickles(text: str, original: object) -> str:
    """Return `text` for the reduction of `original`, in a form that `copy.deepcopy` refuses.

    A wrapper such as `weakref.proxy` also forwards `__reduce__`. Its deep copy would be a bare client with
    another session. A subclass's own `__deepcopy__` may use the reduction.
    """
    return text if hasattr(type(original), "__deepcopy__") else _OnlyForPickles(text)


class _OnlyForPickles(str):
    __slots__ = ()

    def __reduce__(self) -> tuple[type[str], tuple[str]]:
        return str, (str(self),)

    def __deepcopy__(self, _memo: object) -> NoReturn:
        raise TypeError(
            "cannot deep-copy a wrapper that forwards `__reduce__` to a LazyClient or a recipe, because the "
            "copy would not be a wrapper: give the wrapper a `__deepcopy__`, or use the wrapped object itself"
        )


def reduce_to_refusal(error: TypeError) -> tuple[Any, ...]:
    """Return a result for `__reduce_ex__` that makes the pickler write random bytes and raise `error`.

    joblib retries after a `TypeError`, and hashes the output of both attempts. The second attempt skips any
    object that the first one has begun, such as a list of recipes. Without the random bytes, different
    objects would have the same hash.
    """
    return _refuse, (os.urandom(16), _Refusal(error))


class _Refusal:
    def __init__(self, error: TypeError) -> None:
        self.error = error

    def __reduce__(self) -> NoReturn:
        raise self.error


def _refuse(_random_bytes: bytes, refusal: _Refusal) -> NoReturn:
    """`copy.copy` calls this, because it does not reduce the arguments."""
    raise refusal.error
