"""Submits the moves of a plan in batches, for `Topics.execute_plan`.

Further moves are submitted as pending ones end. A *blocked* move, which has no leader or a dead target, may
never end, so it is submitted last. It is *idle* while it copies nothing, and only then can it be exempt from
the batch size. See docs/design/brokers.md.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from itertools import islice

from coord import Client, NodeExists, NoNode, RequestTooLarge, Watch
from coord.client.retry import Retry
from coord.recipes.base.timeouts import LongWait, WaitLimit
from coord.recipes.kafka.admin.inspection import Inspector, targets_of
from coord.recipes.kafka.admin.pending_moves import PendingMoves, Targets, blocked_moves, copying_moves
from coord.recipes.kafka.move_plans import Move
from coord.recipes.kafka.records import TopicPartition
from coord.recipes.kafka.reports import name_brokers


class PlanExecution:
    """`notify` receives messages for the operator while the plan waits.

    The plan waits for a destination that is not registered if it is among the `known_brokers`, or has been
    registered during the run. Any other destination may be a mistake, so `reassign` gets to refuse it.
    """

    def __init__(
        self,
        zk: Client,
        inspector: Inspector,
        reassign: Callable[[Targets], Awaitable[None]],
        moves: Iterable[Move],
        batch_size: int,
        notify: Callable[[str], object] = lambda _: None,
        known_brokers: Iterable[int] = (),
    ) -> None:
        self._zk = zk
        self._inspector = inspector
        self._reassign = reassign
        self._remaining = {move.partition: move for move in moves}
        self._total = len(self._remaining)
        self._batch_size = batch_size
        self._capacity = self._total  # how many of the plan's moves may fit into the request
        self._notify = notify
        self._reported_percent: int | None = None
        self._live: frozenset[int] | None = None
        self._known_brokers = set(known_brokers)
        self._deferred: set[TopicPartition] = set()  # the blocked moves of the plan
        self._will_copy: set[TopicPartition] = set()  # the deferred moves that are known not to be idle
        self._held_back: dict[TopicPartition, set[int]] = {}  # deferred moves, with their dead destinations
        self._blocked: set[TopicPartition] = set()  # the blocked moves of the request
        self._idle: set[TopicPartition] = set()  # the idle moves of the request
        self._blocked_at_start: set[TopicPartition] = set()
        self._is_refused = False
        self._obstacle = ""
        self._requested: Targets = {}
        self._submitted: set[TopicPartition] = set()
        self._skipped: list[Move] = []

    @property
    def progress(self) -> str:
        noun = "move" if self._total == 1 else "moves"
        return f"submitted {len(self._submitted)} of {self._total} {noun}"

    async def run(self, limit: WaitLimit) -> list[Move]:
        """Submit all moves, and return those that were skipped."""
        long_wait = LongWait(
            "pending moves to end, so that the rest of the plan can be submitted", expected=True
        )
        async with limit.enforce(self._zk, "the plan", "was not submitted completely", reason=self._reason):
            while self._remaining:
                with Retry(NoNode), self._zk.watch() as watch:  # `NoNode`: a topic has just been deleted
                    await self._submit_remaining(watch, long_wait)
        return self._skipped

    async def _submit_remaining(self, watch: Watch, long_wait: LongWait) -> None:
        pending = PendingMoves(self._inspector, watch)
        while self._remaining:
            await self._zk.sync()  # the watch gets the events of all earlier changes before this returns
            await self._examine_request(pending)
            await self._examine_plan(pending.live)
            if await self._advance(watch):
                continue
            self._report_progress()
            if await self._update_obstacle():
                self._notify(f"warning: the plan is waiting for {self._obstacle}")
                await LongWait(self._obstacle, 0).wait(pending.wait)
            else:
                await long_wait.wait(pending.wait)

    def _report_progress(self) -> None:
        percent = 100 * len(self._submitted) // self._total
        if percent != self._reported_percent:
            self._reported_percent = percent
            self._notify(f"{self.progress}; waiting for pending moves to end")

    async def _update_obstacle(self) -> bool:
        """Return whether a blocked move that has not been reported prevents further requests."""
        previous, self._obstacle = self._obstacle, ""
        is_stalled = self._idle == self._requested.keys()
        missing = sorted(set().union(*self._held_back.values()))
        if self._blocked and self._is_refused:
            self._obstacle = (
                f"the move of {min(self._blocked)}, which has no leader or a dead target. It blocks the "
                "pending request, which cannot be extended: start the missing broker, or cancel the move "
                "(with kafka-reassign-partitions.sh if the controller is Kafka's)"
            )
        elif missing and (is_stalled or self._remaining.keys() <= self._held_back.keys()):
            self._obstacle = (
                f"{name_brokers(missing)} to register, because a move needs its destinations: start the "
                "missing brokers, or interrupt the plan and make a new one that also drains them"
            )
        elif self._idle and is_stalled:
            self._obstacle = (
                f"moves without a leader or with a dead target, such as that of {min(self._blocked)}, "
                "because the request has no room for more: start the missing brokers, or cancel these moves"
            )
        return self._obstacle not in ("", previous)

    async def _reason(self) -> str:
        verb = "is" if len(self._remaining) == 1 else "are"
        left = f"{len(self._remaining)} of its moves {verb} left"
        if self._obstacle:
            return f"{left}, and it is waiting for {self._obstacle}"
        active = self._requested.keys() - self._idle
        why = await self._inspector.explain_move(min(active)) if active else ""
        return f"{left}, and {why}" if why else left

    async def _examine_request(self, pending: PendingMoves) -> None:
        await pending.refresh()
        self._requested = pending.requested
        self._blocked = pending.blocked
        self._idle = pending.idle

    async def _examine_plan(self, live: frozenset[int]) -> None:
        """The states of the whole plan are reread only if the brokers change or all moves are blocked."""
        if live == self._live and not self._remaining.keys() <= self._deferred:
            return
        targets = {key: move.target for key, move in self._remaining.items()}
        states = await self._inspector.states(key for key, ids in targets.items() if live.issuperset(ids))
        self._deferred = blocked_moves(targets, states, live)
        if live != self._live:
            self._known_brokers |= live
            missing = await self._inspector.missing_destinations(targets, live)
            self._held_back = {key: ids for key, ids in missing.items() if ids <= self._known_brokers}
            self._will_copy = set()
        if self._live is None:
            self._blocked_at_start = self._deferred | self._blocked
        unexamined = (self._deferred & self._blocked_at_start).difference(self._will_copy, self._held_back)
        states = await self._inspector.states(unexamined)
        self._will_copy |= copying_moves({key: targets[key] for key in unexamined}, states, live)
        self._live = live

    def _next_partitions(self) -> list[TopicPartition]:
        """The partitions whose moves the batch size allows now."""
        if ready := [key for key in self._remaining if key not in self._deferred]:
            return self._within_batch_size(ready, self._requested.keys() - self._idle)
        # A broker that has failed during the plan may only be restarting, so its moves stay limited.
        counted = self._requested.keys() - (self._idle & self._blocked_at_start)
        exempt = self._blocked_at_start - self._will_copy
        blocked = [key for key in self._remaining if key not in self._held_back]
        limited = self._within_batch_size([key for key in blocked if key not in exempt], counted)
        return [key for key in blocked if key in exempt] + limited

    def _within_batch_size(
        self, candidates: list[TopicPartition], counted: set[TopicPartition]
    ) -> list[TopicPartition]:
        """The `candidates` that replace one of the `counted` moves, and those that fill the free places."""
        replacements = sorted(counted.intersection(candidates))
        new = (key for key in candidates if key not in counted)
        return [*replacements, *islice(new, max(0, self._batch_size - len(counted)))]

    async def _advance(self, watch: Watch) -> bool:
        """Try to submit a batch. Return False if the request or the brokers must change first."""
        self._is_refused = False
        pending = len(self._submitted.intersection(self._requested))
        room = max(0, self._capacity - pending)
        batch = [self._remaining[key] for key in islice(self._next_partitions(), room)]
        if not batch:
            return False
        targets = await self._still_needed(batch)
        try:
            if targets:
                await self._reassign(targets)
        except NodeExists:  # the pending request cannot be extended
            self._is_refused = True
            return False
        except RequestTooLarge:
            if len(targets) == 1 and not self._requested:
                raise
            self._capacity = max(1, pending + len(targets) // 2)
            return len(targets) > 1
        except ValueError:
            if watch.ready:  # a destination may have stopped since the brokers were read
                return True
            raise
        self._submitted.update(targets)
        for key in targets:
            del self._remaining[key]
        return True

    async def _still_needed(self, batch: list[Move]) -> Targets:
        """Return the moves whose partitions are as the plan expects, and drop the others from the plan."""
        records = await self._inspector.movable_records({move.partition.topic for move in batch})
        current = targets_of(records, self._requested)
        needed = {}
        for move in batch:
            found = current.get(move.partition)
            if found == move.current:
                needed[move.partition] = move.target
                continue
            del self._remaining[move.partition]
            if found == move.target:  # an earlier execution has submitted it
                self._submitted.add(move.partition)
            else:
                self._skipped.append(move)
        return needed
