"""The scheduler: owns the work budgets of a loop iteration, and the queues of work that did not fit into one.

Work is measured in *cost units*. One unit is a small request, about ten microseconds (see `limits`). A
connection serves its requests as they arrive, and subtracts their cost from `Scheduler.budget`. All other
work waits in one of six queues:

- `queued_connects`: clients that connect or disconnect;
- `backlog`: connections that have received more requests than their share allowed;
- medium reads, which need at most one step;
- long reads. Only the first one is in progress, which bounds their memory;
- scans of the recent changes for large caches, which must not hold up any other read;
- cleanup: the watches of closed connections.

`run` divides a budget among the queues, in proportion to their waiting clients (see `QUEUE_WEIGHT_MAX`). A
step cannot be interrupted, so it may cost more than its queue's share. The queue then repays the difference
in the following iterations (deficit round robin). The scheduler knows nothing about requests, sockets or
clocks.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from typing import Any, Generic, Protocol, TypeVar

from coord.limits import (
    APPLIED_BYTES_PER_ITERATION,
    APPLIED_PER_ITERATION,
    CLEANUP_WEIGHT,
    CONNECT_BUDGET,
    CONNECTION_SHARE,
    HANDSHAKE_STEPS_PER_ITERATION,
    ITERATION_BUDGET,
    QUEUE_CREDIT_MAX,
    QUEUE_WEIGHT_MAX,
    STEP_COST,
)


class Job(Protocol):
    def run_step(self) -> tuple[int, bool]:
        """Do the next step. Return its cost, and whether the job is finished."""


class ScheduledConnection(Job, Protocol):
    """A `Connection`. As a job, it executes its oldest pending request, an expensive read."""

    def serve_stalled(self) -> None:
        """Serve the next requests from the connection's backlog."""


J = TypeVar("J", bound=Job)
C = TypeVar("C", bound=ScheduledConnection)


class _Queue(deque[J]):
    """Jobs that run one at a time, in order."""

    def __init__(self, may_run: Callable[[J], bool] | None = None) -> None:
        super().__init__()
        self._may_run = may_run
        self._credit = 0

    @property
    def is_ready(self) -> bool:
        return bool(self) and (self._may_run is None or self._may_run(self[0]))

    def charge(self, cost: int) -> None:
        self._credit -= cost

    def serve(self, share: int) -> None:
        """Run steps for `share` cost units. A queue that may not run now saves its share for later."""
        self._credit = min(self._credit + share, QUEUE_CREDIT_MAX)
        while self._credit > 0 and self.is_ready:
            cost, is_finished = self[0].run_step()
            self._credit -= cost
            if is_finished:
                self.popleft()
        if not self:
            self._credit = min(self._credit, 0)


class Scheduler(Generic[C]):
    def __init__(self, may_read: Callable[[C], bool]) -> None:
        """`may_read` tells whether a connection may read the state now."""
        self.budget = ITERATION_BUDGET
        """The cost units that are left for requests. Each connection gets one cheap request in any case."""
        self.share = CONNECTION_SHARE  # the part of the budget that one connection may use
        self.entries_to_apply = self.bytes_to_apply = math.inf  # the remaining budget for applying the log
        self._connect_budget, self._handshake_steps = CONNECT_BUDGET, HANDSHAKE_STEPS_PER_ITERATION
        self.backlog: dict[C, None] = {}
        self.queued_connects: _Queue[Job] = _Queue()
        self._medium_reads, self._long_reads = _Queue(may_read), _Queue(may_read)
        self._scans = _Queue(may_read)
        self._cleanups: _Queue[Job] = _Queue()

    # -- budgets --------------------------------------------------------------------------------------

    def begin_iteration(self) -> None:
        self.budget = ITERATION_BUDGET
        self._connect_budget, self._handshake_steps = CONNECT_BUDGET, HANDSHAKE_STEPS_PER_ITERATION

    def begin_applying(self) -> None:
        self.entries_to_apply, self.bytes_to_apply = APPLIED_PER_ITERATION, APPLIED_BYTES_PER_ITERATION

    def admit(self, cost: int) -> bool:
        """Subtract the cost of opening or closing a connection. If False, queue it with `add_connect`."""
        self._connect_budget -= cost
        return self._connect_budget >= 0 and not self.queued_connects

    def admit_handshake_step(self) -> bool:
        """Count a step of a TLS handshake. Return False if it must wait for a later iteration."""
        self._handshake_steps -= 1
        return self._handshake_steps >= 0

    def charge_connect(self, cost: int) -> None:
        """Subtract extra work, such as a four-letter word's long answer, from the budget for connections."""
        self._connect_budget -= cost
        if self.queued_connects:
            self.queued_connects.charge(cost)

    # -- queues ---------------------------------------------------------------------------------------

    def add_backlog(self, connection: C) -> None:
        self.backlog[connection] = None

    def add_connect(self, job: Job) -> None:
        self.queued_connects.append(job)

    def add_read(self, connection: C, estimated_cost: int, *, is_scan: bool = False) -> None:
        if is_scan:
            self._scans.append(connection)
        elif estimated_cost > STEP_COST:
            self._long_reads.append(connection)
        else:
            self._medium_reads.append(connection)

    def add_cleanup(self, job: Job) -> None:
        """Queue a job, unless it is queued already."""
        if job not in self._cleanups:
            self._cleanups.append(job)

    @property
    def has_work(self) -> bool:
        """Whether `run` has something to do."""
        if self.backlog or self.queued_connects or self._cleanups:
            return True
        if self._medium_reads or self._long_reads or self._scans:
            return self._medium_reads.is_ready or self._long_reads.is_ready or self._scans.is_ready
        return False

    def run(self) -> None:
        """Give each queue that has work its share of one iteration's budget."""
        queues: list[_Queue[Any]] = [
            self.queued_connects,
            self._medium_reads,
            self._long_reads,
            self._scans,
            self._cleanups,
        ]
        backlog_weight = min(len(self.backlog), QUEUE_WEIGHT_MAX)
        weights = [min(len(queue), QUEUE_WEIGHT_MAX) for queue in queues]
        weights[-1] *= CLEANUP_WEIGHT
        total = backlog_weight + sum(weights)
        if backlog_weight:
            self._serve_backlog(ITERATION_BUDGET * backlog_weight // total)
        for queue, weight in zip(queues, weights, strict=True):
            if weight:
                queue.serve(ITERATION_BUDGET * weight // total)

    def _serve_backlog(self, budget: int) -> None:
        backlog, self.backlog = self.backlog, {}
        self.budget, self.share = budget, min(CONNECTION_SHARE, budget // len(backlog))
        for connection in backlog:
            connection.serve_stalled()
        self.share = CONNECTION_SHARE
