"""The persistent watch of a cache, which can ask a coord server what it has missed between two connections.

`protocol/watch_position.py` tracks the gaps. docs/design/resuming_caches.md has the rules.
"""

from __future__ import annotations

from coord.client.protocol.watch_position import WatchPosition
from coord.client.protocol.watch_table import WatchEvent
from coord.client.watching import Events, with_client_path
from coord.internal.guest.safe_logger import SafeLogger
from coord.wire.cache_resumption import FIRST_REQUEST, MissedChanges, Position
from coord.wire.records import EventType

logger = SafeLogger("coord.client")


class ResumableEvents(Events):
    """A recursive watch whose consumer can call `missed_events` after each `Resynced`."""

    def __init__(self, events: Events, *, reports_acl_notices: bool = False) -> None:
        """`events` is a new recursive watch from `Client.add_watch`. Enter this object in its place.

        With `reports_acl_notices`, the watch yields an event of the type NONE when an ACL has changed or has
        withheld an event. The server sends the next such notice only after `renew_acl_notice` or a reconnect.
        """
        super().__init__(events._connector, events._chroot, events._path, recursive=True)
        path = self._chroot.to_server_path(self._path)
        self._position = WatchPosition(path, reports_acl_notices=reports_acl_notices)

    @property
    def is_on_coord_server(self) -> bool:
        """Whether the watch is known to be on a coord server, where no other watch can replace it."""
        return self._connector.is_coord_server

    async def missed_events(self) -> list[WatchEvent] | None:
        """Return an event for each znode that may have changed before the last `Resynced`, in any order and
        without zxids. Return None if that is unknown, so that the caller must read everything again."""
        if not self._position.needs_request:  # an earlier call has covered this `Resynced`, too
            return []
        missed = await self._request_missed()
        if missed.reread_reason:
            logger.info("reading all znodes below %s again, because %s", self._path, missed.reread_reason)
            return None
        groups = {EventType.DELETED: missed.deleted, EventType.DATA_CHANGED: missed.written}
        return [
            with_client_path(self._chroot, WatchEvent(type_, path))
            for type_, paths in groups.items()
            for path in paths
        ]

    async def renew_acl_notice(self) -> None:
        """Ask the server for the next notice of an ACL. The watch's position stays as it is, so the next
        reconnect still causes a reread."""
        if self._position.is_supported:
            await self._send_add_watch(self._position.path, Position(FIRST_REQUEST, 0, 0).encode())

    async def _request_missed(self) -> MissedChanges:
        """There is no checkpoint after the gap has been closed, so a cancellation cannot lose the result."""
        position = self._position
        while True:
            since = position.begin_request()
            reply = b""
            try:
                # On Apache ZooKeeper before 3.9, another addWatch could replace one of the client's watches.
                if position.is_supported or self.is_on_coord_server:
                    reply = await self._send_add_watch(position.path, since.encode())
                missed = position.finish_request(reply)
            except BaseException:
                position.abandon_request()
                raise
            if missed is not None:
                return missed

    async def _set_on_server(self, path: str) -> None:
        self._connector.watches.positions[self] = self._position
        await self._request_missed()

    def _handle_overflow(self) -> None:
        super()._handle_overflow()
        self._position.require_reread("too many events were waiting")
