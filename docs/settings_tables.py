"""Generates the tables of zoo.cfg keys for `docs.reference_pages`.

The tables come from `coord.config`. A key's valid values are taken from its error message, and its meaning
from the docstring of the `Config` field that it sets.
"""

from __future__ import annotations

import ast
import inspect
import re
from collections.abc import Sequence
from dataclasses import MISSING, fields
from itertools import pairwise
from pathlib import Path

from coord.config import Config, settings
from coord.config.keys import KEYS, NOTED, NUMBERED, Key
from coord.config.loading import FILE_DEFAULTS
from coord.config.values import InvalidValue
from coord.config.zookeeper_keys import FULFILLED, UNENFORCED, UNNEEDED, UNNEEDED_PREFIXES

ELSEWHERE = {
    "dynamic_config_file": "Another file with the server lines, as ZooKeeper 3.5 and later write it",
    "member_secret_file": "A file with the shared secret that members use to authenticate each other",
}
"""Keys that set no field of their own."""


_KEY_OF = {key.field: name for name, key in KEYS.items()}


def supported_keys() -> str:
    """Return the table of the keys that coord supports."""
    meanings = field_docstrings() | ELSEWHERE
    rows = [_row(name, key, meanings) for name, key in KEYS.items()]
    rows += [_row(f"{name}.N", key, meanings) for name, key in NUMBERED.items()]
    return _table(("Key", "Default", "Meaning"), rows)


def other_keys() -> str:
    """Return the table of ZooKeeper's keys that have no effect in coord.

    The page's own tables explain the authentication keys of `WITHOUT_EFFECT`.
    """
    rows = [(f"`{key}`", f"a warning: {what}", _accepted_values(key)) for key, what in UNENFORCED.items()]
    quiet = [key for key in FULFILLED if key not in UNENFORCED]
    rows += [(f"`{key}`", "noted, without effect", _accepted_values(key)) for key in quiet]
    unneeded = UNNEEDED | {f"{prefix}*" for prefix in UNNEEDED_PREFIXES}
    rest = sorted(unneeded - set(quiet), key=lambda key: (key.lower(), key))
    rows.append((", ".join(f"`{key}`" for key in rest), "noted, without effect", ""))
    return _table(("Key", "What coord does", "Values that cause no message"), rows)


def _table(head: tuple[str, ...], rows: Sequence[tuple[str, ...]]) -> str:
    return "\n".join("| " + " | ".join(cells) + " |" for cells in (head, ("---",) * len(head), *rows))


def _accepted_values(key: str) -> str:
    values = sorted(FULFILLED.get(key, frozenset()) - {""})
    return ", ".join(f"`{value}`" for value in values)


def _row(name: str, key: Key, meanings: dict[str, str]) -> tuple[str, ...]:
    docstring = meanings.get(key.field, "").removesuffix(".")
    meaning = re.sub(r"`(\w+)`", lambda match: f"`{_KEY_OF.get(match[1], match[1])}`", docstring)
    if name in NOTED:
        meaning = f"{meaning}; {NOTED[name]}" if meaning else NOTED[name]
    return f"`{name}`", _default(key.field), f"{meaning.replace('``', '`')}. *{_expected(key)}*"


def _expected(key: Key) -> str:
    """Return the description of valid values from the error that an invalid value raises."""
    for nonsense in ("", "\0"):
        try:
            key.convert(nonsense)
        except InvalidValue as error:
            text = str(error).replace("|", "\\|")
            return f"`{text}`" if ":" in text else text
    return "a comma-separated list"


def _default(name: str) -> str:
    if name in FILE_DEFAULTS:
        return _format_value(FILE_DEFAULTS[name])
    for field in fields(Config):
        if field.name == name:
            default = field.default if field.default_factory is MISSING else field.default_factory()
            return _format_value(default)
    return ""


def _format_value(value: object) -> str:
    """Format a value as it is written in zoo.cfg."""
    if isinstance(value, bool):
        return f"`{str(value).lower()}`"
    if isinstance(value, frozenset):
        return f"`{','.join(sorted(value))}`"
    return f"`{value}`" if isinstance(value, int) or value else ""


def field_docstrings() -> dict[str, str]:
    """Return the docstring of each field of `Config`."""
    tree = ast.parse(Path(inspect.getfile(settings)).read_text(encoding="utf-8"))
    body = next(node for node in tree.body if isinstance(node, ast.ClassDef) and node.name == "Config").body
    return {
        field.target.id: " ".join(text.value.value.split())
        for field, text in pairwise(body)
        if isinstance(field, ast.AnnAssign)
        and isinstance(field.target, ast.Name)
        and isinstance(text, ast.Expr)
        and isinstance(text.value, ast.Constant)
        and isinstance(text.value.value, str)
    }
