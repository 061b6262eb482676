"""Fault injection for recipes in virtual time: cancellation at any step, lost sessions and replies, crashes.

Everything, including the server, runs in one process with trio's autojump clock. So waiting for a second
takes no time, and every deadline is met at its exact moment.

To cancel at each checkpoint, one per run, in tests with the fixtures `autojump_clock` and `zk`::

    async def attempt() -> None:
        async with Lock(zk, PATH):
            pass


    async def nothing_stays() -> None:
        await zk.janitor.idle()
        assert await zk.children(PATH) == []


    assert await cancel_everywhere(attempt, nothing_stays) > 10

`stateful` runs random histories, which hypothesis draws and shrinks. A step is an action of the recipe, one
of `FAULTS`, or `EXPIRE`. It applies to one member (a simulated process), and its number selects a variant::

    @stateful("enter", "leave", *FAULTS, members=3)
    async def test_lock(world: World, steps: list[Step]) -> None:
        for step in steps:
            member = world.members[step.member]
            if step.action == "enter":
                member.start(contend, member)  # a task that ends with the member
            else:
                await world.inflict(step)
            await world.settle()
            assert len(holders) <= 1  # an invariant
        await world.heal()  # connections work again, dead sessions have expired
        assert ...  # what must hold in the end
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from random import Random
from typing import Final, NamedTuple, TypeVarTuple

import pytest
import trio
import trio.testing
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import coord
from coord.testing import EmbeddedServer, embedded_server
from coord.wire.records import Op
from tests.support.extent import NIGHTLY, QUICK, STRIDE, extent
from tests.support.proxy import Proxy, open_proxy
from tests.support.repeatable import repeatable
from tests.support.small_constants import seeds, small_constants

Args = TypeVarTuple("Args")

TIMEOUT: Final = 10.0
"""The session timeout of every member, in virtual seconds."""

FAULTS: Final = ("cut", "suspend", "resume", "lose_reply", "lose_reply_and_session", "crash", "pass")
"""The faults that a step can inject.

- cut: the connection breaks.
- suspend, resume: the member cannot connect between these two steps.
- lose_reply: the next reply to one kind of request is lost. With lose_reply_and_session, the member then also
  cannot reconnect.
- crash: the process dies, its session expires after the timeout, and a new process replaces it.
- pass: time passes.
"""

EXPIRE: Final = "expire"
"""An additional fault: another client that knows the session's password closes it. A server never expires a
session early like this, so holders may overlap for a moment, and tokens show which of them is late."""

LOSABLE: Final = (Op.CREATE2, Op.DELETE, Op.MULTI, Op.SET_DATA, Op.CREATE)
"""The requests whose replies `lose_reply` can drop. The step's number selects one."""

PASSING: Final = (1.0, 3.0, 6.0, 11.0)
"""The durations of `pass`, in seconds. The step's number selects one."""


# -- cancelling at every step ---------------------------------------------------------------------------


class _Countdown(trio.abc.Instrument):
    """Cancels `scope` after a number of steps of any tasks, including the server's: at every moment at which
    something can have changed."""

    def __init__(self, steps: int, scope: trio.CancelScope) -> None:
        self.done = 0
        self._steps = steps
        self._scope = scope

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        self.done += 1
        if self.done == self._steps:
            self._scope.cancel(reason="cancelled by the test")


async def cancel_everywhere(
    attempt: Callable[[], Awaitable[object]], check: Callable[[], Awaitable[object]], stride: int = STRIDE
) -> int:
    """Run `attempt` repeatedly, and cancel it `stride` steps later each time, until it ends by itself. Call
    `check` after each run. Returns the number of steps."""
    steps = 1 - stride
    while True:
        steps += stride
        with trio.CancelScope() as scope:
            countdown = _Countdown(steps, scope)
            trio.lowlevel.add_instrument(countdown)
            try:
                await attempt()
            finally:
                trio.lowlevel.remove_instrument(countdown)
        await check()
        if not scope.cancelled_caught:
            return countdown.done


# -- members with faults --------------------------------------------------------------------------------


class Step(NamedTuple):
    action: str
    member: int
    number: int


class Member:
    """One process: a client behind its own proxy, and the tasks that use it."""

    def __init__(self, index: int, incarnation: int) -> None:
        self.index = index
        self.incarnation = incarnation
        self.scope = trio.CancelScope()
        self.ended = trio.Event()
        self.zk: coord.Client
        self.proxy: Proxy
        self.tasks: trio.Nursery

    def __repr__(self) -> str:
        return f"<member {self.index}.{self.incarnation}>"

    def start(self, fn: Callable[[*Args], Awaitable[object]], *args: *Args) -> None:
        """Run ``fn(*args)`` in this process. Its exceptions fail the test, unless the process has crashed."""
        self.tasks.start_soon(fn, *args)

    async def live(self, hosts: str, task_status: trio.TaskStatus[None]) -> None:
        try:
            with self.scope:
                async with (
                    open_proxy(hosts) as self.proxy,
                    coord.connect(self.proxy.hosts, timeout=TIMEOUT) as self.zk,
                    trio.open_nursery() as self.tasks,
                ):
                    task_status.started()
                    await trio.sleep_forever()
        finally:
            self.ended.set()

    async def die(self) -> None:
        """Crash, as with SIGKILL: nothing that the tasks do while they are cancelled reaches the server."""
        self.proxy.close()
        self.scope.cancel()
        await self.ended.wait()


