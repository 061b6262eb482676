"""Collects the ISR changes of a broker's grants into batches, which `kafka.isr_changes` writes.

- The queue has no task, because a function that is stopping may outlive those of `run_leader`. The caller of
  the oldest change writes the batch. When it returns or is cancelled, the next caller takes over.
- A batch has at most one change for each partition, and the changes of a partition keep their order.
- A change that the server refuses leaves the queue, and its caller repeats it alone.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

import trio

from coord import BadVersion, RequestTooLarge
from coord.client.retry import Retry
from coord.recipes.errors import BadRecord
from coord.recipes.kafka.batches import COMPLETE_SINCE_BYTES, DEPARTURE_BYTES, BatchLimit, first_batch
from coord.recipes.kafka.broker_side.isr_changes import IsrChange, IsrWriter, LeaderGrant, PendingChange
from coord.recipes.kafka.records import PartitionState, TopicPartition
from coord.recipes.kafka.refusals import REFUSALS

BATCH_INTERVAL_SECONDS: Final = 0.1
"""Unless its batch is full, a tracker's change waits until the previous batch is this old. Otherwise a
follower that catches up with one partition after another would cause a batch for each."""


class IsrQueue:
    def __init__(self, writer: IsrWriter, min_in_sync: int = 1) -> None:
        self._field_bytes = COMPLETE_SINCE_BYTES if min_in_sync > 1 else 0
        self._writer = writer
        self._waiting: OrderedDict[PendingChange, trio.Event] = OrderedDict()
        """The changes, oldest first. An event is set when its change has ended or has become the oldest."""
        self._limit = BatchLimit()
        self._last_batch_at = -math.inf

    async def apply(self, change: IsrChange, grant: LeaderGrant) -> PartitionState:
        """Like `IsrWriter.apply`, but the transaction may have the changes of other partitions, too."""
        pending = PendingChange(change, grant)
        self._waiting[pending] = trio.Event()
        try:
            self._wake_oldest()
            await self._waiting[pending].wait()
            is_batch_full = len(self._waiting) >= self._limit.items
            if pending.is_open and change.is_from_tracker and not is_batch_full:
                await trio.sleep_until(self._last_batch_at + BATCH_INTERVAL_SECONDS)
            while pending.is_open:
                await self._write_batch()
        finally:
            pending.is_withdrawn = True
            del self._waiting[pending]
            self._wake_oldest()
        if pending.outcome is None:
            return await self._writer.apply(change, grant)
        return pending.result()

    def _wake_oldest(self) -> None:
        if self._waiting:
            next(iter(self._waiting.values())).set()

    def _next_changes(self) -> Iterator[PendingChange]:
        """Yield the oldest open change of each partition."""
        partitions: set[TopicPartition] = set()
        for pending in self._waiting:
            if pending.is_open and pending.change.which not in partitions:
                partitions.add(pending.change.which)
                yield pending

    def _variable_bytes(self, pending: PendingChange) -> int:
        """The notification repeats the topic's name."""
        assert pending.grant is not None
        path_bytes = len(self._writer.path_of(pending.change)) + len(pending.change.which.topic)
        return path_bytes + self._field_bytes + DEPARTURE_BYTES * pending.grant.follower_count

    async def _write_batch(self) -> None:
        batch = first_batch(islice(self._next_changes(), self._limit.items), self._variable_bytes)
        try:
            with Retry(BadVersion, new_session=False), self._limit.attempt(len(batch)):
                await self._writer.attempt(batch)
        except RequestTooLarge:
            if len(batch) == 1:
                raise
        except REFUSALS as error:
            self._withdraw_refused(batch, error.path)
        except BadRecord:  # a topic's record
            self._withdraw_refused(batch, None)
        finally:
            self._last_batch_at = trio.current_time()
            for pending in batch:
                if not pending.is_open and pending in self._waiting:
                    self._waiting[pending].set()

    def _withdraw_refused(self, batch: Sequence[PendingChange], path: str | None) -> None:
        """Withdraw the change whose state the server has refused, or all if the cause is another znode."""
        refused = [pending for pending in batch if self._writer.path_of(pending.change) == path]
        for pending in refused or batch:
            pending.is_withdrawn = True
        self._limit.halve(len(batch))  # the server names only the first refusal, and there may be many
