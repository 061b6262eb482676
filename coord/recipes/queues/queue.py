"""A distributed work queue. An item is consumed if the block that processes it succeeds, and put back if not.

An item is stored in an *entry* znode (`queues.layout`). `queues.item` consumes an item, and `queues.retries`
has the dead letters. `queues.delays` keeps the items that were put with a delay, and
`queues.workers` is the loop of `Queue.run`.

- A consumer claims an item by creating an ephemeral *lock* znode with the entry's name below the path
  `taken`, in a transaction that checks the entry. Other consumers reuse that name, so the lock's data is a
  unique attempt id, and only a lock with our id is ever deleted. If the session may have expired, the block
  is cancelled and raises `ItemLost`.
- Delivery is at least once. An item leaves the queue when its block ends normally, or with `Item.consume`,
  whose writes are applied exactly once. Otherwise the item keeps its position.
- Each claim counts as a *try*, whether it ends in an error, a cancellation, a lost session or a crash. The
  claim writes the entry's data back unchanged, so the count is the entry's version. No crash can lose a try,
  nothing needs cleaning up, and kazoo and Curator see no difference. A claim whose block never begins is
  *refunded*: its try is subtracted. If we may not write to the entry, or if it is too large to write back,
  only this object counts its tries.
- An item that has failed several times is delayed, and later items are taken first. Other libraries ignore
  the delay. An item that reaches the queue's limit of tries is moved to the dead letters (`aside` in the
  API), by its last consumer or the next.
- Every attempt lists the first entries again (`queues.choice`), so an item with a higher priority is never
  overtaken. Competing consumers choose at random among the first items of the same priority.
- A waiting consumer watches the entries and the locks, and lists both again after any change or a new
  session. If many consumers are idle, only a few of them watch (`_IdleConsumer`).

Synopsis::

    queue = Queue(zk, "/tasks")
    await queue.put(b"resize 17.png", priority=50)

    async with queue.take() as item:
        await handle(item.data)  # cancelled when the item can no longer be guaranteed

    await queue.run(resize, concurrency=4)  # resize(item) for each item, until queue.stop()
"""

from __future__ import annotations

import logging
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import replace
from functools import partial
from typing import Final
from uuid import uuid4

import trio

from coord import (
    ACL,
    BadVersion,
    Client,
    CoordError,
    Loss,
    NoAuth,
    Node,
    NodeExists,
    NoNode,
    RequestFailed,
    RequestTooLarge,
    SessionState,
    Stat,
    Transaction,
    Watch,
)
from coord.client.compound_operations import first_children, read_or_watch
from coord.client.versions import identity_of
from coord.internal.backoff import count_conflict
from coord.internal.proxy_markers import async_callbacks
from coord.internal.retry import Retry, idempotent
from coord.internal.values import Duration, seconds_of
from coord.recipes.base.acquire import acquire_method
from coord.recipes.base.contender_names import KAZOO, Layout
from coord.recipes.base.contender_queue import WaitQueue
from coord.recipes.base.exit_status import DelayedExit
from coord.recipes.base.fence import CollectedWrites
from coord.recipes.base.grant import hold_grant
from coord.recipes.base.hold_limit import check_hold_limit
from coord.recipes.base.own_znode import OwnZnode
from coord.recipes.base.reentrancy import Caller, current_owner
from coord.recipes.base.release import RELEASE_SECONDS, release_znode
from coord.recipes.base.stopping import admit_work, checked_grace, working_on_item
from coord.recipes.base.timeouts import LongWait, WaitLimit
from coord.recipes.errors import ItemLost, LayoutConflict
from coord.recipes.queues.choice import Take, Wait
from coord.recipes.queues.delays import DelayedItems
from coord.recipes.queues.front import QueueFront
from coord.recipes.queues.item import LOCK_VERSION, Item, ItemClaim
from coord.recipes.queues.layout import (
    INT32_MAX,
    KazooQueueLayout,
    child_path,
    queue_layout,
    unclaimed_entries,
)
from coord.recipes.queues.pending import PendingItem, list_held, list_pending, remove_item
from coord.recipes.queues.putting import Producer
from coord.recipes.queues.retries import DeadLetters, tries_of
from coord.recipes.queues.status import QueueStatus, read_status, release_item
from coord.recipes.queues.workers import Workers

logger = logging.getLogger("recipes")

