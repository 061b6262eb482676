"""Pushes live updates to the open pages of the web console, as server-sent events.

The events report changes to the znodes that the pages show, the state of the connection to the ensemble, and
samples of the servers' metrics. All windows of a browser share one stream, which includes an id. Whenever the
visible znodes change, a window posts their paths with that id and its own. Each new path is reported
immediately with its current Stat, so the window cannot miss a change that happened before the watch was set.
"""

from __future__ import annotations

import secrets
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable
from contextlib import aclosing
from typing import Any, Final, cast

import trio
from starlette.requests import Request
from starlette.responses import Response

from coord import (
    Client,
    CoordError,
    Events,
    NoAuth,
    NoNode,
    SessionExpired,
    SessionState,
    Stat,
    States,
    Unimplemented,
    Watch,
)
from coord.console.arguments import get_str, get_str_list, read_json_body
from coord.console.clients import LOGIN_REQUIRED_MESSAGE, Credentials
from coord.console.endpoints import Console
from coord.console.errors import ApiError
from coord.console.logins import id_of, login_of
from coord.console.streaming import EVENT_STREAM, Emit, StreamedResponse
from coord.console.znodes import stat_json

PAUSE_SECONDS: Final = 0.2
"""The minimum interval between two reports for one znode."""
OUTAGE_POLL_SECONDS: Final = 1.0
ACL_POLL_SECONDS: Final = 2.0

Notify = Callable[[Stat | None], Awaitable[None]]


async def watch_stat(zk: Client, path: str, notify: Notify) -> None:
    """Call `notify` with the znode's Stat, or None if it is missing, now and after each change, until
    cancelled.

    Short-lived states may be skipped. With a persistent watch, each change costs the server one reply,
    however many children the znode has. Servers before ZooKeeper 3.6 have no persistent watches.
    """
    try:
        async with zk.add_watch(path, recursive=False) as events:
            await _notify_changes(zk, path, events, notify)
    except Unimplemented:
        await watch_stat_with_one_shot_watches(zk, path, notify)


async def _notify_changes(zk: Client, path: str, events: Events, notify: Notify) -> None:
    while True:
        _discard_events(events)
        try:
            await notify(await zk.exists(path))
        except SessionExpired:
            continue  # the watch continues in the next session
        await trio.sleep(PAUSE_SECONDS)
        await events.receive()


def _discard_events(events: Events) -> None:
    """Discard the queued events, because the next read includes their changes."""
    try:
        while True:
            events.receive_nowait()
    except trio.WouldBlock:
        pass


async def watch_stat_with_one_shot_watches(zk: Client, path: str, notify: Notify) -> None:
    """Implement `watch_stat` without persistent watches. Each change then costs a list of the children."""

    async def read(watch: Watch) -> Stat | None:
        stat = await zk.exists(path, watch=watch)
        if stat is not None:
            try:
                await zk.children(path, watch=watch)
            except NoNode:
                return None
        return stat

    async with States(zk.watch(), read, lambda stat: stat) as states:  # rereads after each event
        async for stat in states:
            await notify(stat)
            await trio.sleep(PAUSE_SECONDS)


async def poll_acl_version(zk: Client, path: str, notify: Callable[[int | None], Awaitable[None]]) -> None:
    """Call `notify` with the version of the znode's ACL, or None if the server hides it, now and after each
    change, until cancelled. This polls, because a change of an ACL triggers no watch."""
    reported: int | None = -1
    while True:
        try:
            _, stat = await zk.get_acl(path)
            version: int | None = stat.aversion
        except NoAuth:
            version = None
        except CoordError:
            version = reported  # the stream reports a deletion or an outage separately
        if version != reported:
            reported = version
            await notify(version)
        await trio.sleep(ACL_POLL_SECONDS)


PATHS_MAX: Final = 3000  # The card of a semaphore needs up to three.
"""How many znodes one page can watch. The page learns this limit, and marks what it cannot update."""
STREAMS_MAX: Final = 500
WINDOWS_MAX: Final = 50
"""How many windows can watch znodes through one stream. Further ones say that they are not live."""
HEARTBEAT_SECONDS: Final = 5.0
"""The interval between heartbeats, by which a page notices a dead stream, and proxies keep an idle one."""
TOO_MANY_MESSAGE: Final = "too many console tabs are open; close some and reload"

STATE_LABELS: Final = {
    SessionState.CONNECTED: ("good", "connected"),
    SessionState.CONNECTED_READ_ONLY: ("warn", "no quorum: read-only"),
}


