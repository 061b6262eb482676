"""Puts items into a queue, either in a transaction of their own or in the caller's.

An item is one sequential create. A delayed item is created outside the entries (`queues.delays`), so its
transaction also creates and deletes a child of the entries' parent, which wakes the idle consumers.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

from coord import ACL, Client, NoAuth, NodeExists, NoNode, QuotaExceeded, Transaction
from coord.client.protocol.requests import as_bytes
from coord.client.retry import Retry
from coord.internal.api.values import Duration, checked_seconds
from coord.recipes.base.fence import CollectedWrites, check_can_add, until_lost
from coord.recipes.errors import OutcomeUnknown
from coord.recipes.queues.delays import DELAY_MAX, delayed_prefix
from coord.recipes.queues.layout import QueueLayout, child_path

_REPEATED_NUMBER: Final = (
    "the server has repeated a sequence number, as Apache ZooKeeper does if the parent has no sequence "
    "numbers left: drain the queue, and delete the parent"
)


class _Batch(NamedTuple):
    """Validated items that have the same priority and delay."""

    entries: list[bytes]
    rank: str
    delay: float


@dataclass(frozen=True, slots=True)
class Producer:
    """The putting half of the `Queue` at `path`, whose methods describe the arguments and errors."""

    zk: Client
    path: str
    layout: QueueLayout
    acl: Sequence[ACL] | None
    check_layout: Callable[[], Awaitable[None]]
    make_parents: Callable[[], Awaitable[None]]

    async def put_all(
        self, items: Iterable[bytes | str], priority: int | None, delay: Duration, *, at_least_once: bool
    ) -> list[str]:
        """Commit the items in a transaction of their own, and return their names."""
        batch = self._batch(items, priority, delay)
        retry = Retry()
        while batch.entries:
            with Retry():  # suppresses transient errors; after `SessionExpired`, nothing was put
                await self.check_layout()
                try:
                    transaction = self.zk.transaction()
                    self._add(transaction, batch, await self._prefix(batch))
                    with retry:
                        paths = (await transaction.commit())[: len(batch.entries)]
                        return [str(path).rpartition("/")[2] for path in paths]
                except NoNode:
                    # Create them on demand, because the server may delete an empty container at any time.
                    await self._create_parents(batch)
                except NodeExists as error:
                    raise NodeExists(_REPEATED_NUMBER, path=error.path, operation=error.operation) from None
                except QuotaExceeded as refusal:
                    if retry.maybe_applied:  # The refusal says nothing about the earlier attempt.
                        raise OutcomeUnknown(path=self.path, operation="put") from refusal
                    raise
            if retry.maybe_applied and not at_least_once:
                raise OutcomeUnknown(path=self.path, operation="put")
        return []

    async def put_in(
        self,
        transaction: Transaction | CollectedWrites,
        data: bytes | str,
        priority: int | None,
        delay: Duration,
    ) -> None:
        """Add one item to the caller's transaction, which does not change until all requests are done."""
        check_can_add(transaction, self.zk, self.path)
        batch = self._batch([data], priority, delay)
        async with until_lost(transaction):
            prefix = await self._prepare(batch)
        check_can_add(transaction, self.zk, self.path)  # another task may have committed it meanwhile
        self._add(transaction, batch, prefix)

    def _batch(self, items: Iterable[bytes | str], priority: int | None, delay: Duration) -> _Batch:
        seconds = checked_seconds(delay, "delay")
        if not 0 <= seconds <= DELAY_MAX:
            raise ValueError(
                f"delay must be from 0 to {DELAY_MAX:g} seconds, got {seconds} (queue {self.path})"
            )
        rank = self.layout.prefix(priority)
        return _Batch([self._entry_of(data) for data in items], rank, seconds)

    def _entry_of(self, data: bytes | str) -> bytes:
        if not isinstance(data, bytes | None):  # kazoo's layout can store None
            data = as_bytes(data, self.path, "put")
        return self.layout.pack(data)

    async def _prepare(self, batch: _Batch) -> str:
        """Return the prefix once the parents exist, because we cannot repeat the caller's transaction."""
        while True:
            with Retry():
                await self.check_layout()
                if not await self._has_entries_parent():
                    await self._create_parents(batch)
                try:
                    return await self._prefix(batch)
                except NoNode:
                    await self._create_parents(batch)

    async def _has_entries_parent(self) -> bool:
        with suppress(NoAuth):  # only an existing znode can deny a producer the permission to read
            return await self.zk.exists(self.layout.entries) is not None
        return True

    async def _create_parents(self, batch: _Batch) -> None:
        await self.make_parents()
        if batch.delay:
            await self.zk.ensure_path(self.layout.delayed, acl=self.acl)

    async def _prefix(self, batch: _Batch) -> str:
        """Return the path to create, without the number. Raises `NoNode` if a delayed item has no parent."""
        if batch.delay:
            return await delayed_prefix(self.zk, self.layout, batch.rank, batch.delay)
        return child_path(self.layout.entries, batch.rank)

    def _add(self, transaction: Transaction | CollectedWrites, batch: _Batch, prefix: str) -> None:
        for raw in batch.entries:
            transaction.create(prefix, raw, acl=self.acl, sequential=True)
        if batch.delay:  # idle consumers watch only the entries
            wake = child_path(self.layout.entries, "wake")
            transaction.create(wake)
            transaction.delete(wake)
