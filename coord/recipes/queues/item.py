"""A queue item while a consumer holds it, and the transaction that consumes it together with other writes.

An item is stored in an *entry* znode. Its consumer holds an ephemeral *lock* znode with the same name, whose
data is an attempt id that only this consumer knows.

- Only the session that took an item can consume it. The transaction checks the lock znode, and is never
  retried in a new session.
- After a lost reply, a read in the same session shows the outcome. If the lock znode is unchanged, nothing
  was applied, and the transaction is retried.
- Without other writes, the entry and the lock are deleted together, so a missing entry means success. With
  writes, the lock stays and `CONSUMED` is appended to its data. That proves success even if other consumers
  delete entries without a check, as Curator's do after their session has expired.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final, NamedTuple

from coord import BadVersion, Client, NoNode, SessionExpired, Stat, Transaction
from coord.internal.proxy_markers import can_be_lost
from coord.internal.retry import Retry
from coord.recipes.base.fence import CollectedWrites
from coord.recipes.base.grant import Grant, OwnZnode
from coord.recipes.errors import BadEntry, OutcomeUnknown
from coord.recipes.queues.layout import QueueLayout, child_path
from coord.recipes.queues.retries import DeadLetters

CONSUMED: Final = b" consumed"
"""Appended to the lock znode's data when the item is consumed together with other writes."""

LOCK_VERSION: Final = 1
"""The version of coord's lock znodes, which are created and then filled. Other libraries leave it at 0."""

_OWN_OPERATIONS: Final = 2  # those on the lock and the entry, which precede the caller's writes


class Consumption(CollectedWrites):
    """A transaction that also removes its item from the queue. `results` has one item for each added write,
    or is empty if the reply was lost."""

    def __init__(self, zk: Client, entry: str, lock: OwnZnode, grant: Grant) -> None:
        """`entry` is the path of the item's znode, and `grant` is the handle of its held `lock` znode."""
        super().__init__(zk, grant)
        self._zk = zk
        self._entry = entry
        self._lock = lock
        self._grant = grant
        self._loss = grant.loss

    @property
    def leaves_lock(self) -> bool:
        """Whether the lock znode still exists and has to be deleted."""
        return bool(self._writes) or not self.done

    async def commit(self) -> list[str | Stat | None]:
        """Consume the item and apply the writes atomically.

        Raises `ItemLost` if the item is no longer ours. If a write fails, its error is raised and the item is
        still held. Raises `OutcomeUnknown` only if the reply was lost and the lock znode was then deleted.
        """
        self._grant.watch_over(())  # stop watching the lock znode; the replies show what happened to it
        try:
            while not self.done:
                await self._attempt()
        except SessionExpired as error:
            raise self._loss(
                "its session has expired; the item will be redelivered unless it was consumed"
            ) from error
        finally:
            if not self.done:
                self._grant.watch_over([self._lock])
        return self.results

    async def _attempt(self) -> None:
        transaction = self._transaction()
        if self._zk.session.id != self._lock.session_id:
            raise self._loss("its session has ended")
        self._grant.ensure()  # otherwise the lock znode may belong to the next consumer
        try:
            with Retry(new_session=False):  # suppresses a lost reply
                self.results = (await transaction.commit())[_OWN_OPERATIONS:]
                self.done = True
        except (NoNode, BadVersion) as error:
            if any(isinstance(result, (NoNode, BadVersion)) for result in error.results[:_OWN_OPERATIONS]):
                raise self._loss("another consumer has consumed or taken it") from error
            raise
        self.done = self.done or await self._was_applied()

    def _transaction(self) -> Transaction:
        transaction = self._zk.transaction()
        if self._writes:
            assert self._lock.attempt_id is not None
            transaction.set(self._lock.path, self._lock.attempt_id + CONSUMED, version=LOCK_VERSION)
        else:
            transaction.delete(self._lock.path, version=LOCK_VERSION)
        transaction.delete(self._entry)
        for write in self._writes:
            write(transaction)
        return transaction

    async def _was_applied(self) -> bool:
        lock_data = b""
        with suppress(NoNode):
            lock_data, _ = await self._zk.get(self._lock.path, linearizable=True)
        gone = not lock_data and await self._zk.exists(self._entry, linearizable=True) is None
        if self._zk.session.id != self._lock.session_id:
            raise self._loss("its session has ended; the item will be redelivered unless it was consumed")
        assert self._lock.attempt_id is not None
        if lock_data == self._lock.attempt_id:
            return False
        if lock_data == self._lock.attempt_id + CONSUMED or (gone and not self._writes):
            return True
        if self._writes:
            raise OutcomeUnknown(path=self._entry, operation="consume")
        raise self._loss("another client has deleted its lock znode")


