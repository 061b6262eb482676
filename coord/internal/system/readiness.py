"""The interface of a *poller*, which each system implements in its own way (see `pollers`)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, Protocol

READ: Final = 1
WRITE: Final = 4
"""`READ` and `WRITE` have the values of EPOLLIN and EPOLLOUT."""


class Poller(Protocol):
    """Reports which sockets are ready. A socket with an error counts as ready."""

    @property
    def wait(self) -> Callable[[], Awaitable[None]]:
        """A function that waits in trio until any socket is ready."""

    def watch(self, fileno: int, interest: int, before: int) -> None:
        """Change the socket's interest from `before` to `interest`: `READ`, `WRITE`, both, or 0 for none."""

    def ready(self, seconds: float) -> Sequence[tuple[int, int]]:
        """Wait at most `seconds`, and return (descriptor, events) for each ready socket."""

    def close(self) -> None: ...
