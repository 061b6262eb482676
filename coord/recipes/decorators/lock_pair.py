"""The two locks of a decorated call whose encoded and plain paths differ."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from functools import partial
from typing import Final

import trio

from coord import Client
from coord.internal.proxy_markers import returns_grant
from coord.internal.values import Duration, checked_seconds
from coord.recipes.base.acquire import acquire_method
from coord.recipes.base.grant import Grant
from coord.recipes.base.hold_limit import HoldLimit
from coord.recipes.base.own_znode import OwnZnode
from coord.recipes.base.queued_recipe import DEFAULT_TIMEOUT, OnLoss, check_options
from coord.recipes.base.release import release_znode
from coord.recipes.errors import LockLost
from coord.recipes.lock import MultiLock

FIRST_WAIT_SECONDS: Final = 2.0
"""How long a call holds its first lock while it waits for the second. Each further round doubles this."""


class LockPair(MultiLock):
    """Two locks with the same client and options, which behave like one `Lock`."""

    @returns_grant
    @acquire_method
    @asynccontextmanager
    async def acquire(
        self,
        *,
        wait: bool = True,
        timeout: Duration | None = DEFAULT_TIMEOUT,
        on_loss: OnLoss = "raise",
        hold_at_most: Duration = math.inf,
    ) -> AsyncIterator[tuple[Grant, ...]]:
        """Hold both locks during the block. One timeout covers both waits, and `hold_at_most` starts when
        both locks are held.

        The call queues again if it loses the first lock before then. It also does so after a long wait for
        the second one, whose holder may be waiting for the first.
        """
        first, second = self._in_order
        hold_at_most = checked_seconds(hold_at_most, "hold_at_most")
        check_options(on_loss=on_loss, hold_at_most=hold_at_most)
        timeout = first._start_wait(wait, timeout).as_timeout()
        wait_seconds = FIRST_WAIT_SECONDS
        has_begun = False
        while not has_begun:
            outer = None
            try:
                with trio.CancelScope() as second_wait:
                    async with first.acquire(timeout=timeout, on_loss=on_loss) as outer:
                        second_wait.relative_deadline = wait_seconds
                        async with (
                            second.acquire(
                                timeout=timeout, on_loss=on_loss, hold_at_most=hold_at_most
                            ) as inner,
                            _release_if_overdue(first._zk, outer, hold_at_most),
                        ):
                            second_wait.deadline = math.inf
                            await trio.lowlevel.checkpoint_if_cancelled()
                            outer.ensure()
                            has_begun = True
                            yield outer, inner
                wait_seconds *= 2
            except LockLost as error:
                if outer is None or not outer.lost:
                    raise
                if has_begun and inner.lost and error.path == outer.path:  # only `inner` knows the hold limit
                    raise inner.loss() from error
                if has_begun:
                    raise


def _release_if_overdue(zk: Client, grant: Grant, seconds: float) -> AbstractAsyncContextManager[None]:
    """Release `grant` if the block hangs, as a `hold_at_most` that starts now would."""
    if seconds == math.inf:
        return nullcontext()
    own_znode = OwnZnode(grant.path, grant._czxid, grant.session_id)
    return HoldLimit(seconds).enforce(zk, partial(release_znode, zk, own_znode))
