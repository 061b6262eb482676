"""The state that the shell keeps between commands: its client and its watches.

`ShellSession` and `ShellWatches` run background tasks in the shell's nursery, which report connection changes
and watch events while the user types.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from enum import Enum
from functools import partial
from operator import is_not
from typing import Final, NamedTuple

import trio

import coord
from coord import ACL, Client, CoordError, Events, NoWatcher, Resynced, SessionState, Watch
from coord.cli.shell.readers import Severity
from coord.client.connection.hosts import with_chroot
from coord.client.environment import Credentials
from coord.tools.results import EventResult, Message, Result
from coord.tools.tls import current_tls
from coord.wire.records import in_hex

Auth = Sequence[tuple[str, bytes | str]]

CONNECTED = (SessionState.CONNECTED, SessionState.CONNECTED_READ_ONLY)


class NotConnected(coord.CoordError):
    """The user has closed the session with the `close` command."""

    explanation = "not connected; `connect HOST:PORT` opens a session"


class Status(NamedTuple):
    state: str
    """The state under zkCli's name, such as CONNECTING, CONNECTED or CLOSED."""
    server: str
    """The server's ``host:port``, or the connection string if there is no connection."""
    session_id: int
    """The session id, or 0 if there is no session."""


class ShellSession:
    """The shell's client, which stays open until it is closed or replaced.

    A connection loss, a session expiry and a new connection are each reported once to `notify`.
    """

    def __init__(
        self,
        nursery: trio.Nursery,
        notify: Callable[[str, Severity], object],
        default_acl: Sequence[ACL] | None,
    ) -> None:
        self._default_acl = default_acl
        self._nursery = nursery
        self._notify = notify
        self._client: Client | None = None
        self._ready = trio.Event()
        self._scope = trio.CancelScope()
        self._ended = trio.Event()
        self._refused = False
        self._auth: list[tuple[str, bytes | str]] = []
        self.servers = ""
        """The connection string."""
        self.on_change: Callable[[], object] = lambda: None
        """Called when `status` may have changed."""

    async def open(self, servers: str, auth: Auth) -> None:
        """Close the current client, and start connecting to `servers`.

        This does not wait, so the shell is usable without a server. An invalid connection string raises
        `BadArguments` and changes nothing.
        """
        client = coord.connect(
            servers, auth=auth, default_acl=self._default_acl, tls=current_tls(), end_with_process=False
        )
        await self.close()
        self.servers = servers
        self._client = client
        self._refused = False
        self._auth = list(auth)
        self._ready = trio.Event()
        self._scope = trio.CancelScope()
        self._ended = trio.Event()
        self._nursery.start_soon(self._run_client, client, self._scope, self._ready, self._ended)

    async def close(self) -> bool:
        """Close the session at the server, which deletes its ephemeral znodes and takes at most a second.
        Return False if there was no session."""
        if self._client is None:
            return False
        self._client = None
        self._scope.cancel(reason="the session is closed")
        with trio.CancelScope(shield=True):
            await self._ended.wait()
        self.on_change()
        return True

    async def client(self) -> Client:
        """Wait for a session, and return the client. Raises `NotConnected`, `AuthFailed`."""
        if self._client is not None:
            await self._ready.wait()
        if self._client is None:
            raise coord.AuthFailed if self._refused else NotConnected
        return self._client

    def new_client(self, servers: str, timeout: float) -> Client:
        """Return a new client with the same credentials, default ACL and TLS settings, whose session timeout
        is `timeout` seconds."""
        return coord.connect(
            servers,
            timeout=timeout,
            auth=self._auth,
            default_acl=self._default_acl,
            tls=current_tls(),
            end_with_process=False,
        )

    @property
    def credentials(self) -> Credentials:
        """The credentials of `new_client`, as text."""
        return tuple((scheme, os.fsdecode(secret)) for scheme, secret in self._auth)

    async def add_auth(self, scheme: str, credentials: bytes) -> None:
        """Add credentials. Waits and raises like `client`."""
        await (await self.client()).add_auth(scheme, credentials)
        self._auth.append((scheme, credentials))

    async def wait_ready(self) -> None:
        """Wait until there is a session, or until it is clear that there will be none."""
        await self._ready.wait()

    @property
    def connected(self) -> Client | None:
        client = self._client
        return client if client is not None and client.session.state.value in CONNECTED else None

    def status(self) -> Status:
        client = self._client
        if client is None:
            return Status("CLOSED", self.servers, 0)
        session = client.session
        # `generation` counts the client's sessions, so 0 means that it has never connected.
        connecting = session.generation == 0 and session.state.value is SessionState.SUSPENDED
        state = "CONNECTING" if connecting else session.state.value.name
        server = with_chroot(session.server, client.chroot) if session.server else self.servers
        return Status(state, server, session.id)

    # -- the client's task ------------------------------------------------------------------------------

    async def _run_client(
        self, client: Client, scope: trio.CancelScope, ready: trio.Event, ended: trio.Event
    ) -> None:
        try:
            with scope:
                async with client:
                    self._notify(_connected_message(client), Severity.INFO)
                    ready.set()
                    await self._report_changes(client)
                raise coord.AuthFailed  # `_report_changes` returns only in this case
        except coord.AuthFailed:
            self._client, self._refused = None, True
            self._notify(
                "the server refused the credentials; the session is over", Severity.REDUNDANT_WARNING
            )
        finally:
            ready.set()
            ended.set()
            self.on_change()

    async def _report_changes(self, client: Client) -> None:
        """Report changes of the session's state, and return if the server rejects the credentials."""
        session = client.session
        generation = session.generation
        name = in_hex(session.id)
        lost = False
        state = session.state.value
        while state is not SessionState.AUTH_FAILED:
            self.on_change()
            if state is SessionState.SUSPENDED:
                self._notify(f"connection lost; session {name} may still be alive", Severity.WARNING)
                lost = True
            elif state in CONNECTED and session.generation != generation:
                gone = "its ephemeral znodes and one-shot watches are gone"
                self._notify(
                    f"session {name} has expired: {gone}; {_connected_message(client)}", Severity.WARNING
                )
                generation = session.generation
                name = in_hex(session.id)
                lost = False
            elif state in CONNECTED and lost:
                self._notify(_connected_message(client), Severity.INFO)
                lost = False
            state = await session.state.wait_value(partial(is_not, state))


