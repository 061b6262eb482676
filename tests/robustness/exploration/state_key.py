"""The state key of a member: a value that is equal for members that will always behave the same.

The key includes every field of every object that the member refers to. It refuses a type whose state it
cannot inspect. These are the deliberate exceptions:

- `renumber` normalizes tickets and resets tick counters, because timeouts are events of their own.
- `_SKIPPED` lists fields, and `_SAME` classes, that do not influence the member's behaviour.
- An election (`Looking`) has no state, and a state machine is represented by its zxid and digest.
- The order of a plain dict or set is ignored.
"""

from __future__ import annotations

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable
from enum import Enum
from functools import cache, partial
from types import FunctionType, MemberDescriptorType, MethodType
from typing import Any, Final

from coord.state.machine import Machine
from coord.zab.core import SELF
from coord.zab.election import Looking
from coord.zab.following import Following
from coord.zab.leading import Leading
from coord.zab.peer import Peer, _Core
from tests.robustness.exploration.client import Client
from tests.robustness.exploration.member import Member

_ATOMS: Final = frozenset({int, str, bytes, bool, float, type(None)})
_LISTS: Final = frozenset({list, tuple, deque})
_DICTS: Final = frozenset({dict, defaultdict, Counter})
_MISSING: Final = object()
_SKIPPED: Final = {
    "Peer": {"my_id", "role", "history", "configurations", "ready"},
    "_Core": {"timing", "policy", "_configuration_in"},
    "Member": {"first", "sent"},
    "ReplicaMember": {"first", "sent", "config"},
    "Client": {"sent"},
}
"""Fields that are constant during an exploration, or empty between two events. The skipped fields of `Peer`
are the same objects as those of its core."""
_SAME: Final = {
    *("Config", "ConnectionStats", "ConnectThrottle", "QuotaWarnings", "RefusalLog", "RoleTimes"),
    *("FeatureLevelWarnings", "LogRolling", "ServerStats", "SlowRequests", "DigestCheck", "Summary"),
    "Deployment",  # It only chooses addresses, and the model has none.
}
"""Classes whose objects do not influence a member's behavior."""

_LARGE: Final = ("coord.replica", "coord.state", "tests.robustness.exploration")
"""Packages whose objects refer to each other."""


def frozen(value: Any, seen: dict[int, int] | None = None) -> Any:
    """Return the key of `value`. `seen` numbers the shared objects that the key already contains."""
    kind = type(value)
    if kind in _ATOMS:
        return value
    seen = {} if seen is None else seen
    if kind in _LISTS:
        return [item if type(item) in _ATOMS else frozen(item, seen) for item in value]
    if kind in _DICTS:
        return _in_order(_items(value, seen))
    if kind is set or kind is frozenset:
        return _in_order(frozen(item, seen) for item in value)
    if kind is OrderedDict:
        return _items(value, seen)
    if kind is range or kind is bytearray or isinstance(value, Enum):
        return repr(value)
    if kind is Looking:
        return "looking"  # the model has no votes
    if kind is Machine:
        return [value.zxid, value.digest]  # the log determines the rest
    if kind.__name__ in _SAME:
        return kind.__name__
    if kind is MethodType:
        return [value.__name__, frozen(value.__self__, seen)]
    if kind is partial:
        return frozen([value.func, value.args, value.keywords], seen)
    if isinstance(value, type) or (kind is FunctionType and "<" not in value.__qualname__):
        return f"{value.__module__}.{value.__qualname__}"
    return _frozen_object(value, seen)


def _frozen_object(value: Any, seen: dict[int, int]) -> list[Any]:
    kind = type(value)
    fields = _fields(kind, tuple(getattr(value, "__dict__", ())))
    if (kind is Peer or kind is _Core or kind.__module__.startswith(_LARGE)) and not isinstance(value, tuple):
        if id(value) in seen:
            return ["seen", seen[id(value)]]
        seen[id(value)] = len(seen)
    key: list[Any] = [kind.__name__]
    if isinstance(value, tuple | list | deque):
        key.append(frozen(list(value), seen))
    elif isinstance(value, dict):
        key.append(_in_order(_items(value, seen)))
    for name, default in fields:
        field = getattr(value, name, _MISSING)
        if field is not default:
            key += name, field if type(field) in _ATOMS else frozen(field, seen)
    return key


@cache
def _fields(kind: type, assigned: tuple[str, ...]) -> list[tuple[str, Any]]:
    """Return the names and class defaults of the fields of an object whose `__dict__` has these names.

    A field that has its default is omitted from the key, whether or not it was assigned."""
    if kind is object or not all(map(_is_transparent, kind.__mro__)):
        raise AssertionError(
            f"the state key cannot inspect {kind.__module__}.{kind.__qualname__}. "
            "Add a case for it to frozen(), or list it in _SAME if it does not influence behaviour"
        )
    defaults = {name: getattr(kind, name, _MISSING) for name in assigned}
    for base in kind.__mro__:
        slots = [
            name for name, attribute in vars(base).items() if isinstance(attribute, MemberDescriptorType)
        ]
        defaults |= dict.fromkeys(slots, _MISSING)
    return [(name, defaults[name]) for name in sorted(defaults.keys() - _SKIPPED.get(kind.__name__, set()))]


def _is_transparent(base: type) -> bool:
    """Whether `_frozen_object` sees all the state that this base class adds to an object."""
    package = base.__module__.partition(".")[0]
    return base in (object, dict, *_LISTS) or package in ("coord", "tests", "abc", "typing")


def _items(mapping: dict[Any, Any], seen: dict[int, int]) -> list[Any]:
    return [[frozen(key, seen), frozen(item, seen)] for key, item in mapping.items()]


def _in_order(values: Iterable[Any]) -> list[Any]:
    items = list(values)
    try:
        return sorted(items)
    except TypeError:
        return sorted(items, key=repr)


def renumber(member: Member | Client) -> None:
    """Normalize the tickets, and reset the tick counters."""
    if isinstance(member, Client):
        return
    core, role = member.peer._core, member.peer.role
    before = (member.writes or core.ready.writes).ticket - 1
    if before:
        if member.writes is not None:
            member.writes.ticket -= before
        core.ready.writes.ticket -= before
        core.rewrite_ticket = max(core.rewrite_ticket - before, 0)
        core.writes_in_flight = deque(
            (ticket - before, logged, epochs) for ticket, logged, epochs in core.writes_in_flight
        )
        core.deferred = deque((ticket - before, to, message) for ticket, to, message in core.deferred)
    core.ticks = core.round = 0
    core.final_vote = None
    core.abstention_ticks = 0  # the model has no votes
    core.flapping.clear()
    if isinstance(role, Leading):
        role._ticks = role._step_began = role._transfer_ticks = role._next_transfer_tick = 0
        for learner in role.learners.values():
            learner.idle_ticks = learner.active_ticks = learner.unacknowledged_ticks = learner._late_ticks = 0
    elif isinstance(role, Following):
        role._ticks_left = 1
        role._began_at = 0


def restore_identity(member: Member | Client) -> None:
    """Restore `SELF` after unpickling, because the peer compares it by identity."""
    core = None if isinstance(member, Client) else member.peer._core
    if core is not None and core.deferred:
        core.deferred = deque(
            (ticket, SELF if to == SELF else to, message) for ticket, to, message in core.deferred
        )
