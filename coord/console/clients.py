"""The pool of ZooKeeper clients through which the web console serves its users.

Except for long operations, all requests with the same credentials share one client. The first such request
opens the client, and it is closed after it has been idle for a while. The number of shared clients is
limited.

Synopsis::

    pool = ClientPool(lambda credentials: coord.connect("127.0.0.1:2181", auth=credentials))
    async with background_task(pool.run), pool.use((("digest", "ann:secret"),)) as zk:
        await zk.children("/")
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

import trio

from coord import AuthFailed, Client, CoordError
from coord.console.errors import ApiError
from coord.errors import SessionClosedRequireSaslAuth
from coord.internal.guest.async_values import AsyncValue

Credentials = tuple[tuple[str, str], ...]
"""Pairs of a scheme and a secret, such as ("digest", "ann:secret"). Empty for an anonymous user."""

CLIENTS_MAX: Final = 32
IDLE_SECONDS: Final = 30.0
AUTH_ERRORS: Final = (AuthFailed, SessionClosedRequireSaslAuth)
"""The errors of a session whose credentials the server refuses or finds insufficient."""
LOGIN_REQUIRED_MESSAGE: Final = "the server requires a login"


class _SharedClient:
    def __init__(self) -> None:
        self.users = AsyncValue(0)
        self.ready = trio.Event()
        self.client: Client | None = None
        self.failure: CoordError | None = None


class ClientPool:
    """The open clients, by their credentials."""

    def __init__(self, connect: Callable[[Credentials], Client]) -> None:
        self._connect = connect
        self._open: dict[Credentials, _SharedClient] = {}
        self._nursery: trio.Nursery | None = None
        self._running = trio.Event()

    @property
    def outage(self) -> str:
        """Why a shared client has no connection, such as a missing Kerberos ticket, or "" if all have one."""
        clients = (shared.client for shared in self._open.values() if shared.client is not None)
        return next((client.session.outage for client in clients if client.session.outage), "")

    async def run(self) -> None:
        """Keep the clients connected, until cancelled."""
        async with trio.open_nursery() as self._nursery:
            self._running.set()
            await trio.sleep_forever()

    @asynccontextmanager
    async def use(self, credentials: Credentials) -> AsyncIterator[Client]:
        """Yield the shared client for these credentials, after waiting without a timeout for its first
        connection. Raises `AuthFailed`, or `ApiError` if there are too many clients or a login is required.
        """
        await self._running.wait()
        shared = self._open.get(credentials) or self._open_shared(credentials)
        shared.users.value += 1
        try:
            await shared.ready.wait()
            if shared.failure is not None:
                raise shared.failure.with_traceback(None)
            assert shared.client is not None
            yield shared.client
        except AUTH_ERRORS:
            if credentials:
                raise
            raise ApiError(401, "auth_failed", LOGIN_REQUIRED_MESSAGE) from None
        finally:
            shared.users.value -= 1

    @asynccontextmanager
    async def dedicated(self, credentials: Credentials) -> AsyncIterator[Client]:
        """Yield a new client that is not shared, so that a long operation does not delay other users."""
        async with self._connect(credentials) as client:
            yield client

    def _open_shared(self, credentials: Credentials) -> _SharedClient:
        if len(self._open) >= CLIENTS_MAX:
            raise ApiError(503, "too_many", f"the limit of {CLIENTS_MAX} users is reached; try again later")
        assert self._nursery is not None
        shared = self._open[credentials] = _SharedClient()
        self._nursery.start_soon(self._run_client, credentials, shared)
        return shared

    async def _run_client(self, credentials: Credentials, shared: _SharedClient) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._close_when_unused, credentials, shared, nursery.cancel_scope)
            try:
                shared.client = self._connect(credentials)
                async with shared.client:
                    shared.ready.set()
                    await trio.sleep_forever()
            except CoordError as error:
                shared.failure = error
            shared.ready.set()
            self._remove(credentials, shared)
            nursery.cancel_scope.cancel(reason="the client has failed")

    async def _close_when_unused(
        self, credentials: Credentials, shared: _SharedClient, scope: trio.CancelScope
    ) -> None:
        await shared.users.wait_value(0, held_for=IDLE_SECONDS)
        # From now on, a request opens a new client.
        self._remove(credentials, shared)
        scope.cancel(reason="the client is unused")

    def _remove(self, credentials: Credentials, shared: _SharedClient) -> None:
        if self._open.get(credentials) is shared:
            del self._open[credentials]
