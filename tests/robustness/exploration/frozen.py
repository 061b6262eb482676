"""What a member is, as a value that can be compared.

Two members are equal if they will always do the same. So running numbers are made small first (`renumber`),
and what only counts time is left out: time-outs are events of their own.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from enum import Enum
from types import FunctionType, MethodType
from typing import Any, Final

from coord.state.machine import Machine
from coord.zab.election import Looking
from coord.zab.following import Following
from coord.zab.leading import Leading
from coord.zab.peer import _SELF, Peer
from tests.robustness.exploration.client import Client
from tests.robustness.exploration.member import Member

_ATOMS: Final = frozenset({int, str, bytes, bool, float, type(None)})
_LISTS: Final = frozenset({list, tuple, deque})
_SKIPPED: Final = {
    "Peer": {"timing", "is_known", "takes_early_commits", "may_relay", "_roster_in"},
    "Member": {"first", "sent"},
    "WholeMember": {"first", "sent", "config"},
    "Client": {"sent"},
}
"""what is always the same"""
_SAME: Final = {
    *("Config", "ConnectionStats", "ConnectThrottle", "QuotaWarnings", "RefusalLog", "RoleTimes"),
    *("RulesLog", "SegmentEnds", "ServerStats", "SlowRequests", "StateComparison", "Summary"),
}
"""classes whose objects make no difference to what a member does"""


_LARGE: Final = ("coord.replica", "coord.state", "tests.robustness.exploration")
"""modules whose objects refer to each other"""


def frozen(value: Any, seen: dict[int, int] | None = None) -> Any:
    """`seen`: the objects that others refer to, and that are in it already."""
    kind = type(value)
    if kind in _ATOMS:
        return value
    seen = {} if seen is None else seen
    if kind in _LISTS or isinstance(value, tuple):
        return [one if type(one) in _ATOMS else frozen(one, seen) for one in value]
    if isinstance(value, dict):
        return _in_order([frozen(key, seen), frozen(one, seen)] for key, one in value.items())
    if kind is set or kind is frozenset:
        return _in_order(frozen(one, seen) for one in value)
    if kind is Looking:
        return "looks"  # nobody votes here
    if kind is Machine:
        return [value.zxid, value.digest]  # the log says the rest
    if isinstance(value, Enum):
        return value.name
    if kind.__name__ in _SAME:
        return kind.__name__
    if kind is Peer or kind.__module__.startswith(_LARGE):
        if id(value) in seen:
            return ["seen", seen[id(value)]]
        seen[id(value)] = len(seen)
    if isinstance(value, MethodType):
        return [value.__name__, frozen(value.__self__, seen)]
    if isinstance(value, FunctionType | type):
        return value.__qualname__
    fields = _fields.get(kind)
    if fields is None:
        skipped = _SKIPPED.get(kind.__name__, set())
        fields = _fields[kind] = [name for name in _names(value) if name not in skipped]
    return [kind.__name__, *[frozen(getattr(value, name, None), seen) for name in fields]]


_fields: dict[type, list[str]] = {}


def _in_order(values: Iterable[Any]) -> list[Any]:
    found = list(values)
    try:
        return sorted(found)
    except TypeError:
        return sorted(found, key=repr)


def _names(value: Any) -> Iterable[str]:
    if hasattr(value, "FIELDS"):
        found: Iterable[str] = value.FIELDS
        return found
    slots = [name for one in type(value).__mro__ for name in getattr(one, "__slots__", ())]
    return [name for name in (*slots, *getattr(value, "__dict__", {})) if not name.startswith("__")]


def renumber(member: Member | Client) -> None:
    """Make running numbers small, and forget what counts ticks."""
    if isinstance(member, Client):
        return
    peer, role = member.peer, member.peer.role
    before = (member.work or peer._work).ticket - 1
    if before:
        if member.work is not None:
            member.work.ticket -= before
        peer._work.ticket -= before
        peer._rewriting = max(peer._rewriting - before, 0)
        peer._taken = deque((ticket - before, logged, epochs) for ticket, logged, epochs in peer._taken)
        peer._promises = deque((ticket - before, to, message) for ticket, to, message in peer._promises)
    peer.ticks = peer.round = 0
    peer.ballot = None
    if isinstance(role, Leading):
        role._ticks = role._leaving_ticks = role._gives_way_at = 0
        for learner in role.learners.values():
            learner.silent = learner._late_ticks = 0
    elif isinstance(role, Following):
        role._ticks_left = 1


def mend(member: Member | Client) -> None:
    """After it was unpickled: agreement knows itself by identity."""
    peer = None if isinstance(member, Client) else member.peer
    if peer is not None and peer._promises:
        peer._promises = deque(
            (ticket, _SELF if to == _SELF else to, message) for ticket, to, message in peer._promises
        )
