"""Lists the scenarios of the recipes benchmark, with their sizes and the figures computed from each.

`with_coord` and `with_kazoo` implement them. Both libraries get the same server, the same number of sessions
and the same work. `on_one_machine` implements the comparisons with filelock, and `killed_holder` the crash.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from importlib.util import find_spec
from typing import Final

import trio

from benchmarks.harness.sample import Sample
from benchmarks.recipes import killed_holder, on_one_machine, with_coord, with_kazoo
from coord import Loss

SESSIONS: Final = 20
"""Open sessions for each library. If there are more threads or tasks, they share them."""
KAZOO_WAITERS_MAX: Final = 2000
"""The longest queue that kazoo drains. Its time is quadratic, so 10,000 waiters would take minutes."""
LONG_QUEUE: Final = 1000
"""From this length of a queue, a run takes so long that it needs no warm-up."""
DEFAULT_SESSION_SECONDS: Final = 10.0
"""The default session timeout of both libraries."""
CALL_SECONDS: Final = 0.2
"""How long a semaphore's permit is held, as for a call of an outside service."""


@dataclass(frozen=True)
class Figure:
    """A number that is computed from a sample."""

    name: str
    unit: str
    of: Callable[[Sample], float]


UNTIL_FREE: Final = Figure("", "ms until free", lambda sample: 1000 / sample.rate)


@dataclass(frozen=True)
class Scenario:
    """One workload, implemented with coord (`ours`) and a `peer` (`theirs`). A sample is `repeat` runs."""

    name: str
    sessions: int
    figures: tuple[Figure, ...]
    ours: Callable[[with_coord.Sessions], Awaitable[Sample]]
    theirs: Callable[[with_kazoo.Sessions], Sample] | None
    """None if the peer is not run."""
    repeat: int = 1
    warm_up: bool = True
    peer: str = "kazoo"


@dataclass(frozen=True)
class Sizes:
    """The amount of work: enough to get stable figures in a reasonable time."""

    operations: int
    """The number of operations in the scenario with a single caller."""
    waiters: tuple[int, ...]
    handovers: int
    """The minimum number of handovers in a sample, and the number that is timed at the front of a queue."""
    long_queue: int
    """The length of the lock queue of which only the front is timed."""
    backlogs: tuple[int, ...]
    """The numbers of items that stay queued while one consumer takes `takes` items."""
    takes: int
    candidates: int
    members: int
    items: int
    consumers: int
    callers: int
    permits: int
    each: int
    """The number of times that each caller acquires a permit."""
    many_permits: int
    """The limit of the semaphore whose permits are held for `CALL_SECONDS`. It has twice as many callers."""
    waiting_sessions: int
    """The number of waiters in the scenarios in which each has its own session."""
    local: bool = False
    """Whether to include the ``local:`` scenarios, which start several processes for each sample."""


FULL: Final = Sizes(
    500,
    (2, 20, 200, 2000, 10_000),
    200,
    10_000,
    (100, 50_000),
    100,
    10,
    100,
    300,
    10,
    10,
    3,
    20,
    200,
    1000,
    local=True,
)
QUICK: Final = Sizes(100, (2, 20), 40, 200, (100,), 40, 10, 100, 100, 10, 10, 3, 5, 20, 30)
TINY: Final = Sizes(10, (2, 20), 10, 30, (10,), 5, 3, 10, 10, 2, 4, 2, 2, 2, 3, local=True)


