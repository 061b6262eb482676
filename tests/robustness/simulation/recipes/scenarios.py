"""The scenarios: what the clients do with each recipe, and the guarantee that they assert.

The assertions use knowledge that no client has, such as who is inside a block at this moment.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from typing import Final

import trio

from coord import READ_ACL, Client, NoAuth, NodeExists, NoNode, SessionHandle
from recipes import (
    KAZOO,
    Barrier,
    DoubleBarrier,
    Election,
    Grant,
    Lock,
    Once,
    OutcomeUnknown,
    Partitioner,
    Queue,
    ReadWriteLock,
    Retry,
    Semaphore,
)
from tests.robustness.simulation.recipes.faults import FAULTY_SECONDS
from tests.robustness.simulation.recipes.partition_leaders import partition_leaders
from tests.robustness.simulation.recipes.pipeline import pipeline
from tests.robustness.simulation.recipes.rate_limiters import rate_limiters
from tests.robustness.simulation.recipes.workload import CLIENTS, Workload
from tests.support import waiting

PATH: Final = "/recipe"
ROUNDS: Final = 5

until = partial(waiting.until, interval=0.1)


# -- locks ----------------------------------------------------------------------------------------------


async def lock(work: Workload) -> None:
    async def attempt(zk: Client) -> None:
        recipe = Lock(zk, PATH, wait_for_release=work.random.random() < 0.5)
        async with recipe.acquire(**work.wait_options()) as grant:
            await work.write_exclusively(zk, grant)

    await work.contend(attempt)


async def lock_per_key(work: Workload) -> None:
    """Most paths are new, and many callers are cancelled or refused. Some then store data on a path, while
    the server may be deleting it. All acknowledged data must stay."""
    keys = count()
    written: list[str] = []

    async def attempt(zk: Client) -> None:
        key = f"{PATH}/{next(keys) * 2 // 3}"  # sometimes two callers race to create it
        path = f"{key}/lock"
        acl = READ_ACL if work.random.random() < 0.1 else None
        seconds = work.random.choice([0, 0.001, 0.01, 0.1, 1]) * work.random.random()
        with trio.move_on_after(seconds), suppress(NoAuth):
            async with Lock(zk, path, acl=acl) as grant:
                work.record_grant(zk, grant, "grants on new paths")
        if work.random.random() < 0.3:
            await work.pause(3)
            with suppress(NoNode):
                await zk.set(parent := work.random.choice([key, path]), b"data")
                written.append(parent)

    await work.contend(attempt, times=10)
    await trio.sleep(10)  # several scans
    for path in written:
        assert work.exists(path), f"the data on {path} is lost"
    work.done["claimed parents"] += len(written)


async def election(work: Workload) -> None:
    async def attempt(zk: Client) -> None:
        async with Election(zk, PATH).lead() as grant:
            await work.write_exclusively(zk, grant)

    await work.contend(attempt)


async def hold_limits(work: Workload) -> None:
    """Holders renew their limits, and some then hang. No two grants are valid at the same time."""
    seconds = 1.0
    holders: list[Grant] = []

    def check(grant: Grant) -> None:
        grant.renew()
        assert [holder for holder in holders if not holder.lost] == [grant], "two grants are valid"

    async def hold(zk: Client, grant: Grant) -> None:
        check(grant)
        if len(holders) > 1:
            work.done["replaced hung holders"] += 1
        await work.write_exclusively(zk, grant)
        for _ in range(work.random.randrange(3)):
            check(grant)
            await trio.sleep(0.7 * seconds)
            work.done["renewals"] += 1
        if work.random.random() < 0.3:
            with trio.CancelScope(shield=True):
                await trio.sleep(seconds + zk.session.timeout / 6 + 1)
            grant.renew()
            raise AssertionError("a grant was renewed after its limit")

    async def attempt(zk: Client) -> None:
        acquire = work.random.choice([Lock(zk, PATH).acquire, Election(zk, PATH).lead])
        async with acquire(hold_at_most=seconds) as grant:
            holders.append(grant)
            try:
                await hold(zk, grant)
            finally:
                holders.remove(grant)

    await work.contend(attempt, times=3)


async def read_write_lock(work: Workload) -> None:
    async def attempt(zk: Client) -> None:
        both = ReadWriteLock(zk, PATH, wait_for_release=work.random.random() < 0.5)
        if work.random.random() < 0.5:
            async with both.write.acquire(**work.wait_options()) as grant:
                await work.write_exclusively(zk, grant)
        else:
            async with both.read.acquire(**work.wait_options()) as grant:
                await work.read_shared(zk, grant, CLIENTS)

    await work.contend(attempt)


async def semaphore(work: Workload) -> None:
    """A holder of all permits is a writer, and a holder of one is a reader."""
    limit = 2

    async def attempt(zk: Client) -> None:
        permits = work.random.choice([1, 1, limit])
        async with Semaphore(zk, PATH, limit).acquire(permits=permits, **work.wait_options()) as grant:
            if permits == limit:
                await work.write_exclusively(zk, grant)
            else:
                await work.read_shared(zk, grant, limit)

    await work.contend(attempt)


async def once(work: Workload) -> None:
    """A turn is skipped only after it has run, and never runs again after a worker has completed it."""
    is_parallel = work.random.random() < 0.5
    runs: list[list[Grant]] = [[] for _ in range(CLIENTS)]
    finished: set[int] = set()
    completed: dict[int, Grant] = {}

    async def take_turn(zk: Client, turn: int) -> None:
        async with Once(zk, PATH, parallel=is_parallel).turn(turn) as grant:
            if grant is None:
                assert turn in finished, f"turn {turn} is skipped, but no worker has finished it"
                await work.registers[turn if is_parallel else 0].read(zk, expected[turn])
                return
            runs[turn].append(grant)
            register = turn if is_parallel else 0
            await work.write_exclusively(zk, grant, register)
            expected[turn] = expected[turn] or work.registers[register].acknowledged
            finished.add(turn)
        completed.setdefault(turn, grant)

    async def take_all_turns(zk: Client) -> None:
        turns = list(range(CLIENTS))
        while turns:
            await work.pause()
            with work.tolerating_losses():
                await take_turn(zk, turns[0])
                del turns[0]

    expected = [0] * CLIENTS  # for each turn, a version that its writes have reached
    await work.on_all_clients(take_all_turns)
    for turn, grant in completed.items():
        assert runs[turn][-1] is grant, f"turn {turn} ran again after it was completed"


async def partitioner(work: Workload) -> None:
    """An item has one worker at a time while members come and go, and in the end every item has one."""
    working: set[int] = set()
    settled = 0

    async def be_member(zk: Client) -> None:
        nonlocal settled

        async def work_on(item: int, grant: Grant) -> None:
            await work.write_exclusively(zk, grant, item)
            with work.sections[item].entered("writer", {}):
                working.add(item)
                try:
                    await trio.sleep_forever()
                finally:
                    working.remove(item)

        member = Partitioner(zk, PATH, range(CLIENTS), "member", sticky=is_sticky, settle=0.3)
        for _ in range(2):
            await work.pause(2)
            with trio.move_on_after(work.random.uniform(0, 4)):
                await member.run(work_on)
        settled += 1
        await member.run(work_on)

    is_sticky = work.random.random() < 0.5
    async with trio.open_nursery() as nursery:
        nursery.start_soon(work.on_all_clients, be_member)
        await until(lambda: settled == CLIENTS)
        await trio.sleep(1)
        await until(lambda: len(working) == CLIENTS)
        nursery.cancel_scope.cancel()


# -- queues and limits ----------------------------------------------------------------------------------


class Failure(Exception):
    """A consumer's own error, after which the item returns to the queue."""


