"""Runs the members of a `CyclicBarrier` and checks its rules, for the recipe explorer and the simulator.

Each group follows a *plan*, which has a list of actions for each index. The checks use knowledge that no
member has, such as the steps that the others have reached. The caller's time limit detects a hung member.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import zip_longest
from math import inf
from typing import Final

import trio

from coord import Client
from coord.state.machine import Machine
from recipes import BarrierBroken, BarrierLost, BarrierMember, CyclicBarrier

PATH: Final = "/cyclic"
MEMBERS: Final = f"{PATH}/cyclic-barrier/members/"
SEATED_VERSION: Final = 1
"""The version of a member's znode when it has a seat, but has not confirmed the group."""
GUARD_LAG: Final = 0.1
"""A guard can end a twelfth of the session timeout before its lease. This is slightly more."""
PATIENCE_SECONDS: Final = 0.25
CLEANUP_SECONDS: Final = 0.5


class Action(Enum):
    """What a member does next. Its block ends after the last action."""

    WAIT = auto()
    WAIT_WITH_TIMEOUT = auto()
    WAIT_UNTIL_CANCELLED = auto()
    RAISE = auto()
    CANCEL = auto()
    """The whole block is cancelled from outside."""
    SLEEP = auto()
    """The member relies on the barrier to cancel its block."""


Plan = Sequence[Sequence[Action]]


class Failure(Exception):
    """A member's own error."""


@dataclass
class Member:
    """What one member of one group has done."""

    zk: Client
    grant: BarrierMember
    group: list[Member] = field(repr=False)
    reached: list[str] = field(default_factory=list)
    """Each step that it has reached, as "wait" or "exit"."""
    passed: int = 0
    is_in_block: bool = True
    has_failed: bool = False
    """Whether it has raised, timed out or been cancelled."""
    has_raised: bool = False
    has_lost_grant: bool = False
    error: Exception | None = None

    def __str__(self) -> str:
        return f"member {self.grant.index}"

    def may_expire_within(self, seconds: float) -> bool:
        session = self.zk.session
        return session.id != self.grant.session_id or session.valid_until <= trio.current_time() + seconds

    async def note_loss(self) -> None:
        """Only the session can excuse a loss, so a lost reply or a short disconnection cannot."""
        if await self.grant.wait_lost():
            self.has_lost_grant = self.may_expire_within(GUARD_LAG * self.zk.session.timeout)


