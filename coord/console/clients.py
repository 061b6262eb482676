"""The web console's logins, and the pool of ZooKeeper clients through which it serves its users.

Except for long operations, all requests with the same credentials share one client. The first such request
opens the client, and it is closed after it has been idle for a while. The number of shared clients is
limited.

Synopsis::

    pool = ClientPool(lambda credentials: coord.connect("127.0.0.1:2181", auth=credentials))
    async with background_task(pool.run), pool.use((("digest", "ann:secret"),)) as zk:
        await zk.children("/")
"""

from __future__ import annotations

import secrets
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final, NamedTuple

import trio

from coord import Client, CoordError
from coord.console.errors import ApiError
from coord.internal.async_values import AsyncValue

Credentials = tuple[tuple[str, str], ...]
"""Pairs of a scheme and a secret, such as ("digest", "ann:secret"). Empty for an anonymous user."""

CLIENTS_MAX: Final = 32
IDLE_SECONDS: Final = 30.0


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
        connection. Raises `AuthFailed`, or `ApiError` if there are too many clients."""
        await self._running.wait()
        shared = self._open.get(credentials) or self._open_shared(credentials)
        shared.users.value += 1
        try:
            await shared.ready.wait()
            if shared.failure is not None:
                raise shared.failure.with_traceback(None)
            assert shared.client is not None
            yield shared.client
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


LOGINS_MAX: Final = 1000
LOGIN_IDLE_SECONDS: Final = 12 * 3600.0
"""A login expires if it is not used for this long."""


class Login(NamedTuple):
    user: str
    credentials: Credentials


class Logins:
    """Maps the random tokens in browser cookies to credentials, and evicts the least recently used login.

    Logins are kept only in memory. A restart therefore logs everybody out, and no password is written to
    disk.
    """

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._by_token: OrderedDict[str, tuple[Login, float]] = OrderedDict()

    def begin(self, login: Login) -> str:
        """Store a login and return its token."""
        token = secrets.token_urlsafe(32)
        self._by_token[token] = login, self._now()
        while len(self._by_token) > LOGINS_MAX:
            self._by_token.popitem(last=False)
        return token

    def find(self, token: str) -> Login | None:
        """Return the login for `token` and renew it, or return None if it is unknown or has expired."""
        login, last_used = self._by_token.pop(token, (None, 0.0))
        if login is None or self._now() - last_used > LOGIN_IDLE_SECONDS:
            return None
        self._by_token[token] = login, self._now()
        return login

    def end(self, token: str) -> None:
        self._by_token.pop(token, None)
