"""Submits the moves of a plan in batches, for `Topics.execute_plan`.

At most a *window* of the plan's moves is pending at a time. Further moves are submitted as earlier ones end,
so a move that waits for a dead broker occupies one place, but does not delay the others.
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
    def __init__(
        self,
        zk: Client,
        inspector: Inspector,
        reassign: Callable[[Targets], Awaitable[None]],
        moves: Iterable[Move],
        window: int,
    ) -> None:
        self._zk = zk
        self._inspector = inspector
        self._reassign = reassign
        self._remaining = {move.partition: move for move in moves}
        self._window = window
        self._requested: Targets = {}
        self._submitted: set[TopicPartition] = set()
        self._skipped: list[Move] = []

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
                    if not await self._advance():
                        await long_wait.wait(watch.wait)
        return self._skipped

    async def _reason(self) -> str:
        left = f"{len(self._remaining)} of its moves are left"
        why = await self._inspector.explain_move(min(self._requested)) if self._requested else ""
        return f"{left}, and {why}" if why else left

    async def _advance(self) -> bool:
        """Try to submit a batch. Return False if nothing can be done until the request changes."""
        pending = len(self._submitted.intersection(self._requested))
        batch = list(islice(self._remaining.values(), max(0, self._window - pending)))
        if not batch:
            return False
        targets = await self._still_needed(batch)
        try:
            if targets:
                await self._reassign(targets)
        except NodeExists:  # the pending request cannot be extended
            return False
        except RequestTooLarge:
            if len(targets) == 1 and not self._requested:
                raise
            self._window = max(1, pending + len(targets) // 2)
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