@dataclass
class World:
    """A server, its `members`, and `zk`: a client without faults, for the test itself."""

    server: EmbeddedServer
    zk: coord.Client
    members: list[Member]
    _nursery: trio.Nursery

    async def inflict(self, step: Step) -> None:
        """Inject one of `FAULTS`, or `EXPIRE`, into the step's member."""
        member = self.members[step.member]
        match step.action:
            case "cut":
                member.proxy.cut()
            case "suspend":
                member.proxy.close()
            case "resume":
                member.proxy.reopen()
            case "lose_reply":
                member.proxy.swallow_reply(LOSABLE[step.number % len(LOSABLE)])
            case "lose_reply_and_session":
                member.proxy.swallow_reply(LOSABLE[step.number % len(LOSABLE)], then_closed=True)
            case _ if step.action == EXPIRE:
                await self.expire(member)
            case "crash":
                await self.crash(member)
            case "pass":
                await trio.sleep(PASSING[step.number % len(PASSING)])
            case other:
                raise ValueError(f"{other} is not a fault")

    async def expire(self, member: Member) -> None:
        """End the member's session at the server: resume it from another connection, and close it there."""
        if member.zk.session.id and member.zk.session.state.value is coord.SessionState.CONNECTED:
            with trio.move_on_after(1):
                async with coord.connect(self.server.connect_string, session=member.zk.session.handle):
                    pass

    async def crash(self, member: Member) -> Member:
        """Let the member crash; returns the one that replaces it in `members`."""
        await member.die()
        return await self.join(Member(member.index, member.incarnation + 1))

    async def join(self, member: Member) -> Member:
        await self._nursery.start(member.live, self.server.connect_string)
        self.members[member.index : member.index + 1] = [member]
        return member

    async def settle(self) -> None:
        """Wait until all tasks are blocked, without advancing the clock."""
        await trio.testing.wait_all_tasks_blocked()

    async def heal(self) -> None:
        """Restore all connections, and wait until the sessions of crashed members have expired."""
        for member in self.members:
            member.proxy.heal()
        await trio.sleep(3 * TIMEOUT)
        await self.settle()


@asynccontextmanager
async def open_world(members: int, **settings: object) -> AsyncIterator[World]:
    """Create a `World`. Needs an autojump clock."""
    async with AsyncExitStack() as stack:
        server = await stack.enter_async_context(embedded_server(tick_time=5.0, **settings))
        zk = await stack.enter_async_context(coord.connect(server.connect_string, timeout=TIMEOUT))
        nursery = await stack.enter_async_context(trio.open_nursery())
        world = World(server, zk, [], nursery)
        for index in range(members):
            await world.join(Member(index, 0))
        yield world
        for member in world.members:
            member.scope.cancel()


def stateful(
    *actions: str, members: int = 3, steps: int = 30, examples: int = 20
) -> Callable[[Callable[[World, list[Step]], Awaitable[None]]], Callable[[int, int | None], None]]:
    """Make a test of ``fn(world, steps)``: `examples` histories of up to `steps` steps each.

    That case is slow, and the nightly run plays 20 times as many. A second case, with two histories, is fast.
    Each further case derives one history and a set of small constants from its seed.
    """
    step = st.builds(Step, st.sampled_from(actions), st.integers(0, members - 1), st.integers(0, 7))
    full_count = extent(examples) if QUICK or NIGHTLY else examples
    cases = [
        pytest.param(2, None, id="brief"),
        pytest.param(full_count, None, id="full", marks=pytest.mark.slow),
    ]
    cases += [
        pytest.param(1, seed, id=f"small_constants-{seed}", marks=pytest.mark.small_constants)
        for seed in seeds(usual=1, nightly=130)
    ]

    def random_step(random: Random) -> Step:
        return Step(random.choice(actions), random.randrange(members), random.randrange(8))

    def decorate(fn: Callable[[World, list[Step]], Awaitable[None]]) -> Callable[[int, int | None], None]:
        def play_history(history: list[Step], clock: trio.testing.MockClock) -> None:
            async def play() -> None:
                async with open_world(members) as world:
                    await fn(world, history)

            trio.run(play, clock=clock, strict_exception_groups=True)

        @pytest.mark.parametrize(("count", "seed"), cases)
        def play_histories(count: int, seed: int | None) -> None:
            if seed is not None:
                random = Random(seed)
                clock = trio.testing.MockClock(autojump_threshold=0)
                with small_constants(seed), repeatable(seed, clock):
                    play_history([random_step(random) for _ in range(steps)], clock)
                return

            @settings(
                max_examples=count, suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large]
            )
            # (Without a minimum, hypothesis draws five steps on average, too few for interesting faults.)
            @given(steps=st.lists(step, min_size=min(10, steps), max_size=steps))
            def test(steps: list[Step]) -> None:
                play_history(steps, trio.testing.MockClock(autojump_threshold=0))

            test()

        play_histories.__name__ = fn.__name__
        play_histories.__doc__ = fn.__doc__
        return play_histories

    return decorate
