"""A rate limit for many processes: a log of recent permits in one znode, changed by compare-and-set.

An entry leaves the log only when a lower bound of its age has reached the period. The wait queue provides
only fairness and avoids the herd effect, so the limit does not depend on sessions.
"""

from __future__ import annotations

import math
import secrets
import time
from functools import partial
from typing import Any, Final, Literal, NamedTuple

import trio

from coord import BadVersion, Client, Stat, get_many
from coord.recipes.base.acquire import check_client, check_permits_not_false
from coord.recipes.base.contender_names import KAZOO
from coord.recipes.base.contender_queue import ContenderQueue
from coord.recipes.base.grant import release_znode
from coord.recipes.base.json_data import encode_json, parse_json
from coord.recipes.base.names import stripped_path
from coord.recipes.base.timeouts import LongWait, WaitLimit
from coord.recipes.errors import LayoutConflict
from coord.retry import Retry
from coord.values import Duration, seconds_of

BUCKETS: Final = 50  # small grants share an entry until it has `limit / BUCKETS` permits
_Attempt = Literal["initial", "no_wait", "queued", "refund"]  # "queued" is made by the first waiter


class _Entry(NamedTuple):
    id: str
    permits: int
    limit: int
    epoch: int
    server_ms: int
    wall_ms: int

    def comparable_with(self, write: Stat) -> _Entry:
        """Return this entry with a timestamp that can be compared with that of a later `write`."""
        epoch = write.mzxid >> 32
        server_ms = min(self.server_ms, write.mtime) if epoch == self.epoch else write.mtime
        return self._replace(epoch=epoch, server_ms=server_ms)


