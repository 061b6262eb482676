"""The connections to a running ZooKeeper ensemble while coord replicates it for a live migration.

`LeaderConnection` carries the quorum protocol. `VoterMonitor` detects which voters have stopped.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

import trio

from coord.config.membership import Membership
from coord.config.values import Member
from coord.internal.logs import fields
from coord.limits import RECEIVE_BYTES_MAX
from coord.operating.takeover.learner import PacketBuffer, election_handshake
from coord.operating.takeover.replay import Replay, ZooKeeperHistory
from coord.storage.zookeeper.snapshot import Snapshot
from coord.storage.zookeeper.stream import Stream

log = logging.getLogger("coord.server")

SYNC_TIMEOUT_SECONDS: Final = 10.0
"""The idle timeout until the leader has a quorum and has sent all data."""


class LeaderConnection:
    """A connection to the leader's quorum port. It carries packets, and possibly a snapshot between two of
    them. Every method raises `trio.BrokenResourceError` if the connection breaks or times out."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self.packets = PacketBuffer()
        self._stream = stream
        self._sending = trio.Lock()

    async def send(self, data: bytes) -> None:
        async with self._sending:
            await self._stream.send_all(data)

    async def receive(self, seconds: float) -> bool:
        """Wait up to `seconds` for bytes, and add them to `packets`. Return False at EOF."""
        data = await self._receive(RECEIVE_BYTES_MAX, seconds)
        self.packets.feed(data)
        return bool(data)

    async def _receive(self, size: int, seconds: float) -> bytes:
        with trio.move_on_after(seconds):
            return bytes(await self._stream.receive_some(size))
        raise trio.BrokenResourceError(f"no data received for {seconds:g} s")

    async def read_snapshot(self, zxid: int) -> ZooKeeperHistory:
        """Read the snapshot that the last packet has announced for `zxid`. Raises `StorageDamaged`."""
        stream = Stream(Path("the snapshot from ZooKeeper's leader"), self)
        replay = await trio.to_thread.run_sync(lambda: Replay(Snapshot(stream, is_file=False)))
        self.packets.feed(stream.buffered())
        return ZooKeeperHistory(replay, zxid)

    def read(self, size: int) -> bytes:
        """Return the next bytes, as a file would. The snapshot parser calls this from a thread."""
        if rest := self.packets.take_rest():
            return rest
        if data := trio.from_thread.run(self._receive, size, SYNC_TIMEOUT_SECONDS):
            return data
        raise trio.BrokenResourceError("the connection closed in the middle of a snapshot")


RETRY_SECONDS: Final = 0.1
"""The pause between two connection attempts."""

REOPENING_SECONDS: Final = 3.0
"""After a reconfiguration, each member closes and reopens its election port, and retries after a second if
that fails. A refused connection does not count during this time."""

OpenStream = Callable[[str, int], Awaitable[trio.abc.Stream | None]]
"""Connects to a host and port. It returns None if that is refused, and may raise `OSError`."""


class VoterMonitor:
    """Tracks which of ZooKeeper's voters have stopped. Like an observer, it keeps a connection to each
    election port.

    A voter has stopped if its host refuses the connection. A host that does not respond may still be
    running its voter.
    """

    def __init__(self, open_stream: OpenStream, sid: int, changed: Callable[[], None]) -> None:
        """`sid` must be higher than all member ids, or the members would hang up and connect back. `changed`
        is called when a voter has stopped or is running again."""
        self.stopped: set[int] = set()
        self._open_stream = open_stream
        self._handshake = election_handshake(sid)
        self._changed = changed
        self._voters: dict[int, Member] = {}
        self._reached: set[int] = set()  # The voters that were reached at least once.
        self._reopening_until = 0.0
        self._monitor_scope = trio.CancelScope()

    @property
    def has_lost_quorum(self) -> bool:
        """Whether the voters that may still be running are no longer a majority."""
        return bool(self._voters) and 2 * (len(self._voters) - len(self.stopped)) <= len(self._voters)

    @property
    def saw_quorum(self) -> bool:
        """Whether a majority was ever reached. If not, their election ports may be blocked."""
        return 2 * len(self._reached) > len(self._voters)

    def set_membership(self, membership: Membership, *, has_changed: bool) -> None:
        """Monitor the voters of this configuration. `has_changed` is true after a reconfiguration."""
        before, self._voters = (
            self._voters,
            {member_id: membership.members[member_id] for member_id in membership.voters},
        )
        same = {member_id for member_id, member in self._voters.items() if before.get(member_id) == member}
        self.stopped &= same
        self._reached &= same
        if has_changed:
            self.stopped.clear()
            self._reopening_until = trio.current_time() + REOPENING_SECONDS
        self._monitor_scope.cancel()

    async def run(self) -> None:
        while True:
            with trio.CancelScope() as self._monitor_scope:
                async with trio.open_nursery() as nursery:
                    for member_id, member in self._voters.items():
                        nursery.start_soon(self._monitor_voter, member_id, member.host, member.election_port)
                    nursery.start_soon(trio.sleep_forever)

    async def _monitor_voter(self, member_id: int, host: str, port: int) -> None:
        was_reached = True
        while True:
            try:
                stream = await self._open_stream(host, port)
                was_reached = True
                self._set_stopped(
                    member_id, has_stopped=stream is None and trio.current_time() >= self._reopening_until
                )
                if stream is not None:
                    self._reached.add(member_id)
                    if await self._wait_until_closed(stream):
                        continue
            except OSError as error:
                self._set_stopped(member_id, has_stopped=False)
                if was_reached:
                    log.warning(
                        "cannot tell whether a ZooKeeper member is running",
                        extra=fields(member=member_id, address=f"{host}:{port}", reason=error),
                    )
                was_reached = False
            await trio.sleep(RETRY_SECONDS)

    async def _wait_until_closed(self, stream: trio.abc.Stream) -> bool:
        """Wait until the connection is closed. Return whether it lasted long enough to reconnect at once."""
        started = trio.current_time()
        async with stream:
            try:
                await stream.send_all(self._handshake)
                while await stream.receive_some():
                    pass
            except trio.BrokenResourceError:
                pass
        return trio.current_time() - started > RETRY_SECONDS

    def _set_stopped(self, member_id: int, *, has_stopped: bool) -> None:
        if has_stopped != (member_id in self.stopped):
            (self.stopped.add if has_stopped else self.stopped.discard)(member_id)
            self._changed()
