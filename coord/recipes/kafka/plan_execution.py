"""Submits the moves of a plan in batches, for `Topics.execute_plan`.

Further moves are submitted as pending ones end. A *blocked* move, which has no leader or a dead target, may
never end, so it is submitted last and does not count. See docs/design/topic_operations.md.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from itertools import islice

from coord import Client, NodeExists, NoNode, RequestTooLarge
from coord.internal.retry import Retry
from coord.recipes.base.timeouts import LongWait, WaitLimit
from coord.recipes.kafka.inspection import Inspector, targets_of
from coord.recipes.kafka.move_plans import Move
from coord.recipes.kafka.records import Replicas, TopicPartition

Targets = Mapping[TopicPartition, Replicas]


class PlanExecution:
    """`notify` receives messages for the operator while the plan waits."""

    def __init__(
        self,
        zk: Client,
        inspector: Inspector,
        reassign: Callable[[Targets], Awaitable[None]],
        moves: Iterable[Move],
        batch_size: int,
        notify: Callable[[str], object] = lambda _: None,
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
        self._deferred: set[TopicPartition] = set()  # the blocked moves of the plan
        self._blocked: set[TopicPartition] = set()  # the blocked moves of the request
        self._blocked_at_start: set[TopicPartition] = set()
        self._is_refused = False
        self._obstacle = ""
        self._requested: Targets = {}
        self._submitted: set[TopicPartition] = set()
        self._skipped: list[Move] = []

    @property
    def progress(self) -> str:
        return f"submitted {len(self._submitted)} of {self._total} moves"

    async def run(self, limit: WaitLimit) -> list[Move]:
        """Submit all moves, and return those that were skipped."""
        long_wait = LongWait(
            "pending moves to end, so that the rest of the plan can be submitted", expected=True
        )
        async with limit.enforce(self._zk, "the plan", "was not submitted completely", reason=self._reason):
            while self._remaining:
                with Retry(NoNode), self._zk.watch() as watch:  # `NoNode`: a topic has just been deleted
                    await self._zk.sync()
                    self._requested = await self._inspector.requested_moves(watch)
                    await self._find_blocked(await self._inspector.live_brokers(watch))
                    if await self._advance():
                        continue
                    self._report_progress()
                    if await self._update_obstacle():
                        self._notify(f"warning: the plan is waiting for {self._obstacle}")
                        await LongWait(self._obstacle, 0).wait(watch.wait)
                    else:
                        await long_wait.wait(watch.wait)
        return self._skipped

    def _report_progress(self) -> None:
        percent = 100 * len(self._submitted) // self._total
        if percent != self._reported_percent:
            self._reported_percent = percent
            self._notify(f"{self.progress}; waiting for pending moves to end")

    async def _update_obstacle(self) -> bool:
        """Return whether a blocked move that has not been reported prevents further requests."""
        previous, self._obstacle = self._obstacle, ""
        if self._blocked and self._is_refused:
            self._obstacle = (
                f"the move of {min(self._blocked)}, which has no leader or a dead target. It blocks the "
                "pending request, which cannot be extended: start the missing broker, or cancel the move "
                "(with kafka-reassign-partitions.sh if the controller is Kafka's)"
            )
        elif self._blocked and self._blocked == self._requested.keys():
            self._obstacle = (
                f"moves without a leader or with a dead target, such as that of {min(self._blocked)}, "
                "because the request has no room for more: start the missing brokers, or cancel these moves"
            )
        return self._obstacle not in ("", previous)

    async def _reason(self) -> str:
        left = f"{len(self._remaining)} of its moves are left"
        if self._obstacle:
            return f"{left}, and it is waiting for {self._obstacle}"
        active = self._requested.keys() - self._blocked
        why = await self._inspector.explain_move(min(active)) if active else ""
        return f"{left}, and {why}" if why else left

    async def _find_blocked(self, live: frozenset[int]) -> None:
        """The states of the whole plan are reread only if the brokers change or all moves are blocked."""
        self._blocked = await self._inspector.blocked_moves(self._requested, live)
        if live != self._live or self._remaining.keys() <= self._deferred:
            targets = {key: move.target for key, move in self._remaining.items()}
            self._deferred = await self._inspector.blocked_moves(targets, live)
            if self._live is None:
                self._blocked_at_start = self._deferred | self._blocked
            self._live = live

    def _next_partitions(self) -> Iterable[TopicPartition]:
        """The partitions whose moves the batch size allows now."""
        if self._remaining.keys() <= self._deferred:
            return self._next_blocked_partitions()
        active = self._requested.keys() - self._blocked
        replacements = sorted((self._remaining.keys() & active) - self._deferred)
        new = (key for key in self._remaining if key not in self._deferred and key not in active)
        return [*replacements, *islice(new, max(0, self._batch_size - len(active)))]

    def _next_blocked_partitions(self) -> list[TopicPartition]:
        """A broker that has failed during the plan may only be restarting, so its moves stay limited."""
        early = [key for key in self._remaining if key in self._blocked_at_start]
        late = (key for key in self._remaining if key not in self._blocked_at_start)
        counted = self._requested.keys() - self._blocked_at_start
        return [*early, *islice(late, max(0, self._batch_size - len(counted)))]

    async def _advance(self) -> bool:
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