class RateLimiter:
    """Grants at most `limit` permits in any `period` seconds to all clients of `path` together.

    The limit holds unless the leader's clock jumps forward while a client's wall clock is also wrong. With
    `monotonic_only` it holds even then, but a new object may wait for a period although the limiter is idle.
    """

    def __init__(self, zk: Client, path: str, limit: int, period: Duration, *, monotonic_only: bool = False):
        period = seconds_of(period)
        if type(limit) is not int or limit < 1 or not 0 < period < math.inf:
            raise ValueError(f"expected an integer limit and a period above 0, got {limit!r} and {period!r}")
        self._zk, self.path, self._limit, self._period = zk, path, limit, period
        self._settings = {"period": float(period), "monotonic_only": bool(monotonic_only)}
        self._queue = ContenderQueue(zk, f"{stripped_path(path)}/waiters", KAZOO)
        self._state_path = f"{path.rstrip('/')}/state"
        self._mutex = trio.Lock()  # guards the fields below, and avoids conflicts between our own tasks
        self._expiry: dict[str, float] = {}  # by entry id, on trio's clock
        self._estimated: set[str] = set()  # the ids that `_estimate_ages` can skip
        self._clock: trio.abc.Clock | None = None  # the clock of the trio run that these fields belong to

    async def acquire(self, permits: int = 1, *, wait: bool = True, timeout: Duration | None = None) -> bool:
        """Take `permits`, in order of arrival, and return True. There is nothing to release.

        Raises `trio.TooSlowError` after `timeout` seconds (0 for one attempt; None or -1 for no limit),
        `trio.WouldBlock` instead of waiting if `wait` is false, and `LayoutConflict` if the path has another
        `period` or `monotonic_only`.
        """
        check_client(self._zk, "RateLimiter.acquire()")
        check_permits_not_false(permits)
        if type(permits) is not int or not 1 <= permits <= self._limit:
            raise ValueError(f"permits must be an integer from 1 to the limit {self._limit}, got {permits!r}")
        limit = WaitLimit.start(timeout, wait=wait)
        if self._clock is not (clock := trio.lowlevel.current_clock()):  # a `LazyClient` outlives a trio run
            self._clock, self._mutex, self._expiry, self._estimated = clock, trio.Lock(), {}, set()
        sent: set[str] = set()  # the ids of the entries that this call may have written
        try:
            async with limit.enforce(self._zk, self.path, "gave no permit"):
                await self._take(permits, sent, limit.wait)
        except BaseException:
            if sent:
                self._zk.janitor.defer(self._state_path, partial(self._refund, permits, sent))
            raise
        return True

    async def _take(self, permits: int, sent: set[str], wait: bool) -> None:
        while not wait:
            with Retry(BadVersion):
                if await self._update(permits, sent, "no_wait") is None:
                    return
                raise trio.WouldBlock(f"{self.path} has too few free permits")
        with Retry(BadVersion):
            if await self._update(permits, sent, "initial") is None:
                return
        long_wait = LongWait(f"a permit of the rate limiter {self.path}", expected=True)
        own_znode = await self._queue.reach_front(b"%d" % permits, long_wait=long_wait)
        try:
            while True:
                with Retry(BadVersion):
                    if (next_expiry := await self._update(permits, sent, "queued")) is None:
                        return
                    await long_wait.wait(partial(trio.sleep_until, next_expiry))
        finally:
            await release_znode(self._zk, own_znode)

    async def _refund(self, permits: int, sent: set[str]) -> None:
        await self._zk.sync(self._state_path)  # the connected server may not have seen the write yet
        while True:
            with Retry(BadVersion, new_session=False):
                await self._update(permits, sent, "refund")
                return

    async def _update(self, permits: int, sent: set[str], attempt: _Attempt) -> float | None:
        """Refund the entries in `sent`. Then take `permits` and return None, or return the next expiry."""
        async with self._mutex:
            stored, version, waiters = await self._read()
            log = [_Entry(e.id + "r", e.permits - permits, *e[2:]) if e.id in sent else e for e in stored]
            is_our_turn = attempt == "queued" or (attempt != "refund" and not waiters)
            needed = permits if is_our_turn else math.inf  # the number of permits that must be free
            if attempt == "no_wait" and 0 < waiters < self._limit:  # leave enough permits for the waiters
                needed = permits + sum(int(other.data) for other in await self._queue.contenders())
            if self._prune(log) < needed <= self._limit and not self._settings["monotonic_only"]:
                await self._estimate_ages(log)
            if self._prune(log) < needed:
                if log != stored:
                    await self._write(log, version)
                return min((self._expiry[entry.id] for entry in log), default=math.inf)
            new = _Entry(secrets.token_hex(8), permits, self._limit, -1, 0, int(time.time() * 1000))
            if log and log[-1].permits + permits <= math.ceil(self._limit / BUCKETS):
                last = log.pop()
                new = new._replace(permits=last.permits + permits, limit=min(last.limit, new.limit))
            sent.add(new.id)
            await self._write([*log, new], version)
            self._expiry[new.id] = trio.current_time() + self._period
            self._estimated.add(new.id)
            return None

    def _prune(self, log: list[_Entry]) -> int:
        """Remove the expired entries from `log`, and return the number of free permits."""
        now = trio.current_time()
        log[:] = [e for e in log if e.permits and self._expiry.setdefault(e.id, now + self._period) > now]
        return min([self._limit, *(entry.limit for entry in log)]) - sum(entry.permits for entry in log)

    async def _estimate_ages(self, log: list[_Entry]) -> None:
        """Let other clients' entries expire earlier if both the leader's clock and ours show their age."""
        if all(entry.id in self._estimated for entry in log):
            return
        write = await self._zk.set(self._queue.path, b"")  # its `mtime` is the leader's current time
        now_ms = int(time.time() * 1000)
        for index, entry in enumerate(log):
            if entry.id not in self._estimated:
                log[index] = entry = entry.comparable_with(write)._replace(wall_ms=min(entry.wall_ms, now_ms))
                age = (min(write.mtime - entry.server_ms, now_ms - entry.wall_ms) - 1) / 1000  # rounded down
                self._expiry[entry.id] = min(self._expiry[entry.id], trio.current_time() + self._period - age)
                self._estimated.add(entry.id)

    async def _read(self) -> tuple[list[_Entry], int, int]:
        """Return the log, its version and the number of waiters."""
        paths = [self._state_path, self._queue.path]
        while len(nodes := [node for node in await get_many(self._zk, paths) if node]) < len(paths):
            for path in paths:
                await self._zk.ensure_path(path)
        state, waiters = nodes
        try:
            fields: Any = parse_json(state.data) if state.data else {**self._settings, "log": []}
            log = [
                _Entry(str(name), *map(int, rest)).comparable_with(state.stat)
                for name, *rest in fields["log"]
            ]
        except (ValueError, TypeError, KeyError, OverflowError):
            fields = {}
        if not self._settings.items() <= fields.items():
            why = f"expected a rate limiter with {self._settings}, got {state.data[:60]!r}: use another path"
            raise LayoutConflict(why, path=self.path)
        self._expiry = {entry.id: self._expiry[entry.id] for entry in log if entry.id in self._expiry}
        self._estimated.intersection_update(self._expiry)
        return log, state.stat.version, waiters.stat.num_children

    async def _write(self, log: list[_Entry], version: int) -> None:
        async with self._zk.transaction() as transaction:
            transaction.set(self._state_path, encode_json({**self._settings, "log": log}), version=version)
            if version == -1:  # after a wraparound; -1 means "any" in a request, so check the next version
                transaction.check(self._state_path, 0)
