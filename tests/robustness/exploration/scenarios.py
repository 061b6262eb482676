"""The model checker's scenarios. Each has a running ensemble, some writes, and one kind of fault."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

from coord.zab.configuration import Configuration, Majority
from tests.robustness.exploration.client import END, LIST
from tests.robustness.exploration.transitions import Event, Summary
from tests.robustness.simulation.configurations import change_to


@dataclass(frozen=True)
class Scenario:
    fault: Callable[[Summary], Iterator[Event]]
    """Yields the fault events that can occur at a member."""
    writes: int = 2
    faults: int = 1
    elections: int = 1
    """The number of elections that a trace may have after the initial state."""
    members: int = 3
    observers: int = 0
    """The number of members that begin as observers."""
    reads: int = 0
    requests: tuple[str, ...] = ()
    """The requests of a client. Without any, the members consist only of the consensus layer."""
    early_commits: bool = True
    deserted: bool = False
    """All followers have just timed out on the leader, which has not noticed that yet."""
    returning: int = 0
    """The id of a member that has missed two committed writes. If it has led, its log ends with a write that
    the others lack."""
    upgrade: bool = False
    """The ensemble is at feature level 1, and has just been upgraded to a version that supports the
    newest."""

    @property
    def configuration(self) -> Configuration:
        ids = range(1, self.members + 1)
        return Configuration(Majority(ids[self.observers :]), frozenset(ids[: self.observers]))


def crash(member: Summary) -> Iterator[Event]:
    """The member restarts with whatever its disk had written by then."""
    for written in range(member.writes_in_flight + 1):
        yield "crash", written


def start_from_snapshot(member: Summary) -> Iterator[Event]:
    """A follower that is behind then gets the snapshot from this member."""
    yield ("start_from_snapshot",)


def lose_link(member: Summary) -> Iterator[Event]:
    for link in sorted(member.ends):
        yield "lose_link", *link


def time_out(member: Summary) -> Iterator[Event]:
    """The member times out prematurely."""
    if not member.is_looking:
        yield ("time_out",)


def hang(member: Summary) -> Iterator[Event]:
    """The member's disk stalls until no other step is enabled."""
    yield ("hang",)


def transfer_leadership(member: Summary) -> Iterator[Event]:
    if member.may_propose:
        yield ("transfer_leadership",)


def wipe(member: Summary) -> Iterator[Event]:
    yield ("wipe",)


def add(member: Summary) -> Iterator[Event]:
    """The observer becomes the third voter."""
    if member.may_propose:
        yield "propose", change_to((1, 2, 3))


def remove(member: Summary) -> Iterator[Event]:
    """One of the three voters is removed."""
    if member.may_propose:
        for voters in ((1, 2), (1, 3), (2, 3)):
            yield "propose", change_to(voters)


def remove_or_time_out(member: Summary) -> Iterator[Event]:
    """Always remove the same voter, which leaves fewer states."""
    if member.may_propose:
        yield "propose", change_to((2, 3))
    yield from time_out(member)


def wipe_or_crash(member: Summary) -> Iterator[Event]:
    """Only one member's disk may be wiped, because two wiped disks of three can lose a commit."""
    yield from wipe(member) if member.id == 1 else ()
    yield from crash(member)


def snapshot_or_lose_link(member: Summary) -> Iterator[Event]:
    yield from start_from_snapshot(member) if member.id == 3 else lose_link(member)


def anything(member: Summary) -> Iterator[Event]:
    """Any fault except a wiped disk, because two wiped disks of three can lose a commit."""
    for fault in (crash, lose_link, time_out, hang, transfer_leadership):
        yield from fault(member)


SCENARIOS: Final = {
    "crash": Scenario(crash, elections=2),
    "no early commits": Scenario(crash, early_commits=False),
    "lost link": Scenario(lose_link),
    "timeout": Scenario(time_out),
    "slow disk": Scenario(hang),
    "leadership transfer": Scenario(transfer_leadership),
    "wiped disk": Scenario(wipe),
    "snapshot": Scenario(start_from_snapshot, writes=1),
    "catch-up after a truncation": Scenario(anything, writes=0, returning=3),
    "catch-up of an observer": Scenario(anything, writes=0, observers=1, returning=1),
    "one leaves": Scenario(remove),
    "one joins": Scenario(add, observers=1),
    "read": Scenario(time_out, writes=1, reads=1),
    "deserted leader": Scenario(time_out, writes=1, reads=1, faults=0, deserted=True),
    "deserted, with a client": Scenario(time_out, writes=0, faults=0, requests=("/a", LIST), deserted=True),
    "client": Scenario(time_out, writes=0, requests=("/a", LIST)),
    "session": Scenario(crash, writes=0, requests=(END,)),
    "new feature level": Scenario(time_out, writes=0, faults=0, requests=("/a", LIST), upgrade=True),
    "epochs": Scenario(time_out, writes=0, faults=2, elections=3),
}
"""The scenarios that can be explored completely."""

LARGE: Final = {
    "two faults": Scenario(anything, writes=1, faults=2, elections=2),
    "one leaves, and a timeout": Scenario(remove_or_time_out, writes=1, faults=2, elections=2),
    "wiped disk, and a crash": Scenario(wipe_or_crash, writes=1, faults=2, elections=1),
    "snapshot, and a lost link": Scenario(snapshot_or_lose_link, writes=1, faults=2),
    "new feature level, and a timeout": Scenario(time_out, writes=0, upgrade=True),
    "catch-up, and two faults": Scenario(anything, writes=1, faults=2, elections=2, returning=3),
    "five members": Scenario(crash, writes=1, members=5),
}
"""The scenarios that have too many states, and are explored until a time limit."""
