"""Validates and splits znode paths, for both the client and the server.

The rules are ZooKeeper's (`PathUtils.validatePath`). A path starts with "/", does not end with it, and has no
empty, "." or ".." component. It contains none of U+0000-001F, U+007F-009F, U+D800-F8FF and U+FFF0-FFFF.
Characters above U+FFFF are invalid, too: Java sees them as two surrogates, which are in the third range.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from coord.internal.patterns import repeated

ROOT: Final = "/"
SYSTEM: Final = "/zookeeper"
QUOTA: Final = "/zookeeper/quota"
CONFIG: Final = "/zookeeper/config"
BUILT_IN: Final = frozenset({ROOT, SYSTEM, QUOTA, CONFIG})
"""The znodes that every server has, and refuses to delete."""

_CHARACTERS: Final = "\x00-\x1f\x7f-\x9f\ud800-\uf8ff\ufff0-\U0010ffff"
_FORBIDDEN: Final = f"[{_CHARACTERS}]"  # compiled lazily, because that takes 4 ms
_PATH: Final = re.compile("/|" + repeated(rf"/(?!\.\.?(?:/|\Z))[^/{_CHARACTERS}]+", "+"))


def is_valid(path: str) -> bool:
    return _PATH.fullmatch(path) is not None


def is_valid_name(name: str) -> bool:
    """Whether `name` may be one component of a path."""
    if not name or name in (".", "..") or "/" in name:
        return False
    # Nearly all names are plain ASCII, for which these two methods are much faster than the regex.
    return (name.isascii() and name.isprintable()) or re.search(_FORBIDDEN, name) is None


def has_supplementary_character(path: str) -> bool:
    """Whether `path` has a character above U+FFFF. A server can store such a path, although it is invalid,
    because coord 0.13.0 and older accepted those letters in a transaction."""
    return not path.isascii() and max(path) > "\uffff"


def validation_error(path: str) -> str:
    """Return the reason why `path` is invalid, or "" if it is valid."""
    if not path.startswith("/"):
        return "it must start with '/'"
    if path == ROOT:
        return ""
    forbidden = re.search(_FORBIDDEN, path)
    if forbidden:
        return f"it must not contain the character U+{ord(forbidden[0]):04X}"
    for part in path[1:].split("/"):
        if part == "":
            return "it must not have an empty component (a double or trailing slash)"
        if part in (".", ".."):
            return f"it must not have the component {part!r}"
    return ""


def parent_of(path: str) -> str:
    """Return the parent of a valid `path`. The parent of the root is the root."""
    return path[: path.rfind("/")] or ROOT


def join(parent: str, name: str) -> str:
    return f"/{name}" if parent == ROOT else f"{parent}/{name}"


def is_within(path: str, root: str) -> bool:
    """Whether `path` is `root` or one of its descendants."""
    return path.startswith(root) and (root in (ROOT, path) or path[len(root)] == "/")


def ancestors_of(path: str) -> Iterator[str]:
    """Yield every ancestor of `path`, from its parent to the root. The root has none."""
    while path != ROOT and "/" in path:
        path = parent_of(path)
        yield path
