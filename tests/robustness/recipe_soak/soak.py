"""Runs the soak test: many processes share locks, permits, queues, barriers, shards and a broker registry.

`faults` injects the faults, `store` is the resource that the locks protect, and `contender` is the program of
each process. `records` and `group_checks` check the guarantees. This module also checks that everything
recovers after the faults, and that no ephemeral znode is left at the end.
"""

from __future__ import annotations

import signal
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

import trio

import coord
from coord.client.retry import Retry
from recipes import BrokerRegistry, Queue, Topics, assign
from tests.robustness.recipe_soak.contender_process import Contender
from tests.robustness.recipe_soak.faults import FaultInjector
from tests.robustness.recipe_soak.group_checks import group_violations, idle_shards, unrecovered_brokers
from tests.robustness.recipe_soak.members import members
from tests.robustness.recipe_soak.records import FinalState, find_violations, progress, report
from tests.robustness.recipe_soak.spec import (
    BARRIER_PATH,
    CONSUMED_PATH,
    COORD_LIBRARIES,
    CURATOR_PATH,
    DOUBLE_BARRIER_PATH,
    GROUP_SIZE,
    KAFKA_PATH,
    KAZOO_PATH,
    PERMITS,
    PERMITS_PATH,
    QUEUE_PATH,
    SHARDS,
    SHARDS_PATH,
    TOPIC,
    ContenderSpec,
    Workload,
)
from tests.robustness.recipe_soak.store import Store
from tests.robustness.recipe_soak.suspendable_machine import SuspendableMachine
from tests.support.servers import Implementation
from tests.support.waiting import WAIT_SECONDS, until


class Role(NamedTuple):
    library: str
    work: Workload
    path: str


