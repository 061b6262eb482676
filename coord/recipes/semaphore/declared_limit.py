"""The limit of `with_semaphore`, which constructs a new `Semaphore` for each call. Sans-I/O."""

from __future__ import annotations

from typing import NamedTuple


class LimitVersion(NamedTuple):
    """The limit at `path` as of `zxid`, after the client has noticed `data_losses` losses of data."""

    path: str
    zxid: int
    data_losses: int


class DeclaredLimit(int):
    """A `limit` argument through which several `Semaphore` objects share their first use.

    A different stored limit is an error if it is older than that use, and a change by `set_limit` otherwise.
    One zxid decides this for any number of paths, until the servers lose their data and issue the same zxids
    again. From then on, every stored limit is newer than the first use.
    """

    _first_use: LimitVersion | None = None

    def record_match(self, match: LimitVersion) -> None:
        """Record that this limit was equal to a stored one."""
        first = self._first_use or match
        self._first_use = first._replace(zxid=min(first.zxid, match.zxid))

    def is_superseded_by(self, stored: LimitVersion) -> bool:
        """Whether a different stored limit applies in place of this one."""
        first = self._first_use
        if first is None:
            return False
        if stored.path == first.path:  # it has changed, even if the client has not noticed a loss of data
            return True
        return stored.data_losses != first.data_losses or stored.zxid > first.zxid
