"""The limit of `with_semaphore`, which constructs a new `Semaphore` for each call. Sans-I/O."""

from __future__ import annotations

import math


class DeclaredLimit(int):
    """A `limit` argument through which several `Semaphore` objects share their first use.

    A different stored limit is an error if it is older than that use, and a change by `set_limit` otherwise.
    One zxid decides this for any number of paths.
    """

    _first_use: float = math.inf

    def record_match(self, zxid: int) -> None:
        """Record that this limit was equal to a stored one at `zxid`."""
        self._first_use = min(self._first_use, zxid)

    def is_superseded_at(self, mzxid: int) -> bool:
        """Whether a limit that was stored at `mzxid` applies in place of this one."""
        return mzxid > self._first_use
