"""Downloads a backup from a coord server in chunks. No other server gets this request."""

from __future__ import annotations

from typing import Final

import trio

from coord.client.client import Client
from coord.client.extensions import require_coord_server
from coord.client.protocol.calls import Call
from coord.wire.records import REPLY_HEADER_BYTES, BackupReply, BackupRequest, Op

PAUSE_SECONDS: Final = 0.02
"""How long to wait if the server has no chunk ready."""


class BackupPull:
    """The download of one backup, which has the state at the first call of `receive` or slightly later."""

    def __init__(self, zk: Client) -> None:
        self._zk = zk
        self._offset = -1  # -1 tells the server to start a new backup

    async def receive(self) -> bytes:
        """Return the next chunk, or b"" at the end.

        Raises `NoAuth` if the client may not read everything, `ThrottledOp` if the server is making another
        backup, `OperationTimeout` if the server has aborted this one, and `Unimplemented`. After
        `ConnectionLost`, the download cannot be resumed.
        """
        if self._offset < 0:
            await require_coord_server(self._zk, Op.BACKUP)
        while True:
            call = Call(Op.BACKUP, BackupRequest(self._offset).encode(), operation="backup")
            reply = await self._zk._connector.request(call)
            data = BackupReply.from_bytes(reply, REPLY_HEADER_BYTES).data
            self._offset = max(self._offset, 0) + len(data or b"")
            if data is not None:
                return data
            await trio.sleep(PAUSE_SECONDS)
