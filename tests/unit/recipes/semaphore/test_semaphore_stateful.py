"""Random histories of semaphores, checked against their guarantees."""

from __future__ import annotations

from contextlib import suppress

import trio

from coord import ConnectionLost
from coord.limits import CONTAINER_CHECK_INTERVAL_MS
from recipes import CURATOR, KAZOO, Layout, PermitLost, Semaphore, SemaphoreMismatch
from tests.unit.recipes.faults import FAULTS, Member, Step, World, stateful

PATH = "/sem"


async def play(world: World, steps: list[Step], layout: Layout) -> None:
    inside: dict[int, int] = {}
    waiting: set[int] = set()
    tokens: list[int] = []
    leave: dict[int, trio.Event] = {}
    limit = most = 2
    held: set[str] = set()
    shared_count = None if layout is KAZOO else "/count"
    leases = PATH if layout is KAZOO else f"{PATH}/leases"
    looking = Semaphore(world.zk, PATH, None, layout=layout, shared_count=shared_count)
    await looking.set_limit(limit)

    async def contend(member: Member, number: int, permits: int, wait: bool) -> None:
        waiting.add(number)
        semaphore = Semaphore(member.zk, PATH, None, layout=layout, shared_count=shared_count)
        try:
            async with semaphore.acquire(permits, wait=wait) as lease:
                tokens.append(lease.token)
                inside[number] = permits
                try:
                    assert sum(inside.values()) <= most
                    assert len(set(tokens)) == len(tokens)
                    await leave[number].wait()
                finally:
                    del inside[number]
        except (PermitLost, trio.WouldBlock):
            pass
        except ConnectionLost:
            assert not wait  # Only a caller that does not wait gives up during an outage.
        except ValueError:
            assert permits > 1  # more than the limit at that time
        finally:
            waiting.remove(number)

    for number, step in enumerate(steps):
        member = world.members[step.member]
        match step.action:
            case "take" | "take two" | "try":
                leave[number] = trio.Event()
                permits = 2 if step.action == "take two" else 1
                member.start(contend, member, number, permits, step.action != "try")
            case "leave":
                if inside:
                    leave[list(inside)[step.number % len(inside)]].set()
            case "set limit":
                most = max(most, step.number % 4)
                await looking.set_limit(step.number % 4)
            case _:
                await world.inflict(step)
        await world.settle()
        before, held = held, set(await world.zk.children(leases) if await world.zk.exists(leases) else [])
        # Permits are given out within the limit, and those of running blocks also exist at the server.
        new_limit = step.number % 4 if step.action == "set limit" else limit
        assert held <= before or len(held) <= max(limit, new_limit)
        assert len(held) >= sum(inside.values())
        limit = new_limit
    most = 3
    await looking.set_limit(most)
    for event in leave.values():
        event.set()
    await world.heal()
    assert waiting == set()  # all have had their turn
    assert await looking.holders() == ()
    assert await looking.contenders() == []


ACTIONS = ("take", "take", "take two", "try", "leave", "leave", "set limit")


@stateful(*ACTIONS, *FAULTS, steps=25, examples=14)
async def test_random_histories_are_valid(world: World, steps: list[Step]) -> None:
    await play(world, steps, KAZOO)


@stateful(*ACTIONS, *FAULTS, steps=25, examples=8)
async def test_random_histories_are_valid_in_curators_layout(world: World, steps: list[Step]) -> None:
    await play(world, steps, CURATOR)


class TransientHistory:
    """Callers with different limits share a path. Each process keeps its objects across deletions."""

    def __init__(self, world: World) -> None:
        self.calls: dict[trio.Event, int] = {}
        """Maps the event that ends each unfinished call to its caller's limit."""
        self.inside: dict[trio.Event, int] = {}
        """Maps the same event to the number of permits that the call holds."""
        self.stored_limits: list[int] = []
        """The limits that may have been stored."""
        self._has_set_limit = False
        self._world = world
        self._semaphores: dict[tuple[Member, int, bool], Semaphore] = {}

    async def play(self, step: Step) -> None:
        member = self._world.members[step.member]
        limit = 2 + step.number % 3
        match step.action:
            case "take" | "take two" | "try" | "take ordinary":
                member.start(self._contend, member, limit, step.action)
            case "leave":
                if self.inside:
                    list(self.inside)[step.number % len(self.inside)].set()
            case "set limit":
                self.stored_limits.append(limit)
                await Semaphore(self._world.zk, PATH, transient=True).set_limit(limit)
                self._has_set_limit = True
            case "idle":
                await self.idle()
            case _:
                await self._world.inflict(step)
        await self._world.settle()

    async def idle(self) -> None:
        """End all calls, and let the server scan. It must delete the path unless that stores a limit."""
        for leave in self.calls:
            leave.set()
        await self._world.heal()
        assert self.calls == {}
        await trio.sleep(2 * CONTAINER_CHECK_INTERVAL_MS / 1000)
        stat = await self._world.zk.exists(PATH)
        assert stat is None or stat.data_length
        assert stat is None or self.stored_limits
        assert stat is not None or not self._has_set_limit

    async def _contend(self, member: Member, limit: int, action: str) -> None:
        is_transient = action != "take ordinary"
        new = Semaphore(member.zk, PATH, limit, transient=is_transient)
        semaphore = self._semaphores.setdefault((member, limit, is_transient), new)
        if not is_transient:
            self.stored_limits.append(limit)
        permits = 2 if action == "take two" else 1
        leave = trio.Event()
        self.calls[leave] = limit
        try:
            with suppress(PermitLost, trio.WouldBlock):
                async with semaphore.acquire(permits, wait=action != "try"):
                    self.inside[leave] = permits
                    try:
                        self._check_limit()
                        await leave.wait()
                    finally:
                        del self.inside[leave]
        except ConnectionLost:
            assert action == "try"
        except SemaphoreMismatch:
            assert set(self.stored_limits) - {limit}
        finally:
            del self.calls[leave]

    def _check_limit(self) -> None:
        limits = [self.calls[leave] for leave in self.inside]
        assert sum(self.inside.values()) <= max(limits + self.stored_limits)


async def play_transient(world: World, steps: list[Step]) -> None:
    history = TransientHistory(world)
    for step in steps:
        await history.play(step)
    await history.idle()


TRANSIENT_ACTIONS = ("take", "take", "take two", "take two", "try", "leave", "leave", "idle")


@stateful(*TRANSIENT_ACTIONS, *FAULTS, steps=25, examples=10)
async def test_random_histories_of_transient_callers_are_valid(world: World, steps: list[Step]) -> None:
    await play_transient(world, steps)


@stateful(*TRANSIENT_ACTIONS, "take ordinary", "set limit", *FAULTS, steps=25, examples=8)
async def test_random_histories_are_valid_if_a_limit_gets_stored(world: World, steps: list[Step]) -> None:
    await play_transient(world, steps)
