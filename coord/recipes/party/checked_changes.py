"""The members of a service for `ServiceProvider`, which stay up to date after an ACL has withheld an event.

If a check finds that the list of members or a member has become unreadable, its last data is kept. A member
that is unreadable when it joins, or in a new session, is skipped until it becomes readable.
"""

from __future__ import annotations

from coord import Client, NoAuth, Resynced, Watch, WatchEvent
from coord.client.compound_operations import read_or_watch
from coord.recipes.base.background_errors import ReadRefusal, log_refusal
from coord.recipes.base.watch_check import WatchCheck, is_from_check
from coord.recipes.party.layout import SERVICES, PartyView
from coord.recipes.party.party import PartyChanges, logger


class CheckedChanges(PartyChanges):
    """A channel of views of the service at `path`. Run `check.run` for as long as it is in use."""

    def __init__(self, zk: Client, path: str) -> None:
        super().__init__(zk, path, SERVICES)
        assert isinstance(self._watch, Watch)
        self._zk = zk
        self._path = path
        self._is_prompted_by_check = False  # whether only a check can have caused the next read
        self._refusal = ReadRefusal(zk, path, logger)
        self.check = WatchCheck(zk, self._watch, path, is_listing=True)

    async def _read_view(self, watch: Watch) -> PartyView:
        if await self._must_list():
            await self._read_names(watch)
        self._cache = {name: self._cache[name] for name in self._names if name in self._cache}
        await self._read_members(watch)
        self.check.keep_children([self._party._below + name for name in self._cache])
        members = frozenset(filter(None, self._cache.values()))
        if self._previous is None and not members:
            await self._party._check_layout(self._names)
        self._is_prompted_by_check = True
        return PartyView(members)

    def _evict(self, event: WatchEvent | Resynced) -> None:
        if is_from_check(event):
            self._listed = None
        else:
            self._is_prompted_by_check = False
            super()._evict(event)

    async def _read_names(self, watch: Watch) -> None:
        try:
            listing = await read_or_watch(self._zk, self._zk.children_with_stat, self._path, watch)
        except NoAuth as error:
            if not self._is_prompted_by_check:
                raise
            self._refusal.report(error)
            self.check.record(self._path, error)
            return
        self._refusal.clear()
        names, self._listed = listing or ([], None)
        self._names = sorted(names)
        self.check.record(self._path, self._listed)

    async def _read_members(self, watch: Watch) -> None:
        """Read the members that are not in the cache, and those that a check has found to be outdated."""
        below = self._party._below
        outdated = self.check.outdated
        names = [name for name in self._names if name not in self._cache or below + name in outdated]
        for name, result in (await self._party._get(names, watch)).items():
            if isinstance(result, NoAuth) and self._cache.get(name):
                log_refusal(logger, below + name, result)
            elif isinstance(result, tuple | NoAuth):
                self._cache[name] = self._party._member_of(SERVICES, name, result)
            else:
                self._cache.pop(name, None)
                continue
            self.check.record(below + name, result if isinstance(result, NoAuth) else result[1])
