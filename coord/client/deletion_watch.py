"""Calls a function when a znode is deleted, without needing a task.

Recipes use this for the znode that represents a held lock or a position in a wait queue.

- One exists request sets the watch, unless the server has set it already (`create_and_list`). If only the
  znode's data changes, the watch is set again.
- While the server refuses the watch, the znode is polled, and each poll requests the watch again.
- The end of the session is not reported. Code that depends on the session notices that through
  `LiveSession.guard`, or through a request that fails.
- After `close`, the callback is not called. Call `close` before deleting the znode on purpose.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import trio

from coord.client.operations import Operations
from coord.client.protocol.calls import Call, reply_of
from coord.client.protocol.watch_table import WatchEvent, WatchKind
from coord.errors import CoordError, NoNode, QuotaExceeded
from coord.internal.guest.safe_logger import SafeLogger
from coord.wire.fast_client import pack_path_watch, read_stat
from coord.wire.records import REPLY_HEADER_BYTES, EventType, Op, Stat

logger = SafeLogger("coord.client")

POLL_SECONDS: Final = 1.0


class DeletionWatch:
    """Watches the znode at `path`. If `czxid` is given, a znode with another czxid counts as a deletion."""

    def __init__(self, client: Operations, path: str, czxid: int = 0, *, is_set: bool = False) -> None:
        """With `is_set`, the server already has a watch for this znode, whose event has not arrived yet. No
        request is sent then, so `initial_stat` must not be used."""
        self.path: Final = path
        self.deleted = False
        self._czxid = czxid
        self._connector = client._connector
        self._server_path = client._chroot.to_server_path(path)
        self._callback: Callable[[], object] | None = None
        self._closed = False
        self._has_warned = False
        self._stat: Stat | None = None
        self._first_reply = trio.Event()
        self._token = trio.lowlevel.current_trio_token()
        self._call: Call | None = None
        if is_set:
            self._connector.watches.add(WatchKind.DATA, self._server_path, self)
        else:
            self._send_exists()

    def __repr__(self) -> str:
        return f"<DeletionWatch {self.path}{' deleted' if self.deleted else ''}>"

    def set_callback(self, callback: Callable[[], object] | None) -> None:
        """Replace the callback, or remove it with None. It is called at once if the znode is gone already."""
        self._callback = callback
        if self.deleted and callback is not None:
            callback()

    def close(self) -> None:
        """Stop watching. The server removes its watch when the znode is deleted."""
        self._closed = True
        self._callback = None
        if self._call is not None and not self._call.xid:  # not sent; otherwise `_on_reply` drops the watch
            self._connector.abandon(self._call)
        self._connector.watches.drop(self)

    async def initial_stat(self) -> Stat | None:
        """Wait for the first reply. Return the znode's Stat, or None if the znode or session was gone."""
        await self._first_reply.wait()
        return self._stat

    def _send_exists(self, *, with_watch: bool = True) -> None:
        self._call = Call(
            Op.EXISTS,
            pack_path_watch(self._server_path, with_watch),
            path=self.path,
            operation="exists",
            repeatable=True,
            watch=(WatchKind.DATA, self._server_path, self) if with_watch else None,
        )
        self._call.waiter = self._on_reply
        if self._connector.closed:
            self._first_reply.set()
        else:
            # Nobody waits for the reply, so the request is batched, and dropped if `close` comes first.
            self._connector.submit(self._call, more_follow=True)
            self._connector.send_soon()

    def _on_reply(self) -> None:
        assert self._call is not None
        try:
            stat = read_stat(reply_of(self._call), REPLY_HEADER_BYTES)
        except NoNode:
            # The server now watches for the znode's creation. Queue the removal before `close` can drop it.
            self._connector.watches.unregister(self)
            self._connector.remove_watcher_soon(self)
            self._mark_deleted()
        except QuotaExceeded as refusal:
            if not self._closed:
                self._read_without_watch(refusal)
                return
        except CoordError:
            pass  # the session has ended, or the client is closed
        else:
            self._czxid = self._czxid or stat.czxid
            if stat.czxid == self._czxid:
                self._stat = stat
            else:
                self._mark_deleted()
            if self._closed:
                self._connector.watches.drop(self)
            elif self._call.watch is None and not self.deleted:
                trio.lowlevel.spawn_system_task(self._watch_after_pause)
        self._first_reply.set()

    def _read_without_watch(self, refusal: QuotaExceeded) -> None:
        if not self._has_warned:
            self._has_warned = True
            logger.warning("cannot watch %s, so it is polled instead: %s", self.path, refusal.detail)
        self._send_exists(with_watch=False)

    async def _watch_after_pause(self) -> None:
        await trio.sleep(POLL_SECONDS)
        if not self._closed:
            self._send_exists()

    def _mark_deleted(self) -> None:
        if not (self.deleted or self._closed or self._connector.closed):
            self.deleted = True
            self.set_callback(self._callback)

    # -- as a WatchReceiver ---------------------------------------------------------------------------------

    def fired(self, event: WatchEvent, _siblings: bytes, /) -> None:
        if event.type is EventType.DELETED:
            self._mark_deleted()
        elif not self._closed:
            self._token.run_sync_soon(self._send_exists)  # later: the session is still processing the event

    def session_ended(self) -> None:
        """Do nothing, because only deletions are reported."""

    def resynced(self) -> None:
        """Do nothing, because this is not a persistent watch."""
