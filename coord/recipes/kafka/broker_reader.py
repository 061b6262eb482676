"""Follows the registered brokers, and reads a registration again only after its event."""

from __future__ import annotations

from coord import Client, Resynced, Watch, WatchEvent
from coord.client.compound_operations import get_many, read_or_watch
from coord.client.watching import wake_watch
from coord.recipes.kafka.records import BROKERS, broker_path, decode_broker
from coord.recipes.kafka.views import Broker, decode_or_none


class BrokerReader:
    """Reads the registered brokers for a `States`, but each registration only if it is new or has changed."""

    def __init__(self, zk: Client, chroot: str) -> None:
        self._zk = zk
        self._chroot = chroot
        self._known: dict[str, Broker] = {}
        """The registrations that are watched and have had no event since they were read, by path."""

    async def read(self, watch: Watch) -> dict[int, Broker]:
        """The registered brokers by id. `watch` fires when one is added, removed or changed."""
        names = await read_or_watch(self._zk, self._zk.children, self._chroot + BROKERS, watch) or []
        await self._take_events(watch)
        ids = sorted(int(name) for name in names if name.isdecimal())
        id_of = {self._chroot + broker_path(broker): broker for broker in ids}
        self._known = {path: self._known[path] for path in id_of if path in self._known}
        unknown = [path for path in id_of if path not in self._known]
        for path, node in zip(unknown, await get_many(self._zk, unknown, watch), strict=True):
            if node is not None:
                info = decode_or_none(decode_broker, id_of[path], node.data)
                self._known[path] = Broker(id_of[path], node.stat.czxid, info)
        return {broker: self._known[path] for path, broker in id_of.items() if path in self._known}

    async def _take_events(self, watch: Watch) -> None:
        """Forget the registrations that have changed during the listing. Their events precede its reply."""
        if not watch.ready:
            return
        while watch.ready:
            self.invalidate(await watch.wait())
        wake_watch(watch)  # One of the events may be newer than the listing.

    def invalidate(self, event: WatchEvent | Resynced) -> None:
        if isinstance(event, Resynced):
            self._known.clear()
        else:
            self._known.pop(event.path, None)
