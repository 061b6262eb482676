"""Parses and formats ACLs, Stats and lists as zkCli does, sorts names, and formats times. Sans-I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import datetime
from typing import Final

from coord.wire.records import ACL, PERMISSION_LETTERS, Id, Stat, format_perms, in_hex

ACL_SYNTAX = "scheme:id:perms[,scheme:id:perms …], where perms are letters from cdrwa"

_SCHEMES = ("auth", "digest", "ip", "sasl", "world", "x509")
_ENTRY_SEPARATOR = re.compile(r"(?<!\\),(?!\s*[\w.]+=)")
"""A comma that is neither escaped nor followed by a component of a certificate's subject, such as ``O=``."""

NATURAL_SORT_MAX: Final = 20_000
"""Longer lists are sorted by code point, which is ten times faster than a natural sort."""
_NUMBERS: Final = re.compile(r"(\d+)")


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


def format_acl(acl: Iterable[ACL]) -> str:
    """Format an ACL, with two lines for each entry: ``'scheme,'id`` and ``: perms``."""
    return "\n".join(f"'{entry.id.scheme},'{entry.id.id}\n: {format_perms(entry.perms)}" for entry in acl)


def format_stat(stat: Stat) -> str:
    """Format a Stat with one field per line. Zxids and session ids are hexadecimal, and times are local."""
    return "\n".join(
        (
            f"cZxid = {in_hex(stat.czxid)}",
            f"ctime = {_java_time(stat.ctime)}",
            f"mZxid = {in_hex(stat.mzxid)}",
            f"mtime = {_java_time(stat.mtime)}",
            f"pZxid = {in_hex(stat.pzxid)}",
            f"cversion = {stat.cversion}",
            f"dataVersion = {stat.version}",
            f"aclVersion = {stat.aversion}",
            f"ephemeralOwner = {in_hex(stat.ephemeral_owner)}",
            f"dataLength = {stat.data_length}",
            f"numChildren = {stat.num_children}",
        )
    )


def format_list(names: Iterable[str]) -> str:
    """Format names like a Java list: ``[a, b]``."""
    return f"[{', '.join(names)}]"


def sort_names(names: Iterable[str]) -> list[str]:
    """Sort names in natural order, so that ``job-2`` comes before ``job-10``."""
    ordered = sorted(names)
    return sorted(ordered, key=_natural_key) if len(ordered) <= NATURAL_SORT_MAX else ordered


def _natural_key(name: str) -> list[tuple[int, int, str]]:
    """Split a name into numbers and text. A number sorts before text."""
    return [(0, int(part), "") if part.isdecimal() else (1, 0, part) for part in _NUMBERS.split(name) if part]


def printable(text: str) -> str:
    """Replace each unprintable character, including line breaks, with a dot."""
    return "".join(char if char.isprintable() else "\N{MIDDLE DOT}" for char in text)


def _java_time(milliseconds: int) -> str:
    moment = datetime.fromtimestamp(milliseconds / 1000).astimezone()
    return moment.strftime("%a %b %d %H:%M:%S %Z %Y")


def format_time(milliseconds: int) -> str:
    """Format a point in time in the local time zone: ``2026-01-31 14:05:09``."""
    return datetime.fromtimestamp(milliseconds / 1000).strftime("%Y-%m-%d %H:%M:%S")


def format_age(milliseconds: int) -> str:
    """Format an age with at most two units: ``7s``, ``3m05s``, ``2h30m``, ``4d01h``. A negative age, which
    clock skew can cause, counts as 0."""
    seconds = max(0, milliseconds) // 1000
    if seconds < 60:
        return f"{seconds}s"
    if seconds < 3600:
        return f"{seconds // 60}m{seconds % 60:02}s"
    if seconds < 86400:
        return f"{seconds // 3600}h{seconds % 3600 // 60:02}m"
    return f"{seconds // 86400}d{seconds % 86400 // 3600:02}h"
