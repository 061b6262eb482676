"""Checks that caches resume correctly, with real clients and a real ensemble of three in virtual time.

A run has several *rounds*. In each, a writer changes the tree and its ACLs, first while the caches are
connected, and then during a gap in which they cannot connect. Members restart, or all are restored from a
backup and reuse their zxids. The writes then end, and the caches reconnect. As soon as a cache is not stale,
it must equal the readable tree. docs/design/resuming_caches.md has the rules of a resumption.

In further rounds, a member is cut off and serves a cache in read-only mode. It then catches up with a
snapshot, while the cache's client keeps reading. The run ends with the rounds of `topic_views.py`.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from itertools import product
from typing import Final

import trio

from coord import Client, ConnectionLost, NodeExists, NoNode, NotEmpty, SessionExpired, SessionState
from coord.recipes.caches.cache import Cache, CachedTree
from coord.replica.replica import Replica
from coord.state.node import Node
from coord.testing import EmbeddedMember, embedded_ensemble
from coord.wire.paths import parent_of
from coord.wire.peer_messages import Install, Proposal
from coord.wire.records import ACL, Id, Perms
from coord.zab.interfaces import WriteBatch
from tests.robustness.simulation.recipes.network import SESSION_SECONDS, ClientNetwork
from tests.robustness.simulation.recipes.run import TICK_SECONDS, RecipeRun
from tests.robustness.simulation.recipes.snapshot_disk import SnapshotDisk
from tests.robustness.simulation.recipes.topic_views import UNREADABLE, TopicRounds
from tests.support.waiting import until

ROUNDS: Final = 4
READ_ONLY_ROUNDS: Final = 2
READ_INTERVAL_SECONDS: Final = 0.1
WAIT_SECONDS: Final = 120
HISTORY_SIZES_KB: Final = [4, 8, 8192]
"""The small histories hold fewer changes than a long gap has."""
ROOT: Final = "/tree"
PATHS: Final = ["/".join([ROOT, *names]) for depth in (1, 2, 3) for names in product("abc", repeat=depth)]
READABLE: Final = [ACL(Perms.ALL, Id("world", "anyone"))]

Contents = dict[str, tuple[bytes | None, int, int]]
"""The data, czxid and mzxid of each znode."""


class CacheRun(RecipeRun):
    """One seed. `trace` gets a line for everything that happens."""

    def __init__(self, seed: int, trace: Callable[[str], None] | None = None) -> None:
        super().__init__(seed, trace)
        self.scenario = "resuming caches"

    async def _main(self) -> None:
        choices = random.Random(self._seed)
        size = choices.choice(HISTORY_SIZES_KB)
        self._note(f"the history has {size} KiB")
        async with embedded_ensemble(
            tick_time=TICK_SECONDS, watch_history_size_kb=size, read_only_mode_enabled=True
        ) as ensemble:
            readers = RefusingNetwork(ensemble, choices, self._note, self.injected)
            writers = ClientNetwork(ensemble, choices, self._note, self.injected)
            self.messages = readers.messages
            await Rounds(readers, writers, self._done).run()
            await TopicRounds(readers, writers, self._done).run()


class RefusingNetwork(ClientNetwork):
    """A network that can keep its clients disconnected."""

    refuses_connections = False

    def choose_member(self) -> EmbeddedMember:
        if self.refuses_connections:
            raise ConnectionRefusedError("the simulated network refuses connections during a gap")
        return super().choose_member()


class ReadOnlyNetwork(ClientNetwork):
    """A network whose clients reach only one member, and accept it without a quorum."""

    read_only = True

    def __init__(self, other: ClientNetwork, member: EmbeddedMember) -> None:
        super().__init__(other.ensemble, other.random, other.note, other.faults)
        self._member = member

    def choose_member(self) -> EmbeddedMember:
        return self._member


class Rounds:
    def __init__(self, readers: RefusingNetwork, writers: ClientNetwork, done: Counter[str]) -> None:
        self._readers = readers
        self._writers = writers
        self._done = done
        self._ensemble = readers.ensemble
        self._random = readers.random
        self._caches: list[tuple[CachedTree, int | None]] = []  # each with its depth
        self._replicas = [member.server.replica for member in self._ensemble.members]  # also the stopped ones

    async def run(self) -> None:
        async with self._writers.client("writer") as zk:
            for path in [ROOT, *PATHS[:12]]:
                await zk.create(path)
        async with AsyncExitStack() as stack:
            for number, depth in enumerate([None, None, 2]):
                zk = await stack.enter_async_context(self._readers.client(f"reader {number}"))
                self._caches.append((await stack.enter_async_context(Cache(zk, ROOT, depth=depth)), depth))
            for _ in range(ROUNDS):
                await self._run_faulty_round()
            await self._run_calm_rounds()
        for counter in ("watch_resumptions", "watch_rereads"):
            self._done[counter] = sum(getattr(replica.context.totals, counter) for replica in self._replicas)
            assert self._done[counter], f"expected {counter} to be positive on some member, but it is 0"
        await self._run_read_only_rounds()

    # -- rounds -----------------------------------------------------------------------------------------

    async def _run_faulty_round(self) -> None:
        choose = self._random.choice
        self._readers.move_after_event = choose([0, 0, 0.1, 0.5])
        self._readers.move_after_other = choose([0, 0, 0.05])
        backup = [_back_up(member) for member in self._ensemble.members] if choose([1, 0, 0, 0]) else None
        if backup and choose([1, 1, 0]):
            await self._restart(*self._ensemble.members)  # the restored members will reuse this epoch
        elif choose([1, 0, 0]):
            await self._restart(await self._ensemble.wait_leader())
        await self._write(choose([0, 3, 10]), acl_probability=choose([0, 0, 0.3]))
        await trio.sleep(choose([0, 0.1, 0.1, 0.1, 0.5, SESSION_SECONDS / 2]))  # the longest includes a ping
        await self._begin_gap()
        if backup:
            self._record("restored ensemble")
            await self._restore(backup)
        elif choose([1, 0, 0]):
            await self._restart(choose(self._ensemble.members))
        await self._write(choose([1, 5, 30]), acl_probability=choose([0, 0, 0.3]))
        if choose([1, 0, 0, 0, 0]):
            self._record("expired sessions")
            leader = await self._ensemble.wait_leader()
            for session_id in leader.sessions():
                with suppress(LookupError):  # the session may have ended in the meantime
                    await leader.expire_session(session_id)
        await self._end_gap()

    async def _run_calm_rounds(self) -> None:
        """Cause a reread and then a resumption, so that every seed has both."""
        self._readers.move_after_event = 0
        self._readers.move_after_other = 0
        await self._begin_gap()
        async with self._writers.client("writer") as zk:
            await zk.set_acl(ROOT, READABLE)
        await self._end_gap()
        await self._begin_gap()
        async with self._writers.client("writer") as zk:
            await zk.set(ROOT, b"the last write")
        await self._end_gap()

    async def _write(self, count: int, *, acl_probability: float) -> None:
        """Use a new client, because an earlier one may have seen zxids that a restore has discarded."""
        async with self._writers.client("writer") as zk:
            for _ in range(count):
                nodes = (await self._ensemble.wait_leader()).server.replica.machine.tree.nodes
                path = self._random.choice([path for path in PATHS if parent_of(path) in nodes])
                data = self._random.randbytes(4).hex().encode()
                changes_acl = self._random.random() < acl_probability
                with suppress(NoNode, NodeExists, NotEmpty, ConnectionLost, SessionExpired):
                    if path not in nodes:
                        await zk.create(path, data, acl=UNREADABLE if changes_acl else READABLE)
                    elif changes_acl:
                        await zk.set_acl(path, UNREADABLE if _is_readable(nodes[path]) else READABLE)
                        self._record("changed ACL")
                    elif not nodes[path].children and self._random.random() < 0.5:
                        await zk.delete(path)
                    else:
                        await zk.set(path, data)

    # -- read-only mode ---------------------------------------------------------------------------------

    async def _run_read_only_rounds(self) -> None:
        """These rounds come late and cut off the same member, because it cannot restart after a snapshot."""
        await self._restore([_back_up(member) for member in self._ensemble.members])  # onto `SnapshotDisk`s
        member = self._random.choice(self._ensemble.members)
        for _ in range(READ_ONLY_ROUNDS):
            await self._run_read_only_round(member)

    async def _run_read_only_round(self, member: EmbeddedMember) -> None:
        replica = member.server.replica
        self._ensemble.partition(member)
        with _waiting_for("read-only mode"):
            await until(lambda: replica.read_only.active, interval=0.1)
        async with (
            ReadOnlyNetwork(self._readers, member).client("read-only reader") as zk,
            Cache(zk, ROOT) as cache,
            trio.open_nursery() as nursery,
        ):
            assert cache.stale, "a cache at a read-only member is not stale"
            await self._write(self._random.choice([1, 5]), acl_probability=0)
            await self._purge_logs([other for other in self._ensemble.members if other is not member])
            nursery.start_soon(_keep_reading, zk)
            await self._install_snapshot(member)
            with _waiting_for("a regular session"):
                await zk.session.state.wait_value(SessionState.CONNECTED)
            leader = await self._ensemble.wait_leader()
            await self._compare(cache, _readable_tree(leader.server.replica, None))
            nursery.cancel_scope.cancel()

    async def _purge_logs(self, members: list[EmbeddedMember]) -> None:
        """Leave these members only a snapshot for a member that is behind."""
        machine = (await self._ensemble.wait_leader()).server.replica.machine
        snapshot = Install(machine.zxid, tuple(machine.snapshot()))
        for member in members:
            member._environment.memory_disk.snapshot = snapshot
        await self._restart(*members)  # a leader also has its recent proposals in memory

    async def _install_snapshot(self, member: EmbeddedMember) -> None:
        """End the member's partition. The network fails again while the member writes its snapshot, so that
        it stays in read-only mode for some time afterwards."""
        disk = member._environment.memory_disk
        disk.write_seconds = self._random.choice([0.1, 2, 5])
        self._ensemble.heal()
        with _waiting_for("a snapshot"):
            await until(lambda: disk.busy, interval=0.05)
        self._record("snapshot at a read-only member")
        with self._ensemble.partition(member):
            await trio.sleep(disk.write_seconds + self._random.choice([0, 0.5, 3]))

    # -- gaps -------------------------------------------------------------------------------------------

    async def _begin_gap(self) -> None:
        self._readers.note("a gap begins")
        self._readers.refuses_connections = True
        for _ in range(2):  # a connection may be opening during the first pass
            self._ensemble.drop_connections()
            await trio.sleep(0.1)
        assert all(cache.stale for cache, _ in self._caches), "a cache without a connection is not stale"

    async def _end_gap(self) -> None:
        with _waiting_for("all members to apply the last write"):
            leader = (await self._ensemble.wait_leader()).server.replica
            last_zxid = leader.peer.history.logged
            machines = [member.server.replica.machine for member in self._ensemble.members]
            await until(lambda: all(machine.zxid >= last_zxid for machine in machines), interval=0.01)
        self._readers.note("the gap ends")
        self._readers.refuses_connections = False
        async with trio.open_nursery() as nursery:
            for cache, depth in self._caches:
                nursery.start_soon(self._compare, cache, _readable_tree(leader, depth))

    async def _compare(self, cache: CachedTree, expected: Contents) -> None:
        with _waiting_for("a cache to become current"):
            await cache.until(lambda cache: not cache.stale)
        actual = {path: (node.data, node.stat.czxid, node.stat.mzxid) for path, node in cache.items()}
        wrong = sorted(path for path in expected | actual if expected.get(path) != actual.get(path))
        assert not wrong, (
            f"a cache is not stale, but differs from the readable tree at {wrong}: "
            f"expected {expected.get(wrong[0])} at the first path, but found {actual.get(wrong[0])}"
        )
        self._done["comparisons"] += 1

    # -- faults of the members --------------------------------------------------------------------------

    def _record(self, fault: str) -> None:
        self._readers.faults[fault] += 1
        self._readers.note(fault)

    async def _restart(self, *members: EmbeddedMember) -> None:
        self._record("crash of one member" if len(members) == 1 else "crash of several members")
        for member in members:
            await member.kill()
        await self._start_stopped_members()

    async def _restore(self, backup: list[SnapshotDisk]) -> None:
        for member, disk in zip(self._ensemble.members, backup, strict=True):
            await member.kill()
            member._environment.memory_disk = disk
        await self._start_stopped_members()

    async def _start_stopped_members(self) -> None:
        for member in self._ensemble.members:
            if not member.running:
                await member.start()
                self._replicas.append(member.server.replica)
        with _waiting_for("a leader"):
            await self._ensemble.wait_leader()


@contextmanager
def _waiting_for(condition: str) -> Iterator[None]:
    with trio.move_on_after(WAIT_SECONDS) as limit:
        yield
    assert not limit.cancelled_caught, f"the run has waited {WAIT_SECONDS} seconds in vain for {condition}"


async def _keep_reading(zk: Client) -> None:
    """Each reply moves the position from which the client's caches resume."""
    while True:
        await zk.exists(ROOT)
        await trio.sleep(READ_INTERVAL_SECONDS)


def _back_up(member: EmbeddedMember) -> SnapshotDisk:
    """Return a copy of the member's disk, as a volume snapshot would make."""
    disk = member._environment.memory_disk
    proposals = [Proposal(*record) for record in disk.records()]
    backup = SnapshotDisk(member)
    backup.begin(WriteBatch(0, proposals=proposals, epochs=disk.epochs), roll=False)
    return backup


def _is_readable(node: Node) -> bool:
    return list(node.acl.entries) == READABLE


def _readable_tree(replica: Replica, depth: int | None) -> Contents:
    """Return the znodes down to `depth` that are readable and have only readable ancestors."""
    contents: Contents = {}
    for path in [ROOT, *PATHS]:
        node = replica.machine.tree.nodes.get(path)
        is_covered = depth is None or path.count("/") - 1 <= depth
        if node and is_covered and _is_readable(node) and (path == ROOT or parent_of(path) in contents):
            contents[path] = (node.data, node.czxid, node.mzxid)
    return contents