class ItemClaim(NamedTuple):
    """An entry that this consumer has locked."""

    name: str
    raw: bytes
    lock: OwnZnode
    tries: int
    version: int
    """The entry's version before this consumer took the item."""


@can_be_lost
class Item:
    """An item that is ours until its block ends. `token` increases each time the item is taken."""

    def __init__(
        self, zk: Client, entries: QueueLayout, claim: ItemClaim, grant: Grant, aside: DeadLetters
    ) -> None:
        self.name: Final = claim.name
        self.raw: Final = claim.raw
        """The entry's bytes, including the framing that some layouts add to the data."""
        self.token: Final = grant.token
        self._zk = zk
        self._layout = entries
        self._grant = grant
        self._claim = claim
        self._dead_letters = aside
        self._consumptions: list[Consumption] = []

    def __repr__(self) -> str:
        return f"<Item {self.name} token={self.token:#x}{' lost' if self.lost else ''}>"

    @property
    def data(self) -> bytes:
        """The item's data. Raises `BadEntry` if another library has stored an invalid entry, or one that
        does not contain exactly one message."""
        messages = self.messages
        if len(messages) != 1:
            raise BadEntry(
                f"{self.name} contains {len(messages)} messages, not exactly one: use `Item.messages`"
            )
        return messages[0]

    @property
    def messages(self) -> tuple[bytes, ...]:
        """All messages in this entry. Curator's `putMulti` stores several messages as one item."""
        return self._layout.unpack(self.raw)

    @property
    def tries(self) -> int:
        """How often the item has been taken, including this time."""
        return self._claim.tries

    @property
    def consumed(self) -> bool:
        """Whether the item has been removed from the queue for good."""
        return any(consumption.done for consumption in self._consumptions)

    @property
    def lost(self) -> bool:
        """Whether the item was lost before its block ended."""
        return self._grant.lost

    def ensure(self) -> None:
        """Raise `ItemLost` if the item is lost. Call this right before a side effect: it checks only local
        state and does not yield to other tasks."""
        self._grant.ensure()

    def renew(self) -> None:
        """Restart the item's `hold_at_most` from now. Call this whenever the work has made progress.

        Raises `ItemLost` if the item is lost, as it is once the limit has passed. It sends no request.
        """
        self._grant.renew()

    async def verify(self) -> None:
        """Ask the server whether the item is still ours; raise `ItemLost` if it is not."""
        await self._grant.verify()

    def transaction(self) -> CollectedWrites:
        """Return a transaction that fails once the item is no longer ours. It does not consume the item."""
        return self._grant.transaction()

    def consume(self) -> Consumption:
        """Return a transaction that also consumes the item. Make it the last action of the block.

        The transaction is atomic, so its writes are applied once, however often the item is taken::

            async with item.consume() as writes:
                writes.set("/totals", new_total, version=old.version)

        If a write fails, the item is still held. If you catch that error, the end of the block consumes the
        item without the writes. Raises RuntimeError if the item is already consumed.
        """
        if self.consumed:
            raise RuntimeError(f"{self.name} is already consumed")
        path = child_path(self._layout.entries, self.name)
        consumption = Consumption(self._zk, path, self._claim.lock, self._grant)
        self._consumptions.append(consumption)
        return consumption

    async def set_aside(self) -> None:
        """Move the item to the queue's dead letters (see `Queue.aside`). Make this the last action of the
        block. Raises the same exceptions as `consume`."""
        consumption = self.consume()
        consumption.create(
            self._dead_letters.prefix(self.name), self.raw, acl=self._dead_letters.acl, sequential=True
        )
        while not consumption.done:
            try:
                await consumption.commit()
            except NoNode:
                await self._dead_letters.create_parent()

    @property
    def _has_lock(self) -> bool:
        return all(consumption.leaves_lock for consumption in self._consumptions)