async def queue(work: Workload) -> None:
    """An item has one consumer at a time, and is consumed exactly once."""
    put: set[int] = set()

    async def produce(zk: Client) -> None:
        for number in range(CLIENTS):
            await work.pause(1)
            with suppress(OutcomeUnknown):  # the item may or may not be in the queue
                await Queue(zk, PATH).put(b"%d" % number, delay=work.random.choice([0, 0, 0.5]))
                put.add(number)

    async def consume_one(zk: Client) -> None:
        async with Queue(zk, PATH).take() as item:
            number = int(item.data)
            await work.write_exclusively(zk, item, number)
            if work.random.random() < 0.4:
                raise Failure
            try:
                async with item.consume() as writes:
                    writes.create(f"/consumed-{number}")
            except NodeExists:
                raise AssertionError(f"item {number} is consumed twice") from None

    async def consume(zk: Client) -> None:
        while True:
            with work.tolerating_losses(), suppress(Failure):
                await consume_one(zk)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(work.on_all_clients, consume)
        await produce(work.clients[0])
        await until(lambda: all(work.exists(f"/consumed-{number}") for number in put))
        nursery.cancel_scope.cancel()


# -- barriers -------------------------------------------------------------------------------------------


async def barrier(work: Workload) -> None:
    """No waiter passes a closed barrier, and each one sees what was written before it was opened."""
    register = work.registers[0]
    is_closed = False

    async def wait(zk: Client) -> None:
        await work.pause()
        await Barrier(zk, PATH).wait()
        assert not is_closed, "a waiter passes the closed barrier"
        work.done["barrier passages"] += 1
        with work.tolerating_losses():
            await register.read(zk)

    for _ in range(ROUNDS):
        keeper = work.random.choice(work.clients)
        await Barrier(keeper, PATH).close()
        is_closed = True
        async with trio.open_nursery() as nursery:
            nursery.start_soon(work.on_all_clients, wait)
            await work.pause(1)
            await register.write(keeper)
            is_closed = False
            await Barrier(keeper, PATH).open()