def scenarios(sizes: Sizes) -> list[Scenario]:
    """All scenarios in the order of the table."""
    return [
        _uncontended(sizes),
        _uncontended_in_thread(sizes),
        _new_paths(sizes),
        *(_handover(sizes, waiters) for waiters in sizes.waiters),
        _front_of_queue(sizes),
        _waiting_sessions(sizes, Loss.DEADLINE, ""),
        _waiting_sessions(sizes, Loss.EXPIRED, ", no check"),
        _holder_killed(),
        *(_local_locks(sizes) if sizes.local else ()),
        _elect(sizes),
        _permits(sizes.callers, sizes.permits, sizes.each, 0),
        _permits(2 * sizes.many_permits, sizes.many_permits, sizes.each // 8 + 1, CALL_SECONDS),
        _pass_barrier(sizes),
        _put(sizes),
        *(_take_with_backlog(sizes, backlog) for backlog in sizes.backlogs),
        _take(sizes),
    ]


def _rate(unit: str) -> tuple[Figure, ...]:
    return (Figure("", unit, lambda sample: sample.rate),)


def _uncontended(sizes: Sizes) -> Scenario:
    def latency(percent: int) -> Figure:
        return Figure(f"p{percent}", "ms", lambda sample: sample.percentile(percent) * 1000)

    return Scenario(
        "lock, uncontended",
        1,
        (*_rate("acquire + release /s"), latency(50), latency(90), latency(99)),
        partial(with_coord.uncontended, count=sizes.operations),
        partial(with_kazoo.uncontended, count=sizes.operations),
    )


def _uncontended_in_thread(sizes: Sizes) -> Scenario:
    return Scenario(
        "lock, uncontended, threads",
        1,
        _rate("acquire + release /s"),
        partial(with_coord.uncontended_in_thread, count=sizes.operations),
        partial(with_kazoo.uncontended, count=sizes.operations),
    )


def _new_paths(sizes: Sizes) -> Scenario:
    return Scenario(
        "lock, new paths, threads",
        1,
        _rate("acquire + release /s"),
        partial(with_coord.new_paths_in_thread, count=sizes.operations),
        partial(with_kazoo.new_paths, count=sizes.operations),
    )


def _waiting_sessions(sizes: Sizes, policy: Loss, suffix: str) -> Scenario:
    """With `Loss.EXPIRED`, a grant needs no liveness check, so the two policies show what the check costs."""
    waiters, timeout = sizes.waiting_sessions, DEFAULT_SESSION_SECONDS
    return Scenario(
        f"lock, {waiters:,} sessions{suffix}",
        waiters + 1,
        _rate("handovers /s"),
        partial(with_coord.handover_between_sessions, waiters=waiters, timeout=timeout, policy=policy),
        partial(with_kazoo.handover_between_sessions, waiters=waiters, timeout=timeout),
        warm_up=False,
    )


def _handover(sizes: Sizes, waiters: int) -> Scenario:
    return Scenario(
        f"lock, {waiters:,} waiters",
        min(waiters + 1, SESSIONS),
        _rate("handovers /s"),
        partial(with_coord.handover, waiters=waiters),
        partial(with_kazoo.handover, waiters=waiters) if waiters <= KAZOO_WAITERS_MAX else None,
        repeat=-(-sizes.handovers // waiters),
        warm_up=waiters < LONG_QUEUE,
    )


def _front_of_queue(sizes: Sizes) -> Scenario:
    waiters, placeholders = sizes.handovers, sizes.long_queue - sizes.handovers
    return Scenario(
        f"lock, first {waiters} of {sizes.long_queue:,} queued",
        min(waiters + 1, SESSIONS),
        _rate("handovers /s"),
        partial(with_coord.handover, waiters=waiters, placeholders=placeholders),
        partial(with_kazoo.handover, waiters=waiters, placeholders=placeholders),
        warm_up=sizes.long_queue < LONG_QUEUE,
    )


def _holder_killed() -> Scenario:
    return Scenario(
        "lock, holder killed",
        2,
        (UNTIL_FREE,),
        lambda pool: trio.to_thread.run_sync(killed_holder.with_coord_holder, pool.hosts),
        killed_holder.with_kazoo_holder,
        warm_up=False,  # each sample has a new process
    )


def _local_locks(sizes: Sizes) -> list[Scenario]:
    def beside_filelock(
        name: str, sessions: int, figures: tuple[Figure, ...], run: Callable[[str], Sample]
    ) -> Scenario:
        return Scenario(
            f"local: lock, {name}",
            sessions,
            figures,
            lambda _: trio.to_thread.run_sync(run, "coord.blocking"),
            (lambda _: run("filelock")) if find_spec("filelock") else None,
            warm_up=False,  # each sample has new processes
            peer="filelock",
        )

    uncontended = partial(on_one_machine.uncontended, count=sizes.operations)
    return [
        beside_filelock("uncontended, threads", 1, _rate("acquire + release /s"), uncontended),
        beside_filelock("holder killed", 2, (UNTIL_FREE,), on_one_machine.holder_killed),
    ]


def _elect(sizes: Sizes) -> Scenario:
    candidates = sizes.candidates
    return Scenario(
        f"election, {candidates} candidates",
        min(candidates + 1, SESSIONS),
        _rate("elections /s"),
        partial(with_coord.elect, candidates=candidates),
        partial(with_kazoo.elect, candidates=candidates),
        repeat=-(-sizes.handovers // candidates),
    )


def _permits(callers: int, limit: int, each: int, seconds: float) -> Scenario:
    return Scenario(
        f"semaphore, {limit} permits, {seconds:g} s each"
        if seconds
        else f"semaphore, {callers} callers, {limit} permits",
        min(callers, SESSIONS),
        _rate("acquire + release /s"),
        partial(with_coord.permits, callers=callers, limit=limit, each=each, seconds=seconds),
        partial(with_kazoo.permits, callers=callers, limit=limit, each=each, seconds=seconds),
    )


def _pass_barrier(sizes: Sizes) -> Scenario:
    return Scenario(
        f"double barrier, {sizes.members} members",
        min(sizes.members, SESSIONS),
        (Figure("", "ms for all", lambda sample: 1000 / sample.rate),),
        partial(with_coord.pass_barrier, members=sizes.members),
        partial(with_kazoo.pass_barrier, members=sizes.members),
    )


def _put(sizes: Sizes) -> Scenario:
    return Scenario(
        "queue, 1 producer",
        1,
        _rate("put /s"),
        partial(with_coord.put, count=sizes.items),
        partial(with_kazoo.put, count=sizes.items),
    )


def _take_with_backlog(sizes: Sizes, backlog: int) -> Scenario:
    return Scenario(
        f"queue, 1 consumer, {backlog:,} items",
        1,
        _rate("take + consume /s"),
        partial(with_coord.take, consumers=1, each=sizes.takes, backlog=backlog),
        partial(with_kazoo.take, consumers=1, each=sizes.takes, backlog=backlog),
        warm_up=backlog < LONG_QUEUE,
    )


def _take(sizes: Sizes) -> Scenario:
    consumers, each = sizes.consumers, sizes.items // sizes.consumers
    return Scenario(
        f"queue, {consumers} consumers",
        min(consumers, SESSIONS),
        _rate("take + consume /s"),
        partial(with_coord.take, consumers=consumers, each=each),
        partial(with_kazoo.take, consumers=consumers, each=each),
    )
