"""Lets a recipe record finished work although the server refuses that for lack of memory.

If the recipe raised the error, it would release its lock, and the next holder would repeat the work. It
therefore keeps the lock and waits, as it does during an outage.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

import trio

from coord import QuotaExceeded
from coord.client.protocol.limit_errors import is_lack_of_memory
from coord.internal.guest.safe_logger import SafeLogger

logger = SafeLogger("recipes")

T = TypeVar("T")

RETRY_SECONDS: Final = 1.0


async def retry_while_full(record: Callable[[], Awaitable[T]], what: str) -> T:
    """Call `record` until the server has the memory for it. `what` names the work in the log."""
    has_logged = False
    while True:
        try:
            return await record()
        except QuotaExceeded as refusal:
            if not is_lack_of_memory(refusal):
                raise
            if not has_logged:
                has_logged = True
                logger.urgent("cannot record %s, still trying: %s", what, refusal.detail)
        await trio.sleep(RETRY_SECONDS)