class BarrierChecker:
    """Runs one group for each of `plans`, and repeats the last plan until a group has finished it.

    `machines` returns the servers' state machines, and `pause` is awaited before each action.
    """

    def __init__(
        self,
        plans: Sequence[Plan],
        machines: Callable[[], Iterable[Machine]],
        pause: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint,
    ) -> None:
        self.count: Final = len(plans[0])
        self.done: Counter[str] = Counter()
        self.first_entry: Final = trio.Event()
        self._plans = plans
        self._machines = machines
        self._pause = pause
        self._groups: dict[int, list[Member]] = {}  # by the zxid that has formed each
        self._attempts: list[trio.CancelScope] = []
        self._finishers: list[Member] = []
        self._is_over = False

    # -- the members ------------------------------------------------------------------------------------

    async def take_part(self, zk: Client, timeout: Callable[[], float] = lambda: inf) -> None:
        """Join one group after another, like a process that is restarted. `timeout` limits each entry."""
        while not self._is_over:
            await self._pause()
            with trio.CancelScope() as attempt:
                if not self._is_over:
                    self._attempts.append(attempt)
                    await self._attempt(zk, timeout())

    async def _attempt(self, zk: Client, timeout: float) -> None:
        member = None
        async with trio.open_nursery() as nursery:
            try:
                with trio.CancelScope() as scope:
                    async with CyclicBarrier(zk, PATH, self.count).enter(timeout=timeout) as grant:
                        member = self._admit(zk, grant)
                        nursery.start_soon(member.note_loss)
                        await self._run_block(member, scope)
                    self._note_passage(member)
                    self._note_finish(member)
            except (BarrierLost, Failure, trio.TooSlowError) as error:
                self.done[type(error).__name__] += 1
                if member is not None:
                    member.error = error

    async def _run_block(self, member: Member, scope: trio.CancelScope) -> None:
        plan = self._plans[min(len(self._groups), len(self._plans)) - 1]
        try:
            for action in plan[member.grant.index]:
                await self._pause()
                await self._act(member, action, scope)
            await self._pause()
            member.reached.append("exit")
        except BaseException:
            with trio.CancelScope(shield=True):  # the next group must wait for this cleanup
                await trio.sleep(CLEANUP_SECONDS * member.grant.index)
            raise
        finally:
            member.is_in_block = False

    async def _act(self, member: Member, action: Action, scope: trio.CancelScope) -> None:
        match action:
            case Action.RAISE:
                member.has_failed = True
                member.has_raised = True
                raise Failure
            case Action.CANCEL:
                member.has_failed = True
                scope.cancel()
                await trio.sleep_forever()
            case Action.SLEEP:
                await trio.sleep_forever()
            case _:
                await self._wait(member, action)

    async def _wait(self, member: Member, action: Action) -> None:
        """A member that gives up catches its error and continues, which must not repair the barrier."""
        timeout = PATIENCE_SECONDS if action is Action.WAIT_WITH_TIMEOUT else inf
        seconds = PATIENCE_SECONDS if action is Action.WAIT_UNTIL_CANCELLED else inf
        member.reached.append("wait")
        with suppress(trio.TooSlowError), trio.move_on_after(seconds):
            await member.grant.wait(timeout=timeout)
            self._note_passage(member)
            return
        assert action is not Action.WAIT, f"{member} times out without a limit"
        member.has_failed = True
        self.done["abandoned waits"] += 1

    def _note_finish(self, member: Member) -> None:
        if any(group is member.group for group in list(self._groups.values())[len(self._plans) - 1 :]):
            self._finishers.append(member)
        if sum(other.group is member.group for other in self._finishers) < self.count:
            return
        self._is_over = True
        for group in self._groups.values():
            for other in group:
                other.has_failed |= group is not member.group and other.error is None and _is_pending(other)
        for attempt in self._attempts:
            attempt.cancel()

    # -- the rules --------------------------------------------------------------------------------------

    def _admit(self, zk: Client, grant: BarrierMember) -> Member:
        zxid = grant._group._group_zxid
        group = self._groups.setdefault(zxid, [])
        member = Member(zk, grant, group, has_failed=self._is_over)
        assert 0 <= grant.index < self.count, f"{member} is in a group of {self.count}"
        assert grant.index not in [other.grant.index for other in group], f"a group has {member} twice"
        group.append(member)
        self.first_entry.set()
        self._check_confirmations(zk)
        assert zxid == max(self._groups), f"{member} starts after the next group"
        for other in (other for members in self._groups.values() for other in members):
            has_left = not other.is_in_block or other.may_expire_within(0)
            assert other.group is group or has_left, f"a group starts before {other} has left the last one"
        return member

    def _check_confirmations(self, zk: Client) -> None:
        """A server that knows as much as the entering member has no seat that is unconfirmed."""
        for machine in self._machines():
            if machine.zxid < zk.session.last_zxid:
                continue
            versions = [node.version for path, node in machine.tree.nodes.items() if path.startswith(MEMBERS)]
            assert SEATED_VERSION not in versions, "a member starts before all have confirmed the group"
            assert sum(map(bool, versions)) <= self.count, f"more than {self.count} members have a seat"

    def _note_passage(self, member: Member) -> None:
        step = member.passed
        kind = member.reached[-1]
        assert len(member.reached) == step + 1, f"{member} passes a step after it has broken the barrier"
        arrived = sum(other.reached[step : step + 1] == [kind] for other in member.group)
        assert arrived == self.count, f"{member} passes {kind} {step}, which {arrived} have reached"
        member.passed += 1
        self.done[f"passed {kind}s"] += 1

    def check_results(self) -> None:
        """Check the errors of all members. Call this after they have ended."""
        for group in self._groups.values():
            passed = max(member.passed for member in group)
            has_cause = self._has_cause_to_break(group)
            for member in group:
                error = member.error
                assert isinstance(error, Failure) == member.has_raised, f"{member} gets {error!r}"
                if member.has_lost_grant:
                    self.done["lost grants"] += 1
                elif not member.has_failed:
                    assert member.passed == passed, f"{member} fails a step that another passes: {error!r}"
                    assert error is None or has_cause, f"no member has failed, but {member} gets {error!r}"
                    assert error is None or isinstance(error, BarrierBroken), f"{member} gets {error!r}"

    def _has_cause_to_break(self, group: list[Member]) -> bool:
        steps = [{*kinds} for kinds in zip_longest(*(member.reached for member in group))]
        return (
            len(group) < self.count  # a member has failed between its confirmation and its block
            or any(member.has_failed or member.has_lost_grant for member in group)
            or any(kinds >= {"wait", "exit"} for kinds in steps)
        )


def _is_pending(member: Member) -> bool:
    return member.is_in_block or member.passed < len(member.reached)