def _connected_message(client: Client) -> str:
    session = client.session
    message = f"connected to {session.server}, session {in_hex(session.id)}"
    if session.state.value is SessionState.CONNECTED_READ_ONLY:
        message += ", read-only: the server has no quorum"
    return message


WATCH_END_ERRORS: Final = (CoordError, trio.ClosedResourceError)
"""Raised when a watch is removed, or its session or client ends. `ShellSession` reports the latter."""


class WatchKind(Enum):
    DATA = "data"
    CHILDREN = "children"
    PERSISTENT = "persistent"


class ShellWatches:
    """The shell's watches, each with a task that passes its events to `show`.

    As in zkCli, a new watch replaces one of the same kind on the same path. A one-shot watch ends with its
    event or with the session. A persistent watch continues in the next session.
    """

    def __init__(self, nursery: trio.Nursery, show: Callable[[Result], object]) -> None:
        self._nursery = nursery
        self._show = show
        self._watches: dict[tuple[WatchKind, str], Watch | Events] = {}
        self.shown = True
        """The setting of ``printwatches``."""

    def __len__(self) -> int:
        return len(self._watches)

    def add_one_shot(self, watch: Watch, path: str, *, children: bool) -> None:
        key = (WatchKind.CHILDREN if children else WatchKind.DATA, path)
        previous = self._watches.get(key)
        self._watches[key] = watch
        if isinstance(previous, Watch):
            previous.close()
        self._nursery.start_soon(self._await_event, key, watch)

    async def add_persistent(self, zk: Client, path: str, *, recursive: bool) -> None:
        key = (WatchKind.PERSISTENT, path)
        if key in self._watches:
            await self.remove(path, WatchKind.PERSISTENT)
        events = zk.add_watch(path, recursive=recursive)
        await events.__aenter__()
        self._watches[key] = events
        self._nursery.start_soon(self._follow, key, events)

    async def remove(self, path: str, *kinds: WatchKind) -> None:
        """Remove the watches of these kinds. Raises `NoWatcher` if there are none."""
        keys = [(kind, path) for kind in kinds if (kind, path) in self._watches]
        if not keys:
            raise NoWatcher(path=path, operation="removewatches")
        for key in keys:
            watch = self._watches.pop(key)
            if isinstance(watch, Watch):
                watch.close()
            else:
                await watch.aclose()

    def clear(self) -> None:
        """Forget all watches, because the client was closed."""
        self._watches.clear()

    # -- tasks ----------------------------------------------------------------------------------------

    async def _await_event(self, key: tuple[WatchKind, str], watch: Watch) -> None:
        with watch:
            try:
                self._print(EventResult(await watch.wait()))
            except WATCH_END_ERRORS:
                pass
        self._forget(key, watch)

    async def _follow(self, key: tuple[WatchKind, str], events: Events) -> None:
        try:
            async for event in events:
                missed = Message(f"WATCHER:: events of {key[1]} may have been missed")
                self._print(missed if isinstance(event, Resynced) else EventResult(event))
        except WATCH_END_ERRORS:
            pass
        finally:
            with trio.CancelScope(shield=True):
                await events.aclose()
        self._forget(key, events)

    def _forget(self, key: tuple[WatchKind, str], watch: Watch | Events) -> None:
        if self._watches.get(key) is watch:
            del self._watches[key]

    def _print(self, event: Result) -> None:
        if self.shown:
            self._show(event)
