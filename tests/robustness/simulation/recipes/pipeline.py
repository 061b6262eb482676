"""The scenario for `Queue.put_in`: leaders enqueue numbered jobs, and two stages pass each one on.

Every leader and worker is a process with its own client. In addition to the faults of all scenarios, a
process can crash, freeze or lose a reply in the middle of a transaction.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final

import trio

from coord import Client, ConnectionLost, NodeExists
from coord.recipes.base.fence import CollectedWrites
from recipes import CURATOR, Election, GrantLost, Item, Queue, Retry
from tests.robustness.simulation.recipes.faults import FAULTY_SECONDS
from tests.robustness.simulation.recipes.network import SESSION_SECONDS, Connection
from tests.robustness.simulation.recipes.workload import Workload
from tests.support.waiting import until

JOB_COUNT: Final = 12
PROCESSES_PER_ROLE: Final = 2
NEXT_JOB: Final = "/next"
JOBS: Final = "/jobs"
RESULTS: Final = "/results"
RECEIPTS: Final = {JOBS: "/job-receipts", RESULTS: "/result-receipts"}
"""For each queue, the znode that gets a sequential child whenever an item is consumed."""
FAULT_WEIGHTS: Final = {
    "none": 10,
    "lost reply": 4,
    "freeze": 2,
    "crash before a commit": 1,
    "crash during a commit": 1,
}


class Process:
    """A leader or a worker, which restarts with a new session after a crash."""

    def __init__(self, work: Workload, role: str, number: int) -> None:
        self._work = work
        self._network = work.network
        self._role = role
        self._name = f"{role} {number}"
        self._faults_end = trio.current_time() + FAULTY_SECONDS
        self._running = trio.CancelScope()

    async def run(self, step: Callable[[Process, Client], Awaitable[bool]]) -> None:
        """Repeat `step` until it returns True."""
        while True:
            async with self._network.client(self._name) as zk:
                with trio.CancelScope() as self._running:
                    while True:
                        with self._work.tolerating_losses():
                            if await step(self, zk):
                                return
            self._network.stopped.discard(self._name)

    @asynccontextmanager
    async def committing(self, writes: CollectedWrites) -> AsyncIterator[CollectedWrites]:
        """Commit `writes` at the end of the block, often with a fault."""
        self._network.newest_holder.value = self._name
        fault = self._choose_fault()
        try:
            # A process that wakes up continues before it notices that its block is cancelled.
            with trio.CancelScope(shield=fault == "freeze"):
                if fault == "freeze":
                    await self._freeze()
                async with writes:
                    yield writes
                    await self._before_commit(fault)
        except GrantLost:
            if fault == "freeze":
                self._work.done[f"refused commits of a frozen {self._role}"] += 1
            raise
        finally:
            self._network.after_transaction.pop(self._name, None)

    def _choose_fault(self) -> str:
        if trio.current_time() >= self._faults_end:
            return "none"
        (fault,) = self._work.random.choices(list(FAULT_WEIGHTS), list(FAULT_WEIGHTS.values()))
        return fault

    async def _before_commit(self, fault: str) -> None:
        if fault == "crash before a commit":
            self._crash(fault)
            await trio.sleep_forever()
        elif fault == "crash during a commit":
            self._network.after_transaction[self._name] = lambda _: self._crash(fault)
        elif fault == "lost reply":
            self._network.after_transaction[self._name] = self._lose_reply

    def _record(self, fault: str) -> None:
        self._network.faults[f"{fault} of a {self._role}"] += 1
        self._network.note(f"{self._name}: {fault}")

    def _crash(self, fault: str) -> None:
        """None of the cleanup reaches a server, so the session and its znodes remain until it expires."""
        self._record(fault)
        self._network.stopped.add(self._name)
        self._running.cancel()

    async def _freeze(self) -> None:
        self._record("freeze")
        self._network.stopped.add(self._name)
        await trio.sleep(self._work.random.choice([0.3, 1.5, 1.5]) * SESSION_SECONDS)
        self._network.stopped.remove(self._name)

    def _lose_reply(self, connection: Connection) -> None:
        self._record("lost reply")
        connection.break_off()


class Pipeline:
    """The programs of the three roles, and the check of what they have done."""

    def __init__(self, work: Workload) -> None:
        self._work = work
        self._is_curator = work.random.random() < 0.5

    def _queue(self, zk: Client, path: str) -> Queue:
        if self._is_curator:
            return Queue(zk, path, layout=CURATOR, lock_path=f"{path}-locks")
        return Queue(zk, path)

    def _delay(self) -> float:
        return self._work.random.choice([0, 0, 0, 0.5])

    async def lead(self, process: Process, zk: Client) -> bool:
        """Enqueue jobs for one term. Return True once the last job has been enqueued."""
        jobs = self._queue(zk, JOBS)
        unconfirmed = None
        async with Election(zk, "/election").lead() as term:
            while True:
                job, stat = await zk.get(NEXT_JOB, linearizable=True)
                if unconfirmed not in (None, job):
                    self._work.done["jobs enqueued without a reply"] += 1
                if int(job) == JOB_COUNT:
                    return True
                unconfirmed = job
                with suppress(ConnectionLost):  # the next read shows whether the job was enqueued
                    async with process.committing(term.transaction()) as transaction:
                        await jobs.put_in(transaction, job, delay=self._delay())
                        transaction.set(NEXT_JOB, str(int(job) + 1), version=stat.version)
                    unconfirmed = None
                await self._work.pause(1)

    async def run_first_stage(self, process: Process, zk: Client) -> bool:
        results = self._queue(zk, RESULTS)
        async with self._queue(zk, JOBS).take() as item, process.committing(item.consume()) as transaction:
            await results.put_in(transaction, item.data, delay=self._delay())
            _add_receipt(transaction, JOBS, item)
        return False

    async def run_second_stage(self, process: Process, zk: Client) -> bool:
        async with self._queue(zk, RESULTS).take() as item, process.committing(item.consume()) as transaction:
            _add_receipt(transaction, RESULTS, item)
        return False

    async def is_drained(self, zk: Client) -> bool:
        with Retry():
            await zk.sync()
            # The jobs are counted first, so that an item cannot escape by moving to the next queue.
            return not await self._queue(zk, JOBS).size() and not await self._queue(zk, RESULTS).size()
        return False

    async def check_receipts(self, zk: Client) -> None:
        expected = Counter(range(JOB_COUNT))
        for queue, path in RECEIPTS.items():
            names = await _children(zk, path)
            received = Counter(int(name.partition("-")[0]) for name in names)
            repeated = sorted(received - expected)
            missing = sorted(expected - received)
            assert received == expected, f"{queue} has repeated the items {repeated}, and lost {missing}"
        self._work.done["pipeline results"] += JOB_COUNT


def _add_receipt(transaction: CollectedWrites, queue: str, item: Item) -> None:
    transaction.create(f"{RECEIPTS[queue]}/{int(item.data)}-", sequential=True)


async def _children(zk: Client, path: str) -> list[str]:
    while True:
        with Retry():
            return await zk.children(path, linearizable=True)


async def _create(zk: Client, path: str, data: bytes = b"") -> None:
    while True:
        with Retry():
            with suppress(NodeExists):  # an earlier attempt may have created it
                await zk.create(path, data)
            return


async def pipeline(work: Workload) -> None:
    """Each job is enqueued exactly once, and the second stage gets its result exactly once."""
    programs = Pipeline(work)
    zk = work.clients[0]
    await _create(zk, NEXT_JOB, b"0")
    for path in RECEIPTS.values():
        await _create(zk, path)
    async with trio.open_nursery() as workers:
        async with trio.open_nursery() as leaders:
            for number in range(PROCESSES_PER_ROLE):
                leaders.start_soon(Process(work, "leader", number).run, programs.lead)
                workers.start_soon(Process(work, "first stage", number).run, programs.run_first_stage)
                workers.start_soon(Process(work, "second stage", number).run, programs.run_second_stage)
        await until(partial(programs.is_drained, zk), interval=1)
        workers.cancel_scope.cancel()
    await programs.check_receipts(zk)
