"""The requests that remove a client's unused watches from the server. Sans-I/O."""

from __future__ import annotations

from typing import Final

from coord.client.protocol.calls import Call
from coord.client.protocol.watch_table import WatchTable
from coord.wire.records import CheckWatchesRequest, Op

REMOVALS_IN_FLIGHT_MAX: Final = 100


class WatchRemovals:
    """Removes unused watches from the server, a few at a time. Thousands of removals at once would delay the
    requests that keep the session alive."""

    def __init__(self, watches: WatchTable) -> None:
        self._watches = watches
        self._in_flight = 0

    def next_call(self) -> Call | None:
        """Return the next request to send, if any. Call `ended` when it is answered or dropped."""
        if self._in_flight >= REMOVALS_IN_FLIGHT_MAX or (unneeded := self._watches.next_unneeded()) is None:
            return None
        self._in_flight += 1
        path, watcher_type = unneeded
        body = CheckWatchesRequest(path, watcher_type).encode()
        call = Call(Op.REMOVE_WATCHES, body, path=path, operation="removeWatches")
        call.abandoned = True  # no caller waits for it
        return call

    def ended(self) -> None:
        self._in_flight -= 1
