"""ACLs in zkCli's notation, ``scheme:id:perms,…``. Sans-I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from coord.wire.records import ACL, PERMISSION_LETTERS, Id, format_perms

ACL_SYNTAX: Final = "scheme:id:perms[,scheme:id:perms …], where perms are letters from cdrwa"

_SCHEMES: Final = ("auth", "digest", "ip", "sasl", "world", "x509")
_ENTRY_SEPARATOR: Final = re.compile(r"(?<!\\),(?!\s*[\w.]+=)")
"""A comma that is neither escaped nor followed by a component of a certificate's subject, such as ``O=``."""


def parse_acl(text: str) -> list[ACL]:
    """Parse ``scheme:id:perms,…``. Raises `ValueError`.

    An id may contain colons: the scheme ends at the first colon, and the permissions start after the last. It
    may contain commas only if it is a certificate's subject, as in ``x509:CN=ann,O=Example:r``.
    """
    return [_parse_entry(entry.strip()) for entry in _ENTRY_SEPARATOR.split(text)]


def looks_like_acl(text: str) -> bool:
    """Whether the text is a valid ACL that uses only well-known schemes."""
    try:
        return all(entry.id.scheme in _SCHEMES for entry in parse_acl(text))
    except ValueError:
        return False


def _parse_entry(entry: str) -> ACL:
    scheme, first_colon, rest = entry.partition(":")
    name, last_colon, letters = rest.rpartition(":")
    if not (scheme and first_colon and last_colon and letters):
        raise ValueError(f"expected {ACL_SYNTAX}; got {entry!r}")
    perms = 0
    for letter in letters:
        if letter not in PERMISSION_LETTERS:
            raise ValueError(f"unknown permission {letter!r}; expected {ACL_SYNTAX}")
        perms |= PERMISSION_LETTERS[letter]
    return ACL(perms, Id(scheme, name))


def acl_text(acl: Iterable[ACL]) -> str:
    """Return the text from which `parse_acl` has made `acl`."""
    return ",".join(f"{entry.id.scheme}:{entry.id.id}:{format_perms(entry.perms)}" for entry in acl)
