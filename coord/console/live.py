"""Pushes live updates to an open page of the web console, as server-sent events.

The events report changes to the znodes that the page shows, the state of the connection to the ensemble, and
samples of the servers' metrics. The stream includes an id. Whenever the visible znodes change, the page posts
their paths with that id. Each new path is reported immediately with its current Stat, so the page cannot miss
a change that happened before the watch was set.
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
    NoNode,
    SessionExpired,
    SessionState,
    Stat,
    States,
    Unimplemented,
    Watch,
)
from coord.console.arguments import get_str, get_str_list, read_json_body
from coord.console.clients import Credentials
from coord.console.endpoints import Console
from coord.console.errors import ApiError
from coord.console.streaming import EVENT_STREAM, Emit, StreamedResponse
from coord.console.znodes import stat_json

PAUSE_SECONDS: Final = 0.2
"""The minimum interval between two reports for one znode."""
OUTAGE_POLL_SECONDS: Final = 1.0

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


PATHS_MAX: Final = 3000  # The card of a semaphore needs up to three.
"""How many znodes one page can watch. The page learns this limit, and marks what it cannot update."""
STREAMS_MAX: Final = 500
HEARTBEAT_SECONDS: Final = 20.0
"""The interval between heartbeats, which keep proxies from closing an idle stream."""

STATE_LABELS: Final = {
    SessionState.CONNECTED: ("good", "connected"),
    SessionState.CONNECTED_READ_ONLY: ("warn", "no quorum: read-only"),
    SessionState.AUTH_FAILED: ("bad", "authentication failed"),
}


class PageWatches:
    """The watches for one page, with one task for each znode that it shows."""

    def __init__(self, zk: Client, nursery: trio.Nursery, emit: Emit) -> None:
        self._zk = zk
        self._nursery = nursery
        self._emit = emit
        self._watched: dict[str, trio.CancelScope] = {}

    def set_paths(self, paths: Iterable[str]) -> None:
        """Watch exactly these paths."""
        wanted = set(paths)
        for path in self._watched.keys() - wanted:
            self._watched.pop(path).cancel(reason="out of sight")
        for path in wanted - self._watched.keys():
            scope = self._watched[path] = trio.CancelScope()
            self._nursery.start_soon(self._watch, path, scope)

    def restart(self) -> None:
        """Report every path again, because the page may have missed changes during an outage."""
        paths = list(self._watched)
        self.set_paths([])
        self.set_paths(paths)

    async def _watch(self, path: str, scope: trio.CancelScope) -> None:
        async def notify(stat: Stat | None) -> None:
            await self._emit({"znode": {"path": path, "stat": None if stat is None else stat_json(stat)}})

        with scope:
            try:
                await watch_stat(self._zk, path, notify)
            except CoordError:
                pass  # the page gets the same error when it reads the znode, and shows it then


class LiveUpdates:
    """The endpoints for the event streams of all open pages."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._streams: dict[str, PageWatches] = {}
        self._count = 0

    async def stream(self, request: Request) -> Response:
        if self._count >= STREAMS_MAX:
            return ApiError(
                503, "too_many", "too many console tabs are open; close some and reload"
            ).response()
        login = self._console.login_of(request)
        credentials = self._console.credentials_of(request)

        async def write(emit: Emit) -> None:
            self._count += 1
            try:
                await emit({"state": {"kind": "warn", "text": "connecting"}, "user": [login and login.user]})
                await self._emit_events(credentials, emit)
            finally:
                self._count -= 1

        return StreamedResponse(write, EVENT_STREAM)

    async def set_paths(self, request: Request) -> dict[str, Any]:
        """Replace the paths that a stream reports on."""
        fields = await read_json_body(request)
        paths = get_str_list(fields, "paths")
        stream = self._streams.get(get_str(fields, "stream"))
        if stream is None:
            raise ApiError(404, "no_stream", "the event stream has closed; reload the page")
        stream.set_paths(paths[:PATHS_MAX])
        return {}

    async def _emit_events(self, credentials: Credentials, emit: Emit) -> None:
        token = secrets.token_urlsafe(16)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_send_heartbeats, emit)
            nursery.start_soon(self._emit_outage_reasons, emit)
            nursery.start_soon(self._emit_member_samples, emit)  # needs neither a session nor a quorum
            async with self._console.clients.use(credentials) as zk:
                stream = self._streams[token] = PageWatches(zk, nursery, emit)
                try:
                    await emit({"stream": token, "paths_max": PATHS_MAX})
                    states = cast("AsyncGenerator[SessionState]", zk.session.state.eventual_values())
                    async with aclosing(states):
                        async for state in states:
                            kind, label = STATE_LABELS.get(state, ("bad", "no server is reachable"))
                            await emit({"state": {"kind": kind, "text": label}})
                            if kind != "bad":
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


async def _send_heartbeats(emit: Emit) -> None:
    while True:
        await trio.sleep(HEARTBEAT_SECONDS)
        await emit({})