SIZE_SAMPLE: Final = 100
"""If this many first children are all entries, `size` assumes that the others are entries, too."""
CLAIM_SECONDS: Final = 1.0
"""How long after its timeout `take` may still finish the requests that claim an item, or refund it."""
LAYOUT_SECONDS: Final = 1.0
"""A busy queue looks for items of the other layout this often."""


class Queue:
    """The queue at `path`. By default it is compatible with kazoo's LockingQueue.

    With the `layout` CURATOR, it is a DistributedQueue (for items without a priority) or a
    DistributedPriorityQueue. All consumers must then use the same `lock_path`. Without it, items can be put
    but not taken.

    An item that was taken `tries` times without being consumed is set aside as a dead letter. None means no
    limit. After its third try, an item is delayed by one second. The delay then doubles with each try, up to
    `longest_delay` seconds (0 for no delay), which should be longer than a try takes.

    `acl` covers every znode that the queue creates, including `path` and its missing ancestors.
    """

    def __init__(
        self,
        zk: Client,
        path: str,
        *,
        layout: Layout = KAZOO,
        lock_path: str | None = None,
        policy: Loss = Loss.DEADLINE,  # when the session counts as lost
        acl: Sequence[ACL] | None = None,
        tries: int | None = None,
        longest_delay: Duration = 3600.0,
    ) -> None:
        """Raises ValueError for a layout without queues, a `lock_path` for a layout that has none, or `tries`
        below 1."""
        if tries is not None and tries < 1:
            raise ValueError(f"tries must be at least 1, got {tries} (queue {path})")
        self._zk = zk
        self.path = path
        self._layout = queue_layout(layout, path, lock_path)
        self._policy = policy
        self._acl = acl and tuple(acl)  # it may be an iterator
        self._tries = tries
        self._longest_delay = seconds_of(longest_delay)
        self._dead_letters = DeadLetters(zk, path, self._layout, self._acl)
        self._is_stopped = False
        self._runs: set[Workers] = set()
        self._reset_times(None)

    def _reset_times(self, clock: trio.abc.Clock | None) -> None:
        """Create the state that depends on trio's clock. With a `LazyClient`, a queue outlives a trio run."""
        self._clock = clock
        self._front = QueueFront(self._zk, self._layout.entries, self._tries, self._longest_delay)
        self._delayed = DelayedItems(self._zk, self._layout, self._acl)
        self._layout_checked = -math.inf

    def __repr__(self) -> str:
        return f"<Queue {self.path}>"

    # -- putting ------------------------------------------------------------------------------------

    async def put(
        self,
        data: bytes | str,
        priority: int | None = None,
        *,
        at_least_once: bool = False,
        delay: Duration = 0,
    ) -> str:
        """Put one item; returns its name. Items with a lower `priority` are taken first: 0 to 999, 100 if
        None. In Curator's layout it is any 32-bit number, or None for a queue without priorities.

        With a `delay`, the item joins the queue after that many seconds, under a new name.

        Raises `OutcomeUnknown` if the reply was lost: the item may or may not be in the queue, as after a
        cancellation. With `at_least_once` it is put again instead. Raises ValueError for a priority out of
        range, and `LayoutConflict` if the path has items of the other layout, as do `take` and `size`.
        """
        (name,) = await self.put_all([data], priority, at_least_once=at_least_once, delay=delay)
        return name

    async def put_all(
        self,
        items: Iterable[bytes | str],
        priority: int | None = None,
        *,
        at_least_once: bool = False,
        delay: Duration = 0,
    ) -> list[str]:
        """Like `put`, for several items: all of them or none, in this order."""
        if isinstance(items, (bytes, bytearray, str)):
            raise TypeError(f"put_all expects several items, got {type(items).__name__}: use `put` for one")
        return await self._producer().put_all(items, priority, delay, at_least_once=at_least_once)

    async def put_in(
        self,
        transaction: Transaction | CollectedWrites,
        data: bytes | str,
        priority: int | None = None,
        *,
        delay: Duration = 0,
    ) -> None:
        """Like `put`, but add the item to a transaction: the item exists if and only if that commits.

        This call sends requests that prepare the queue, and the `delay` counts from it. If the queue's path
        is deleted afterwards, the commit raises `NoNode` and applies nothing. Raises ValueError for a
        transaction of another client, RuntimeError for one that was already committed, and the error of
        the transaction's grant if that is lost.
        """
        await self._producer().put_in(transaction, data, priority, delay)

    def _producer(self) -> Producer:
        return Producer(self._zk, self.path, self._layout, self._acl, self._check_layout, self._make_parents)

    async def _check_layout(self, watch: Watch | None = None) -> None:
        """Raise `LayoutConflict` if the path has items that we would never see. `watch` fires when some may
        have arrived."""
        if self._clock is not (clock := trio.lowlevel.current_clock()):  # every operation starts here
            self._reset_times(clock)
        if watch is None and trio.current_time() < self._layout_checked + LAYOUT_SECONDS:
            return
        with suppress(NoAuth):  # a producer may lack the permission to read
            names = await read_or_watch(self._zk, self._zk.children, self._layout.other_layout_entries, watch)
            if others := unclaimed_entries(names or (), ()):
                raise self._conflict(others[0])
        self._layout_checked = trio.current_time()

    def _conflict(self, name: str) -> LayoutConflict:
        why = f"the item {name} has another layout: use the same layout in all clients"
        return LayoutConflict(why, path=self.path)

    async def _make_parents(self) -> None:
        """Create the parents after `NoNode`, so that the caller can retry."""
        count_conflict(self.path)
        for path in (self._layout.entries, self._layout.taken):
            if path is not None:
                await self._zk.ensure_path(path, acl=self._acl)

    @idempotent()
    async def size(self) -> int:
        """The number of items, including those that are taken or delayed."""
        await self._check_layout()
        # Curator's entries may share their parent with other znodes, such as the lock path.
        is_dedicated = isinstance(self._layout, KazooQueueLayout)
        parent = await self._zk.exists(self._layout.delayed)  # first, so that no move hides an item
        delayed = parent.num_children if parent else 0
        return delayed + await self._count_entries(SIZE_SAMPLE if is_dedicated else INT32_MAX)

    async def _count_entries(self, sample: int) -> int:
        """Count the entries. All children are listed only if the first `sample` include another znode."""
        try:
            ((names, stat),) = await first_children(self._zk, [(self._layout.entries, sample)])
        except NoNode:
            return 0
        others = len(names) - len(unclaimed_entries(names, ()))
        if others and len(names) < stat.num_children:
            return await self._count_entries(INT32_MAX)
        return stat.num_children - others

    # -- listing and removing -----------------------------------------------------------------------

    @idempotent()
    async def pending(self, limit: int = 100) -> list[PendingItem]:
        """Return the first `limit` items without taking them: by priority and arrival, and then the delayed
        items by due time. The result is not an atomic snapshot. In Curator's layout, held items are
        recognized only with `lock_path`. Raises ValueError unless `limit` is an integer of at least 0."""
        self._check_limit(limit)
        await self._check_layout()
        return await list_pending(self._zk, self._layout, self._front.is_in_backoff, limit)

    @idempotent()
    async def held(self, limit: int = 100) -> list[PendingItem]:
        """Return the first `limit` items that consumers hold, wherever they are in the queue. Raises
        ValueError as `pending` does, and in Curator's layout without `lock_path`."""
        self._check_limit(limit)
        await self._check_layout()
        return await list_held(self._zk, self._layout, limit)

    def _check_limit(self, limit: int) -> None:
        if not isinstance(limit, int) or limit < 0:
            raise ValueError(f"limit must be an integer of at least 0, got {limit!r} (queue {self.path})")

    @idempotent()
    async def status(self) -> QueueStatus:
        """Count the waiting, held and delayed items and the dead letters. This lists the names of all items,
        but reads no data and creates nothing. The result is not an atomic snapshot."""
        await self._check_layout()
        return await read_status(self._zk, self._layout)

    async def force_release(self, name: str, *, session_id: int | None = None) -> bool:
        """Take a held item away from its consumer, which loses it; returns whether the item was held.

        The attempt counts as a try. With `session_id`, the item is released only if that session holds it. A
        hung thread may still continue its work, but cannot consume the item. Raises ValueError for an invalid
        name, and in Curator's layout without `lock_path`.
        """
        await idempotent()(self._check_layout)()
        return await release_item(self._zk, self._layout, name, session_id)

    async def remove(self, name: str) -> bool:
        """Remove the item with this name from `put` or `pending`; returns whether this call removed it.

        Returns False if a consumer holds the item, if it is gone, or if its delay has ended and it has a new
        name. Raises `OutcomeUnknown` if a reply was lost and the item is gone, because a consumer may have
        taken it. Raises ValueError for an invalid name, and in Curator's layout without `lock_path`.
        """
        await idempotent()(self._check_layout)()
        return await remove_item(self._zk, self._layout, self._acl, name)

    # -- dead letters -------------------------------------------------------------------------------

    async def aside(self, limit: int | None = None) -> dict[str, Node]:
        """Return the dead letters, the items that were set aside, by name. In Curator's layout, their data is
        framed as in `Item.raw`.

        They stay until they are put back or deleted. Each name starts with the item's name. The znodes are in
        ``PATH/aside`` or, for a Curator queue, in ``LOCK_PATH-aside``. With a `limit`, only the first ones
        are read.
        """
        if limit is not None:
            self._check_limit(limit)
        return await self._dead_letters.items(INT32_MAX if limit is None else limit)

    async def put_back(self, name: str) -> None:
        """Move an item that was set aside back into the queue, as a new item behind those of its priority.

        Raises `NoNode` if there is none with this name, and ValueError if it cannot be such a name.
        """
        await self._dead_letters.put_back(name)

    async def put_back_all(self) -> int:
        """Like `put_back`, for each item that is set aside now. Returns their number."""
        return await self._dead_letters.put_back_all()

    async def remove_aside(self, name: str) -> bool:
        """Delete an item that was set aside; returns whether it existed. Raises ValueError if this cannot be
        the name of such an item."""
        return await self._dead_letters.remove(name)

    # -- taking -------------------------------------------------------------------------------------

    @async_callbacks("fn")
    async def run(
        self,
        fn: Callable[[Item], Awaitable[object]],
        *,
        concurrency: int = 1,
        grace: Duration | None = math.inf,
        hold_at_most: Duration = math.inf,
    ) -> None:
        """Call ``fn(item)`` for each item, in up to `concurrency` tasks, until `stop` is called.

        A return consumes the item, unless `fn` has consumed it or set it aside. An `Exception` counts as a
        try, and is logged. `sys.exit` in `fn` is a return if its status is 0, and a failure otherwise. This
        method continues after a failure, after a lost item and through outages. It raises if it cannot take
        or consume items at all, for example `LayoutConflict`, `NoAuth` or `ClientClosed`.

        `grace` is the number of seconds in which `fn` may finish its item after `stop`, by default without a
        limit. Cancelling this call cancels `fn` at once. `hold_at_most` applies to each item, as in `take`.

        Inside the function of `Election.run` or `Partitioner.run`, a request to stop that function also stops
        this call, which then has to end within the function's grace period.
        """
        check_hold_limit(seconds_of(hold_at_most))
        seconds = checked_grace(grace)
        take = partial(self.take, hold_at_most=hold_at_most)
        workers = Workers(self.path, take, fn, concurrency, math.inf if seconds is None else seconds)
        if self._is_stopped:
            await trio.lowlevel.checkpoint()
            return
        self._runs.add(workers)
        try:
            await workers.run()
        finally:
            self._runs.remove(workers)

    def stop(self) -> None:
        """Make `run` take no further item, and return when each current item is consumed, released or lost.

        This method does not wait. It is permanent: a later `run` returns at once. `take` is not affected.
        """
        self._is_stopped = True
        for workers in self._runs:
            workers.stop("the queue was stopped")

    @acquire_method
    @asynccontextmanager
    async def take(
        self, *, wait: bool = True, timeout: Duration | None = math.inf, hold_at_most: Duration = math.inf
    ) -> AsyncIterator[Item]:
        """Hold the next item for the block, which consumes it by ending normally or exiting with status 0.

        `timeout` (in seconds; 0 for one attempt; None or -1 for no limit) bounds the wait for an item, not
        the block, and raises `trio.TooSlowError`. Only with `wait` False does this ignore the backoff of a
        failed item if there is no other, but never the `delay` of `put`. It then raises `trio.WouldBlock` if
        there is no item, and `ConnectionLost` if no server answers within the session's timeout. When the
        item can no longer be guaranteed, the block is cancelled and raises `ItemLost`: another consumer then
        gets the item, unless our request to consume it was applied.

        `hold_at_most` protects against a consumer that hangs while its session stays alive: after that many
        seconds without `Item.renew`, the item is lost, and soon passes to another consumer.

        A function of `Election.run` or `Partitioner.run` gets no item once it is asked to stop. A call with a
        `timeout` or without `wait` then raises the usual error at once, up to ten times for each queue. Other
        calls end the function.
        """
        hold_seconds = seconds_of(hold_at_most)
        check_hold_limit(hold_seconds)
        limit = WaitLimit.start(timeout, wait=wait)
        if not wait:  # also with a timeout of 0
            limit = replace(limit, busy_error=trio.WouldBlock)
        extra_seconds = CLAIM_SECONDS if self._is_connected else 0.0

        async def claim_next() -> ItemClaim:
            async with limit.enforce(self._zk, self.path, "had no item", extra_seconds=extra_seconds):
                return await self._claim_next(limit.deadline, wait=limit.wait, may_ignore_backoff=not wait)

        claim = await admit_work(claim_next, limit, self.path)
        item: Item | None = None
        owner = current_owner()

        async def release() -> None:
            if item is None or (isinstance(owner, Caller) and not owner.has_entered):  # the block never began
                await self._refund(claim.name, claim.version, claim.lock.path, claim.lock.attempt_id)
                return
            if item.consumed:
                self._front.note_consumed(claim)
            else:
                self._front.note_failure(claim)
            if item._has_lock:
                await release_znode(self._zk, claim.lock)

        async with hold_grant(
            self._zk,
            claim.lock,
            error=ItemLost,
            what=f"item {claim.name} of {self.path}",
            policy=self._policy,
            at_most=hold_seconds,
            backing_znodes=[claim.lock],
            release=release,
            limit=limit.with_margin(extra_seconds),
        ) as grant:
            await trio.lowlevel.checkpoint_if_cancelled()  # until `item` is set, the claim is refunded
            item = Item(self._zk, self._layout, claim, grant, self._dead_letters)
            delayed_exit = DelayedExit()
            with working_on_item():
                try:
                    with delayed_exit:
                        yield item
                except Exception:
                    await self._dead_letter_if_exhausted(item)
                    raise
                if not item.consumed:
                    await item.consume().commit()
            delayed_exit.reraise()

    @property
    def _is_connected(self) -> bool:
        return self._zk.session.state.value is SessionState.CONNECTED

    async def _dead_letter_if_exhausted(self, item: Item) -> None:
        """Dead-letter the item if this was its last try. If that fails, the next consumer tries again."""
        if item.consumed or item.lost or self._tries is None or item.tries < self._tries:
            return
        if self._is_connected:
            with trio.move_on_after(RELEASE_SECONDS, shield=True):
                try:
                    await item.set_aside()
                except CoordError as error:
                    self._front.note_refused_move(item.name)
                    logger.warning("could not dead-letter item %s of %s: %s", item.name, self.path, error)

    async def _claim_next(
        self, deadline: float, *, wait: bool, may_ignore_backoff: bool = False
    ) -> ItemClaim:
        """Wait for an item and claim it. The wait continues across reconnects and new sessions."""
        taken, idle_path = self._layout.taken, self._layout.idle_queues
        if taken is None or idle_path is None:
            raise ValueError(f"lock_path is required to take items from the queue {self.path}")
        long_wait = LongWait(f"an item in the queue {self.path}", expected=True)
        with closing(_IdleConsumer(self._zk, idle_path, self._acl)) as consumer:
            while True:
                with Retry():
                    await self._check_layout()
                    ready, ignore_delay = list[str](), False
                    if consumer.unbeaten:  # otherwise a faster consumer has probably emptied the queue
                        ready = _names_of(await self._find_next(taken))
                    if not ready and wait:
                        ready = await self._wait_for_items(taken, consumer, long_wait, deadline)
                    elif not ready:
                        ready, ignore_delay = await self._available_now(taken, may_ignore_backoff)
                    if len(ready) > 1:
                        consumer.close()  # there is more work, so let the next idle consumer watch
                    with self._front.choose(ready) as name:
                        claim = await self._read_and_claim(name, taken, deadline, ignore_delay=ignore_delay)
                        if claim is not None:
                            self._front.note_claim(name)
                            return claim

    async def _read_and_claim(
        self, name: str, taken: str, deadline: float, *, ignore_delay: bool
    ) -> ItemClaim | None:
        """Returns None if the item has to be skipped, or if another consumer was faster."""
        if name.partition("-")[0] != self._layout.prefix(None).partition("-")[0]:
            raise self._conflict(name)  # such as an item of kazoo's Queue, which has no locks
        node = await read_or_watch(self._zk, self._zk.get, child_path(self._layout.entries, name), None)
        if node is None:
            self._front.note_gone(name)
            count_conflict(child_path(self._layout.entries, name))
        elif await self._should_skip(name, *node, ignore_delay=ignore_delay):
            return None
        claim = None if node is None else await self._claim(name, taken, *node, deadline)
        self._front.note_race(won=claim is not None)
        return claim

    async def _should_skip(self, name: str, raw: bytes, stat: Stat, *, ignore_delay: bool) -> bool:
        """Whether to skip this item because it is not its turn, or it has no tries left and is set aside."""
        is_its_turn = self._front.note_entry(name, stat)
        tries = tries_of(stat) + self._front.uncounted_tries(name)
        if self._front.must_move(name):
            if await self._dead_letters.add(name, raw, stat, tries):
                return True
            self._front.note_refused_move(name)
            is_its_turn = False
        return not (is_its_turn or ignore_delay)

    async def _wait_for_items(
        self, taken: str, consumer: _IdleConsumer, long_wait: LongWait, deadline: float
    ) -> list[str]:
        """Wait until there are items to take; returns their names. Raises `trio.TooSlowError`."""
        while True:
            with self._zk.watch() as watch:
                should_watch = consumer.should_watch
                found = await self._find_next(taken, watch if should_watch else None)
                if isinstance(found, Take):
                    return found.names
                if should_watch:
                    due = min(found.due, await self._delayed.move_due(force=True))  # after the watch is set
                    if due == -math.inf:  # items were moved
                        continue
                    with trio.fail_at(deadline), trio.move_on_at(due):
                        await long_wait.wait(partial(self._until_changed, watch))
                    consumer.note_change()
                    continue
            with trio.fail_at(deadline):
                await consumer.wait()

    async def _until_changed(self, watch: Watch) -> None:
        with trio.move_on_after(LAYOUT_SECONDS) as idle:
            await watch.wait()
        if idle.cancelled_caught:
            await self._check_layout(watch)
            await watch.wait()

    async def _available_now(self, taken: str, may_ignore_backoff: bool) -> tuple[list[str], bool]:
        """The items that can be taken now, and whether they are delayed ones. Raises `trio.WouldBlock` if
        there is none."""
        await self._zk.sync(self._layout.entries)
        while True:
            more_are_due = await self._delayed.move_due(force=True) <= trio.current_time()
            found = await self._find_next(taken)
            if isinstance(found, Take):
                return found.names, False
            if found.name is not None and may_ignore_backoff:
                return [found.name], True
            if not more_are_due:
                raise trio.WouldBlock(f"{self.path} has no item")

    async def _find_next(self, taken: str, watch: Watch | None = None) -> Take | Wait:
        """Find the first unclaimed entries. `watch` fires when there may be others."""
        while True:
            await self._delayed.move_due()
            try:
                return await self._front.read(taken, watch)
            except NoNode:
                await self._make_parents()

    async def _claim(
        self, name: str, taken: str, raw: bytes, stat: Stat, deadline: float
    ) -> ItemClaim | None:
        """Claim the entry that was read. Returns None if another consumer was faster."""
        attempt_id, path = uuid4().hex.encode(), child_path(taken, name)
        try:
            try:
                return await self._create_lock(name, Node(raw, stat), path, attempt_id, counted=True)
            except (NoAuth, RequestTooLarge):
                return await self._create_lock(name, Node(raw, stat), path, attempt_id, counted=False)
        except BaseException:
            await self._refund(name, stat.version, path, attempt_id, deadline + CLAIM_SECONDS)
            raise

    async def _create_lock(
        self, name: str, node: Node, path: str, attempt_id: bytes, *, counted: bool
    ) -> ItemClaim | None:
        """Create the entry's lock znode at `path`. If `counted`, the same transaction counts the try."""
        entry, version = child_path(self._layout.entries, name), node.stat.version
        transaction = self._zk.transaction()
        tries = tries_of(node.stat) + 1
        lock = None
        if counted:
            transaction.set(entry, node.data, version=version)
        else:
            transaction.check(entry, version)
        # Create the lock empty and then fill it, because only the reply to a set has the Stat with the token.
        transaction.create(path, b"", acl=self._acl, ephemeral=True)
        transaction.set(path, attempt_id, version=0)
        with Retry(NodeExists, NoNode, BadVersion, new_session=False) as attempt:
            written, _, stat = await transaction.commit()
            assert isinstance(stat, Stat)
            lock = OwnZnode(path, stat.czxid, stat.ephemeral_owner, attempt_id)
            if isinstance(written, Stat):  # it includes a refund that came after our read
                tries = tries_of(written)
        if attempt.maybe_applied:
            lock = await self._find_lock(path, attempt_id)
        if lock is None:
            return None
        tries += self._front.uncounted_tries(name)
        return ItemClaim(name, node.data, lock, tries, version, identity_of(node.stat), counted)

    async def _find_lock(self, path: str, attempt_id: bytes | None) -> OwnZnode | None:
        """Return our lock znode at `path`, if a transaction without a reply has created it."""
        with suppress(NoNode):
            data, stat = await self._zk.get(path, linearizable=True)
            if data == attempt_id and stat.ephemeral_owner == self._zk.session.id:
                return OwnZnode(path, stat.czxid, stat.ephemeral_owner, attempt_id)
        return None  # it is missing, or belongs to another consumer or an earlier session

    async def _refund(
        self, name: str, version: int, path: str, attempt_id: bytes | None, wait_until: float = math.inf
    ) -> None:
        """Undo the claim of an entry at `version`, if it was applied, because its block will not begin. The
        client's janitor (its background cleanup task) does this, so an outage only delays the refund. This
        method waits for the janitor briefly, and not beyond the time `wait_until`."""

        async def undo() -> None:
            if await self._find_lock(path, attempt_id):
                entry = child_path(self._layout.entries, name)
                try:
                    async with self._zk.transaction() as transaction:
                        transaction.delete(path, version=LOCK_VERSION)
                        transaction.check(entry, version + 1)  # fails if the claim was not counted
                        transaction.create(child_path(entry, "refund"))  # see `tries_of`
                        transaction.delete(child_path(entry, "refund"))
                except RequestFailed:
                    self._zk.janitor.delete(path, mark=attempt_id)

        self._zk.janitor.defer(path, undo)
        if self._zk.session.is_responsive():  # the program may close its client next
            with trio.move_on_at(min(wait_until, trio.current_time() + RELEASE_SECONDS), shield=True):
                await self._zk.janitor.flush()