class Soak:
    def __init__(
        self,
        directory: Path,
        roles: Sequence[Role],
        *,
        implementation: Implementation = Implementation.COORD,
        seed: int = 0,
        timeout: float = 2.0,
        end_with_process: bool | str = True,
        emit: Callable[[str], None] = print,
    ) -> None:
        """`timeout` is the contenders' session timeout, in seconds."""
        self.ensemble = members(implementation, directory / "ensemble")
        self.store = Store()
        self.contenders: dict[str, Contender] = {}
        self.faults = FaultInjector(
            self.ensemble, self.store, self.contenders, seed=seed, timeout=timeout, emit=self._tell
        )
        self.problems: list[str] = []
        self._final_state = FinalState([], [])
        self._directory = directory
        self._roles = roles
        self._timeout = timeout
        self._end_with_process = end_with_process
        self._emit = emit
        self._began = 0.0

    async def run(self, seconds: float) -> None:
        """Inject faults for `seconds`, and until each kind has occurred.

        Then let every contender complete a round, and terminate them all. Violations are collected in
        `find_violations`.
        """
        async with self.ensemble, trio.open_nursery() as nursery:
            await nursery.start(self.store.run)
            await self._prepare(nursery)
            try:
                async with trio.open_nursery() as living:
                    for contender in self.contenders.values():
                        living.start_soon(self._live, contender)
                    await self._wait_for_a_round_each("at the beginning")
                    await self._create_topic()
                    self._began = trio.current_time()
                    await self.faults.run(seconds)
                    await self._calm()
                    await self._end()
            finally:
                for contender in self.contenders.values():
                    contender.signal(signal.SIGKILL)
            await self._check_final_state()
            nursery.cancel_scope.cancel()
        self.problems += self.faults.problems
        self.problems += [f"it never happened that {kind}" for kind in self.faults.missing]
        self.problems += find_violations(list(self.contenders.values()), self.store, self._final_state)
        self.problems += group_violations(list(self.contenders.values()))

    async def _prepare(self, nursery: trio.Nursery) -> None:
        async with coord.connect(self.ensemble.hosts()) as zk:
            await zk.ensure_path(CONSUMED_PATH)
        with_machines: set[str] = set()
        for number, role in enumerate(self._roles, start=1):
            who = f"{role.library}-{number}"
            contender_dir = self._directory / who
            contender_dir.mkdir()
            machine = None
            hosts = self.ensemble.hosts()
            if role.library in COORD_LIBRARIES and role.library not in with_machines:
                with_machines.add(role.library)
                machine = SuspendableMachine(
                    str(contender_dir), [self.ensemble.port(member) for member in self.ensemble.ids]
                )
                await machine.plug_in(nursery)
                hosts = machine.hosts
            spec = ContenderSpec(
                who, *role, hosts, self._timeout, self.store.port, str(contender_dir), self._end_with_process
            )
            self.contenders[who] = Contender(spec, machine=machine)

    @property
    def _broker_ids(self) -> list[int]:
        return [
            contender.spec.number
            for contender in self.contenders.values()
            if contender.spec.work is Workload.BROKER
        ]

    async def _create_topic(self) -> None:
        async with coord.connect(self.ensemble.hosts()) as zk:
            replicas = assign(self._broker_ids, partitions=GROUP_SIZE, replication=GROUP_SIZE)
            await Topics(zk, KAFKA_PATH).create(TOPIC, replicas)

    async def _live(self, contender: Contender) -> None:
        if problems := await contender.live():
            self.problems.append(problems)
            self.faults.scope.cancel()

    def _tell(self, line: str) -> None:
        self._emit(f"{line}; {progress(list(self.contenders.values()))}")

    # -- the end --------------------------------------------------------------------------------------

    async def _calm(self) -> None:
        self.ensemble.revive()
        await self.ensemble.until_all_serve()
        await self._wait_for_a_round_each("when the faults were over")
        if not self.problems:
            await self._expect_recovered_groups()

    async def _expect_recovered_groups(self) -> None:
        since, problems = trio.current_time(), list[str]()

        async def has_recovered() -> bool:
            with Retry():
                brokers, view = (
                    await BrokerRegistry(zk, KAFKA_PATH).brokers(),
                    await Topics(zk, KAFKA_PATH).view(),
                )
                problems[:] = [
                    *idle_shards(self.store, since),
                    *unrecovered_brokers(self._broker_ids, brokers, view),
                ]
                return not problems
            return False

        async with coord.connect(self.ensemble.hosts()) as zk:
            try:
                await until(has_recovered, lambda: f"recovery after the faults: {problems}", interval=0.2)
            except AssertionError as timeout:
                self.problems.append(str(timeout))

    async def _wait_for_a_round_each(self, when: str) -> None:
        before = {who: contender.rounds for who, contender in self.contenders.items()}

        def waiting() -> list[str]:
            return [who for who, contender in self.contenders.items() if contender.rounds == before[who]]

        with trio.move_on_after(WAIT_SECONDS):
            while waiting() and not self.problems:
                await trio.sleep(0.05)
        if late := waiting():
            self.problems.append(f"{when} these had no turn within {WAIT_SECONDS} s: {late}")

    async def _end(self) -> None:
        for contender in self.contenders.values():
            contender.terminate()
        with trio.move_on_after(WAIT_SECONDS) as scope:
            for contender in self.contenders.values():
                if contender.process is not None:
                    await contender.process.wait()
        if scope.cancelled_caught:
            running = [who for who, contender in self.contenders.items() if contender.runs]
            self.problems.append(f"these did not end within {WAIT_SECONDS} s: {running}")

    async def _check_final_state(self) -> None:
        async with coord.connect(self.ensemble.hosts()) as zk:
            for role in sorted(set(self._roles)):
                for path in LEAVES_NOTHING_AT[role.work](role.path):
                    await self._expect_nothing(zk, path)
            consumed = [
                (await zk.get(f"{CONSUMED_PATH}/{name}"))[0].decode()
                for name in await zk.children(CONSUMED_PATH)
            ]
            self._final_state = FinalState(consumed, await self._drain(zk))

    async def _drain(self, zk: coord.Client) -> list[str]:
        remaining = []
        queue = Queue(zk, QUEUE_PATH)
        with trio.move_on_after(WAIT_SECONDS):
            try:
                while True:
                    async with queue.take(wait=False) as item:
                        remaining.append(item.data.decode())
            except trio.WouldBlock:
                return remaining
        self.problems.append(f"the queue is not empty after {WAIT_SECONDS} s")
        return remaining

    async def _expect_nothing(self, zk: coord.Client, path: str) -> None:
        left: Sequence[str] | None = None
        with trio.move_on_after(WAIT_SECONDS):
            async with zk.watch_children(path) as states:
                async for left in states:
                    if not set(left or ()) - {"ready"}:  # the next round of a double barrier deletes it
                        return
        self.problems.append(f"left at {path}: {left}")

    def report(self) -> str:
        table = report(list(self.contenders.values()), self.store, self._final_state, self._began)
        return f"{table}\n{self.faults.report()}"


