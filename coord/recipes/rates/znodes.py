"""Reads, creates and writes a rate limiter's znodes, so that those of a transient log expire in time."""

from __future__ import annotations

import math
import re
import secrets
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from coord import Client, GetChildren, GetData, Node, NodeExists, NoNode, Transaction, Unimplemented
from coord.client.compound_operations import ReadResult, node_or_none
from coord.client.observer import expecting
from coord.limits import TTL_MS_MAX
from coord.recipes.base.implicit_parent import implicit_parent
from coord.recipes.base.json_data import encode_json
from coord.recipes.rates.layout import Entry, Settings

IDLE_SECONDS: Final = 600
"""A transient log expires when it has had no write for a period and this long."""
_KEEPER: Final = re.compile(r"keeper-([0-9]+)-[0-9a-f]+")  # the number is its TTL in seconds, or 0


class LogZnodes:
    """`create` and `add_write` depend on the last `load`."""

    def __init__(self, zk: Client, settings: Settings) -> None:
        self._zk = zk
        self._settings = settings
        self._state = settings.state_path
        self._waiters = settings.waiters_path
        self.reads = GetChildren(self._state), GetData(self._state), GetChildren(self._waiters)
        self.header = {"period": settings.period, "monotonic_only": settings.monotonic_only}
        self._has_ttls = not settings.monotonic_only and settings.period + IDLE_SECONDS < TTL_MS_MAX // 1000
        self._keeper: re.Match[str] | None = None
        self._lacks_state = self._lacks_keeper = self._lacks_waiters = False

    def load(self, results: Sequence[ReadResult]) -> tuple[Node, list[str]] | None:
        """Return the log and the tickets' names, or None if the `results` of `reads` lack a znode."""
        _, state, _ = map(node_or_none, results)  # this raises any other error
        children, _, waiters = results
        self._lacks_state = state is None or not isinstance(children, list)
        self._lacks_keeper = state is not None and state.stat.cversion != 0 and children == []
        self._lacks_waiters = not isinstance(waiters, list)
        names = sorted(children) if isinstance(children, list) else []
        self._keeper = next(filter(None, map(_KEEPER.fullmatch, names)), None)
        if state is None or not isinstance(waiters, list) or self._lacks_state or self._lacks_keeper:
            return None
        return state, waiters

    async def create(self) -> None:
        """Create the missing znodes. Another client may be faster, so read them again afterwards."""
        if self._keeper or self._lacks_keeper or (self._settings.transient and self._ttl_for([])):
            async with implicit_parent(self._zk, self._settings.path) as child:
                if child is not None:
                    await self._create_beside(child)
                    return
        await self._zk.ensure_path(self._state)
        await self._zk.ensure_path(self._waiters)

    async def _create_beside(self, child: str) -> None:
        ttl = self._ttl_for([])
        transaction = self._zk.transaction()
        transaction.check(child)  # this fences the transaction, so a full server uses its reserve
        if self._lacks_state:  # with the period, on which its TTL depends
            transaction.create(self._state, encode_json({**self.header, "log": []}), ttl=ttl or None)
        if self._lacks_state or self._lacks_keeper:
            self._add_keeper(transaction, ttl)
        if self._lacks_waiters:
            transaction.create(self._waiters, ttl=ttl or None)
        try:
            with suppress(NodeExists, NoNode), expecting(self._zk, NodeExists, NoNode, Unimplemented):
                await transaction.commit()
        except Unimplemented:
            if not self.forgo_ttls():
                raise

    def add_write(self, transaction: Transaction, entries: list[Entry], version: int) -> None:
        """Let `transaction` store `entries`. It fails if the log has changed, or has been deleted."""
        transaction.set(self._state, encode_json({**self.header, "log": entries}), version=version)
        if version == -1:  # after a wraparound; -1 means "any", so check the next version
            transaction.check(self._state, 0)
        if self._keeper is None:
            return
        transaction.set(self._waiters, b"")
        keeper = f"{self._state}/{self._keeper[0]}"  # a new log repeats the versions, but not this name
        ttl = self._ttl_for(entries)
        if int(self._keeper[1]) in (0, ttl):
            transaction.set(keeper, b"")
        else:
            transaction.delete(keeper)
            self._add_keeper(transaction, ttl)

    def _add_keeper(self, transaction: Transaction, ttl: int) -> None:
        transaction.create(f"{self._state}/keeper-{ttl}-{secrets.token_hex(8)}", ttl=ttl or None)

    def _ttl_for(self, entries: list[Entry]) -> int:
        """Return the TTL in seconds of znodes that outlast `entries`, or 0 if they must be persistent."""
        if not self._has_ttls or self._zk._connector.is_foreign_server:  # ZooKeeper's TTLs use its wall clock
            return 0
        period = self._settings.period
        lifetimes = (entry.lifetime(period) for entry in entries)
        long_pauses = (seconds for seconds in lifetimes if seconds > period + IDLE_SECONDS / 2)
        return math.ceil(max(long_pauses, default=period)) + IDLE_SECONDS

    def forgo_ttls(self) -> bool:
        """Record that the server has refused a TTL. Returns whether that is new."""
        had_ttls = self._has_ttls
        self._has_ttls = False
        return had_ttls