async def double_barrier(work: Workload) -> None:
    """The rounds share a path, until one of them has lost a member that may linger."""
    path = PATH
    for number in range(ROUNDS):
        if not await _pass_double_barrier(work, path):
            path = f"{PATH}-{number}"


async def _pass_double_barrier(work: Workload, path: str) -> bool:
    """Members start after all have arrived, and end after all have finished or were lost. They see what the
    others wrote before each of these points. Return whether no member was lost."""
    generations = {zk: zk.session.generation for zk in work.clients}
    registers = dict(zip(work.clients, work.registers, strict=True))
    arrived: dict[Client, int] = {}  # the version of each member's register
    finished: dict[Client, int] = {}
    overtaken: set[Client] = set()
    failed: set[Client] = set()
    timed_out: set[Client] = set()

    @contextmanager
    def giving_up(zk: Client) -> Iterator[None]:
        try:
            yield
        except trio.TooSlowError:
            timed_out.add(zk)

    async def be_member(zk: Client) -> None:
        await work.pause(1)
        await registers[zk].write(zk)
        arrived[zk] = registers[zk].acknowledged
        failed.add(zk)
        with work.tolerating_losses(), giving_up(zk):
            async with DoubleBarrier(zk, path, CLIENTS, layout=KAZOO).enter(timeout=FAULTY_SECONDS + 30):
                assert len(arrived) == CLIENTS, f"a member starts after {len(arrived)} have arrived"
                other = work.random.choice(work.clients)
                await registers[other].read(zk, arrived[other])
                await work.pause(1)
                await registers[zk].write(zk)
                finished[zk] = registers[zk].acknowledged
            overtaken.update(set(work.clients) - set(finished))
            failed.remove(zk)
            work.done["double barrier passages"] += 1
            other = work.random.choice(list(finished))
            await registers[other].read(zk, finished[other])

    await work.on_all_clients(be_member)
    expired = {zk for zk in work.clients if zk.session.generation != generations[zk]}
    lost = expired | (failed - timed_out)
    assert lost or not timed_out, "a member waits in vain, although no member was lost"
    assert overtaken <= lost | timed_out, "a member ends before another one has finished"
    return not lost


# -- the client's own guarantees ------------------------------------------------------------------------


async def watches(work: Workload) -> None:
    """Every watcher learns of each znode that a transaction has changed."""
    writer, *readers = work.clients
    seen = {(zk, register.path): 0 for zk in readers for register in work.registers}

    async def follow(zk: Client, path: str) -> None:
        async with zk.watch_data(path) as nodes:
            async for node in nodes:
                assert node.stat.version >= seen[zk, path], "a watcher goes back to an older version"
                seen[zk, path] = node.stat.version

    async def write_all() -> int:
        while True:
            with Retry():
                async with writer.transaction() as transaction:
                    for register in work.registers:
                        transaction.set(register.path, b"")
                return transaction.results[0].version

    async with trio.open_nursery() as nursery:
        for zk, path in seen:
            nursery.start_soon(follow, zk, path)
        for _ in range(ROUNDS):
            version = await write_all()
            await until(lambda version=version: min(seen.values()) >= version)
            work.done["transactions"] += 1
        nursery.cancel_scope.cancel()


async def resumed_session(work: Workload) -> None:
    """A client that resumes a session sees what the session's earlier clients have written."""
    register = work.registers[0]
    handle = None
    for _ in range(3 * ROUNDS):
        await work.pause()
        async with work.network.client("resumer", handle) as zk:
            if handle is not None and zk.session.id == handle.id:
                work.done["resumed sessions"] += 1
                with work.tolerating_losses():
                    await register.read(zk)
            await register.write(zk)
            id_and_password = tuple(await zk.detach())  # as a program may store it
        handle = SessionHandle(*id_and_password)


SCENARIOS: Final[dict[str, Callable[[Workload], Awaitable[None]]]] = {
    "lock": lock,
    "read-write lock": read_write_lock,
    "semaphore": semaphore,
    "election": election,
    "once": once,
    "queue": queue,
    "barrier": barrier,
    "double barrier": double_barrier,
    "partitioner": partitioner,
    "rate limiters": rate_limiters,
    "watches": watches,
    "resumed session": resumed_session,
    "partition leaders": partition_leaders,
    "lock per key": lock_per_key,
    "hold limits": hold_limits,
    "pipeline": pipeline,
}
