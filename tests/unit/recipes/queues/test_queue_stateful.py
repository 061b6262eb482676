"""A queue with crashes, lost sessions and lost replies: no item is lost, taken early or consumed twice."""

from __future__ import annotations

from dataclasses import dataclass, field

import trio

import coord
from coord.wire.records import Op
from recipes import CURATOR, KAZOO, Item, ItemLost, Layout, OutcomeUnknown, Queue
from tests.unit.recipes.faults import EXPIRE, FAULTS, LOSABLE, TIMEOUT, Member, Step, World, stateful

PATH, LOCKS = "/queue", "/locks"
DELAYS = (0.5, 2.0, 5.0, 14.0)


class Failed(Exception):
    """Raised in a block to put its item back."""


@dataclass(eq=False)
class Hold:
    """A block that is working on an item."""

    item: Item
    member: Member
    order: str = ""
    """how it has to end"""
    given: trio.Event = field(default_factory=trio.Event)


@dataclass
class History:
    """What the consumers have observed. Each of them asserts what must hold at its own actions."""

    layout: Layout
    overlapping: bool
    """whether two blocks may overlap for a moment, because another client has closed a session"""
    put: set[bytes] = field(default_factory=set)
    names: dict[bytes, str] = field(default_factory=dict)
    """the name of each item's entry, which a delayed item gets when it is moved"""
    maybe_put: set[bytes] = field(default_factory=set)
    holds: list[Hold] = field(default_factory=list)
    tokens: dict[str, int] = field(default_factory=dict)
    consumed: set[str] = field(default_factory=set)
    maybe_consumed: set[str] = field(default_factory=set)
    due: dict[bytes, float] = field(default_factory=dict)
    """the earliest time at which each item may be taken"""
    count: int = 0
    scopes: list[trio.CancelScope] = field(default_factory=list)

    def queue(self, zk: coord.Client) -> Queue:
        return Queue(zk, PATH, layout=self.layout, lock_path=LOCKS if self.layout == CURATOR else None)

    async def produce(self, member: Member, priority: int, delay: float = 0) -> None:
        self.count += 1
        data = str(self.count).encode()
        self.maybe_put.add(data)
        self.due[data] = trio.current_time() + delay
        try:
            name = await self.queue(member.zk).put(data, priority, delay=delay)
        except OutcomeUnknown:
            return
        self.maybe_put.discard(data)
        self.put.add(data)
        if not delay:
            assert self.names.setdefault(data, name) == name

    async def consume(self, member: Member) -> None:
        with trio.CancelScope() as scope:
            self.scopes.append(scope)
            while True:
                try:
                    async with self.queue(member.zk).take() as item:
                        await self.work(Hold(item, member))
                    self.consumed.add(item.name)
                except (ItemLost, OutcomeUnknown, Failed):
                    pass

    async def work(self, hold: Hold) -> None:
        name = hold.item.name
        assert name not in self.consumed, "a consumed item came back"
        assert trio.current_time() >= self.due[hold.item.data], "an item was taken early"
        assert self.names.setdefault(hold.item.data, name) == name, "an item was duplicated"
        others = [hold for hold in self.holds if hold.item.name == name and not hold.item.lost]
        assert self.overlapping or not others
        assert hold.item.token > self.tokens.get(name, 0)
        self.tokens[name] = hold.item.token
        self.holds.append(hold)
        try:
            await hold.given.wait()
            if hold.order == "fail":
                raise Failed
            self.maybe_consumed.add(name)
            if hold.order == "write":
                async with hold.item.consume() as writes:
                    writes.create(f"/done/{name}")  # a second time would raise NodeExists, and fail the test
                self.consumed.add(name)
        finally:
            self.holds.remove(hold)

    def act(self, step: Step, member: Member) -> None:
        if step.action == "put":
            member.start(self.produce, member, step.number % 3)
        elif step.action == "put_delayed":
            member.start(self.produce, member, step.number % 3, DELAYS[step.number % len(DELAYS)])
        elif step.action == "take":
            member.start(self.consume, member)
        else:
            held = [hold for hold in self.holds if hold.member is member and not hold.order]
            if held:
                hold = held[step.number % len(held)]
                hold.order = step.action
                hold.given.set()

    async def check_the_end(self, world: World) -> None:
        assert self.holds == []
        left: dict[str, bytes] = {}
        while True:
            try:
                async with self.queue(world.zk).take(wait=False) as item:
                    left[item.name] = item.data
                    assert self.names.setdefault(item.data, item.name) == item.name, "an item was duplicated"
            except trio.WouldBlock:
                break
        assert await self.queue(world.zk).size() == 0
        for name in map(self.names.get, self.put):
            assert (name in left) or name in self.consumed | self.maybe_consumed, "an item was lost"
        assert not left.keys() & self.consumed, "a consumed item came back"
        strays = [data for data in left.values() if data not in self.put]
        assert len(strays) == len(set(strays))
        assert set(strays) <= self.maybe_put
        done = set(await world.zk.children("/done"))
        assert not done & left.keys(), "written, but not consumed"
        assert await world.zk.children(LOCKS if self.layout == CURATOR else f"{PATH}/taken") == []


async def play(world: World, steps: list[Step], history: History) -> None:
    await world.zk.create("/done")
    for member in world.members:
        for action in ("put", "put_delayed", "take", "take"):
            history.act(Step(action, member.index, 0), member)
    await world.settle()
    for step in steps:
        member = world.members[step.member]
        if step.action.startswith("lose_reply"):
            # The requests of a queue: putting, taking and consuming (MULTI), putting back (DELETE), and
            # reading the clock (SET_DATA).
            op = {5: Op.SET_DATA, 6: Op.DELETE, 7: Op.DELETE}.get(step.number, Op.MULTI)
            await world.inflict(step._replace(number=LOSABLE.index(op)))
        elif step.action == "stall":
            member.proxy.close()
            await trio.sleep(1.2 * TIMEOUT)  # others have its item by now, which it does not know
        elif step.action in (EXPIRE, *FAULTS):
            await world.inflict(step)
        else:
            history.act(step, member)
        await world.settle()
    await world.heal()
    await trio.sleep(max(DELAYS))  # a put may have waited for a connection until now
    for scope in history.scopes:
        scope.cancel()  # cancels all waiting and working tasks: their items are put back
    for member in world.members:
        await member.zk.janitor.idle()
    await world.settle()
    await history.check_the_end(world)


ACTIONS = (
    "put",
    "put",
    "put_delayed",
    "take",
    "finish",
    "finish",
    "write",
    "write",
    "fail",
    "stall",
    *FAULTS,
)


@stateful(*ACTIONS, examples=14)
async def test_random_histories_are_valid_in_kazoos_layout(world: World, steps: list[Step]) -> None:
    await play(world, steps, History(KAZOO, overlapping=False))


@stateful(*ACTIONS, EXPIRE, examples=12)
async def test_curators_layout_and_sessions_closed_by_others(world: World, steps: list[Step]) -> None:
    await play(world, steps, History(CURATOR, overlapping=True))
