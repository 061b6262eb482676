"""Handles a `NoAuth` that `watch_config` or `Cache` gets in the background, after its block was entered.

In async code, the error ends the block. A thread cannot be interrupted and would continue with an outdated
value, so there the error is logged once and the read is retried. The block raises the error at its end if the
znode is still unreadable.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import Final

import trio

from coord import Client, CoordError, NoAuth, NoNode
from coord.internal.backoff import Backoff
from coord.recipes.base.reentrancy import Caller, current_owner

LAST_READ_SECONDS: Final = 1.0
"""How long the end of a block waits to learn whether a refusal still applies."""


class ReadRefusal:
    """Whether the server refuses to let one block read `path`. Create it in the task that enters the
    block."""

    def __init__(self, zk: Client, path: str, logger: logging.Logger) -> None:
        self._zk = zk
        self._path = path
        self._logger = logger
        owner = current_owner()
        self._is_in_thread = isinstance(owner, Caller) and owner.is_thread
        self._backoff = Backoff()
        self.error: NoAuth | None = None

    def report(self, error: NoAuth) -> None:
        """Record the refusal, and log it unless it continues an earlier one."""
        if self.error is None:
            self._logger.warning(
                "%s cannot be read; keeping the last data and retrying: %r", self._path, error
            )
        self.error = error

    async def pause_or_raise(self, error: NoAuth) -> None:
        """In a thread, report `error` and wait until the next attempt is due. In async code, raise it."""
        if not self._is_in_thread:
            raise error
        self.report(error)
        await self._backoff.after_conflict()

    def clear(self) -> None:
        """Record that the znode was read."""
        if self.error is not None:
            self._logger.info("%s can be read again", self._path)
            self.error = None
            self._backoff = Backoff()

    async def raise_if_current(self) -> None:
        """At the end of a thread's block, raise the refusal unless a last read shows that it has ended."""
        if self.error is None or not self._is_in_thread:
            return
        error = self.error
        with trio.move_on_after(LAST_READ_SECONDS), suppress(CoordError):
            with suppress(NoNode):
                await self._zk.get(self._path)
            return
        raise error
