"""The two locks of a decorated call whose encoded and plain paths differ."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from functools import partial

from coord import Client
from coord.internal.api.proxy_markers import returns_grant
from coord.internal.api.values import Duration, checked_seconds
from coord.recipes.base.acquire import acquire_method
from coord.recipes.base.grant import Grant
from coord.recipes.base.hold_limit import HoldLimit
from coord.recipes.base.own_znode import OwnZnode
from coord.recipes.base.queued_recipe import DEFAULT_TIMEOUT, OnLoss, check_options
from coord.recipes.base.release import release_znode
from coord.recipes.errors import LockLost
from coord.recipes.lock import MultiLock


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
        both locks are held. If the first lock is lost before then, the call queues again."""
        first, second = self._in_order
        hold_at_most = checked_seconds(hold_at_most, "hold_at_most")
        check_options(on_loss=on_loss, hold_at_most=hold_at_most)
        timeout = first._start_wait(wait, timeout).as_timeout()
        has_begun = False
        while not has_begun:
            outer = None
            try:
                async with (
                    first.acquire(timeout=timeout, on_loss=on_loss) as outer,
                    second.acquire(timeout=timeout, on_loss=on_loss, hold_at_most=hold_at_most) as inner,
                    _release_if_overdue(first._zk, outer, hold_at_most),
                ):
                    outer.ensure()  # a lost lock cancels this task only at its next await
                    has_begun = True
                    yield outer, inner
            except LockLost as error:
                if has_begun and inner.lost and outer is not None and error.path == outer.path:
                    raise inner.loss() from error  # only its reason names the hold limit
                if has_begun or outer is None or not outer.lost:
                    raise


def _release_if_overdue(zk: Client, grant: Grant, seconds: float) -> AbstractAsyncContextManager[None]:
    """Release `grant` if the block hangs, as a `hold_at_most` that starts now would."""
    if seconds == math.inf:
        return nullcontext()
    own_znode = OwnZnode(grant.path, grant._czxid, grant.session_id)
    return HoldLimit(seconds).enforce(zk, partial(release_znode, zk, own_znode))