def _names_of(found: Take | Wait) -> list[str]:
    return found.names if isinstance(found, Take) else []


IDLE_QUEUES: Final = 2


class _IdleConsumer:
    """Decides whether one idle consumer watches for work, so that a new item wakes a few consumers, not all.

    A new consumer watches. If it is woken but others take the item, it joins a wait queue, ``PATH-0`` or
    ``PATH-1``, in which only the first consumer watches. That consumer leaves when it gets an item or sees
    several.

    The session id selects the wait queue. If a process hangs or crashes, the head of the other queue
    therefore still sees new work. The wait queues only decide who watches: any consumer, including kazoo's
    and Curator's, can take any item. If a wait queue cannot be created, every consumer watches.
    """

    def __init__(self, zk: Client, path: str, acl: Sequence[ACL] | None) -> None:
        self._zk = zk
        self._path = path
        self._acl = acl
        self._znode: OwnZnode | None = None
        self.unbeaten = True
        """Whether this consumer has not lost a race for an item yet."""
        self._refused = False  # whether an ACL denies access to the wait queue

    @property
    def should_watch(self) -> bool:
        return self.unbeaten or (self._znode is not None and self._znode.session_id == self._zk.session.id)

    def note_change(self) -> None:
        """Record a wakeup. If the consumer then gets no item, it has lost a race and joins a wait queue."""
        self.unbeaten = self._refused

    async def wait(self) -> None:
        """Wait until this consumer is the head of its wait queue."""
        queue = WaitQueue(self._zk, f"{self._path}-{self._zk.session.id % IDLE_QUEUES}", KAZOO, acl=self._acl)
        try:
            self._znode = await queue.reach_front(b"")
        except NoAuth:
            self._refused = self.unbeaten = True

    def close(self) -> None:
        """Leave the wait queue, so that the next consumer watches. Does not wait."""
        znode, self._znode = self._znode, None
        if znode is not None:
            if znode.deletion_watch is not None:
                znode.deletion_watch.close()
            self._zk.janitor.delete(znode.path)
