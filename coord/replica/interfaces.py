"""Interfaces between the sans-I/O replica and the I/O layer (`coord.server`) or the simulators in tests."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from typing import Final, Protocol

from coord.wire.log_entry import Batch

UNIX_SOCKET_HOST: Final = "local"
"""The host name of clients that connect through the Unix socket in the data directory."""


class IterationRunner(Protocol):
    """Runs the server's loop. Every input is passed to the replica between these two calls."""

    def begin_iteration(self) -> None:
        """Read the clocks and reset the work budgets."""

    def run_iteration(self) -> None:
        """Do all the work that has become due since the last call. Never awaits."""


class StoredBatch:
    """A batch of the log without its requests, which `load` reads from the disk again."""

    __slots__ = ("_loader", "_position", "first_zxid", "last_zxid", "size", "time_ms")
    feature_level: Final = 0

    def __init__(self, batch: Batch, loader: Callable[[int], Batch], position: int) -> None:
        """`batch` has no feature level, and ``loader(position)`` returns it."""
        self.first_zxid = batch.first_zxid
        self.last_zxid = batch.last_zxid
        self.time_ms = batch.time_ms
        self.size = batch.size
        self._loader = loader
        self._position = position

    def __len__(self) -> int:
        return self.last_zxid - self.first_zxid + 1

    def load(self) -> Batch:
        """Raises the loader's error, which must stop the member."""
        return self._loader(self._position)


LoggedBatch = Batch | StoredBatch


class ConnectionPhase(Enum):
    """The phases of a client's connection."""

    NEW = "no ConnectRequest yet"
    OPENING = "the session is being opened"
    OPEN = "requests are served"
    CLOSING = "to be closed once the outbox is empty"
    CLOSED = "closed"


class Transport(Protocol):
    """Moves the bytes of a client connection. It is never called in the middle of a request or an entry."""

    def flush(self) -> None:
        """Send as much of the outbox as the socket accepts. In phase CLOSING, close after the last byte."""

    def close(self, reason: str) -> None:
        """Close the connection at once, even if there are unsent bytes."""


class KnownStarts(Protocol):
    """The ids of server starts that members exchange in their handshake, to detect a restored disk."""

    @property
    def start(self) -> str:
        """The id of this member's current start."""

    @property
    def met(self) -> str:
        """The starts of other members that this member's disk has recorded."""

    @property
    def recent(self) -> str:
        """The ids of this member's recent starts."""

    def has_lost_starts(self, member: int, recent: str) -> bool:
        """Whether another member's `recent` lacks a start that this disk has recorded for it."""

    def unknown_starts(self, met: str, *, as_outsider: bool = False) -> list[int]:
        """Return this member's starts that another member has recorded, and that this disk has lost.
        `as_outsider` includes those that it recorded while this member was in another deployment."""