class PageWatches:
    """The watches for one page, with one task for each znode that it shows."""

    def __init__(
        self, zk: Client, nursery: trio.Nursery, emit: Callable[[dict[str, Any]], Awaitable[None]]
    ) -> None:
        self._zk = zk
        self._nursery = nursery
        self._emit = emit
        self._watched: dict[str, trio.CancelScope] = {}
        self._acl_path = ""
        self._acl_poll = trio.CancelScope()

    def set_paths(self, paths: Iterable[str]) -> None:
        """Watch exactly these paths."""
        wanted = set(paths)
        for path in self._watched.keys() - wanted:
            self._watched.pop(path).cancel(reason="out of sight")
        for path in wanted - self._watched.keys():
            scope = self._watched[path] = trio.CancelScope()
            self._nursery.start_soon(self._watch, path, scope)

    def set_acl_path(self, path: str) -> None:
        """Report the changes of this znode's ACL, or of none if `path` is empty."""
        if path == self._acl_path:
            return
        self._acl_path = path
        self._acl_poll.cancel(reason="out of sight")
        if path:
            self._acl_poll = trio.CancelScope()
            self._nursery.start_soon(self._poll_acl, path, self._acl_poll)

    def restart(self) -> None:
        """Report every path again, because the page may have missed changes during an outage."""
        paths = list(self._watched)
        self.set_paths([])
        self.set_paths(paths)

    async def _poll_acl(self, path: str, scope: trio.CancelScope) -> None:
        async def notify(version: int | None) -> None:
            await self._emit({"acl": {"path": path, "version": version}})
            # Watch the znode again, because an earlier ACL may have forbidden that.
            paths = set(self._watched)
            self.set_paths(paths - {path})
            self.set_paths(paths)

        with scope:
            await poll_acl_version(self._zk, path, notify)

    async def _watch(self, path: str, scope: trio.CancelScope) -> None:
        async def notify(stat: Stat | None) -> None:
            await self._emit({"znode": {"path": path, "stat": None if stat is None else stat_json(stat)}})

        with scope:
            try:
                await watch_stat(self._zk, path, notify)
            except CoordError:
                pass  # the page gets the same error when it reads the znode, and shows it then


class StreamWatches:
    """The watches of all windows that share one stream. Each of their events names its window."""

    def __init__(self, zk: Client, nursery: trio.Nursery, emit: Emit) -> None:
        self._zk = zk
        self._nursery = nursery
        self._emit = emit
        self._windows: dict[str, PageWatches] = {}

    def set_paths(self, window: str, paths: list[str], acl_path: str) -> None:
        """Replace the paths of a window. A window without paths is forgotten."""
        watches = self._windows.pop(window, None) or self._new_window(window)
        if paths or acl_path:
            if len(self._windows) >= WINDOWS_MAX:
                raise ApiError(503, "too_many", TOO_MANY_MESSAGE)
            self._windows[window] = watches
        watches.set_paths(paths)
        watches.set_acl_path(acl_path)

    def restart(self) -> None:
        for watches in self._windows.values():
            watches.restart()

    def _new_window(self, window: str) -> PageWatches:
        return PageWatches(self._zk, self._nursery, lambda event: self._emit({**event, "window": window}))


class LiveUpdates:
    """The endpoints for the event streams of all open pages."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._streams: dict[str, StreamWatches] = {}
        self._count = 0

    async def stream(self, request: Request) -> Response:
        if self._count >= STREAMS_MAX:
            return ApiError(503, "too_many", TOO_MANY_MESSAGE).response()
        login = login_of(request)
        credentials = self._console.credentials_of(request)

        async def write(emit: Emit) -> None:
            self._count += 1
            try:
                await emit({"state": {"kind": "warn", "text": "connecting"}, "login": id_of(login)})
                await self._emit_events(credentials, emit)
            finally:
                self._count -= 1

        return StreamedResponse(write, EVENT_STREAM)

    async def set_paths(self, request: Request) -> dict[str, Any]:
        """Replace the paths that a stream reports on for one window."""
        fields = await read_json_body(request)
        paths = get_str_list(fields, "paths")
        stream = self._streams.get(get_str(fields, "stream"))
        if stream is None:
            raise ApiError(404, "no_stream", "the event stream has closed; reload the page")
        stream.set_paths(get_str(fields, "window", ""), paths[:PATHS_MAX], get_str(fields, "acl", ""))
        return {}

    async def _emit_events(self, credentials: Credentials, emit: Emit) -> None:
        token = secrets.token_urlsafe(16)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_send_heartbeats, emit)
            nursery.start_soon(self._emit_outage_reasons, emit)
            nursery.start_soon(self._emit_member_samples, emit)  # needs neither a session nor a quorum
            async with self._console.clients.use(credentials) as zk:
                stream = self._streams[token] = StreamWatches(zk, nursery, emit)
                try:
                    await emit({"stream": token, "paths_max": PATHS_MAX})
                    states = cast("AsyncGenerator[SessionState]", zk.session.state.eventual_values())
                    async with aclosing(states):
                        async for state in states:
                            await emit({"state": _state_json(state, credentials)})
                            if state in STATE_LABELS:
                                stream.restart()
                                nursery.start_soon(self._console.members.discover, zk)
                finally:
                    del self._streams[token]

    async def _emit_outage_reasons(self, emit: Emit) -> None:
        reported = ""
        while True:
            if (reason := self._console.clients.outage) != reported:
                reported = reason
                await emit({"reason": [reason]})
            await trio.sleep(OUTAGE_POLL_SECONDS)

    async def _emit_member_samples(self, emit: Emit) -> None:
        async with aclosing(self._console.members.samples()) as samples:
            async for sample in samples:
                await emit({"members": sample})


def _state_json(state: SessionState, credentials: Credentials) -> dict[str, Any]:
    if state is SessionState.AUTH_FAILED:
        text = "authentication failed" if credentials else LOGIN_REQUIRED_MESSAGE
        return {"kind": "bad", "text": text, "needs_login": True}
    kind, text = STATE_LABELS.get(state, ("bad", "no server is reachable"))
    return {"kind": kind, "text": text}


async def _send_heartbeats(emit: Emit) -> None:
    while True:
        await trio.sleep(HEARTBEAT_SECONDS)
        await emit({})
