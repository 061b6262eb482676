"""Formats ACLs, Stats and lists as zkCli does, and sorts names. Sans-I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from coord.internal.formatting import local_datetime
from coord.wire.records import ACL, Stat, format_perms, in_hex

if TYPE_CHECKING:
    from coord.recipes import QueueStatus

NATURAL_SORT_MAX: Final = 20_000
"""Longer lists are sorted by code point, which is ten times faster than a natural sort."""
_NUMBERS: Final = re.compile(r"(\d+)")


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


def counted(number: int, noun: str) -> str:
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"


def format_queue_counts(status: QueueStatus) -> str:
    """Format the counts of a queue whose held items and dead letters are known."""
    dead_letters = counted(status.aside or 0, "dead letter")
    return f"{status.waiting} waiting, {status.held} held, {status.delayed} delayed, {dead_letters}"


def printable(text: str) -> str:
    """Replace each unprintable character, including line breaks, with a dot."""
    return "".join(char if char.isprintable() else "\N{MIDDLE DOT}" for char in text)


def _java_time(milliseconds: int) -> str:
    return local_datetime(milliseconds).strftime("%a %b %d %H:%M:%S %Z %Y")


def first_of(items: Iterable[object], shown: int) -> str:
    """Name the first `shown` different items, and count the rest."""
    different = list(dict.fromkeys(map(str, items)))
    more = f" and {len(different) - shown} more" if len(different) > shown else ""
    return ", ".join(different[:shown]) + more