LEAVES_NOTHING_AT: dict[Workload, Callable[[str], list[str]]] = {
    Workload.LOCK: lambda path: [path],
    Workload.PERMIT: lambda path: [path, f"{path}-__lock__"],
    Workload.QUEUE: lambda path: [f"{path}/taken"],
    Workload.CLOSE_BARRIER: lambda path: [],
    Workload.PASS_BARRIER: lambda path: [],
    Workload.DOUBLE_BARRIER: lambda path: [path],
    Workload.SHARDS: lambda path: [f"{path}/party", *(f"{path}/locks/{shard}" for shard in SHARDS)],
    Workload.BROKER: lambda path: [f"{path}/brokers/ids"],
}
"""For each workload, the parents of its ephemeral znodes."""


def assign_roles(size: int, *, curator: bool) -> list[Role]:
    """`size` contenders for locks, permits and items, and the eleven of `GROUPS`.

    Of 20, 6 want Curator's lock, 7 kazoo's, 4 a permit, and 3 items. Few use Curator, because each is a JVM.
    Without Curator, all those that want a lock use kazoo's.
    """
    # With fewer coord contenders, the limit could never be exceeded.
    others = _mixed(PERMITS + 1, Workload.PERMIT, PERMITS_PATH, *COORD_LIBRARIES[: PERMITS + 1])
    others += _mixed(1, Workload.PERMIT, PERMITS_PATH, "kazoo")
    others += _mixed(max(2, size // 6), Workload.QUEUE, QUEUE_PATH, "threads", "kazoo", "asyncio")
    half = (size - len(others)) // 2 if curator else 0
    roles = _mixed(half // 3, Workload.LOCK, CURATOR_PATH, "curator")
    roles += _mixed(half - len(roles), Workload.LOCK, CURATOR_PATH, *COORD_LIBRARIES[:3])
    return roles + _mixed(size - len(others) - half, Workload.LOCK, KAZOO_PATH) + others + GROUPS


def _mixed(size: int, work: Workload, path: str, *libraries: str) -> list[Role]:
    chosen = libraries or ("programs", "kazoo", "asyncio", "threads", "coord")
    return [Role(chosen[number % len(chosen)], work, path) for number in range(size)]


GROUPS = [
    Role("asyncio", Workload.CLOSE_BARRIER, BARRIER_PATH),
    Role("coord", Workload.PASS_BARRIER, BARRIER_PATH),
    *_mixed(GROUP_SIZE, Workload.DOUBLE_BARRIER, DOUBLE_BARRIER_PATH, *COORD_LIBRARIES[:3]),
    *_mixed(GROUP_SIZE, Workload.SHARDS, SHARDS_PATH, *COORD_LIBRARIES[:3]),
    *_mixed(GROUP_SIZE, Workload.BROKER, KAFKA_PATH, *COORD_LIBRARIES[:3]),
]
"""The groups have a fixed size, and one member for each of trio, asyncio and threads."""
