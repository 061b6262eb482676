"""Runs the participants of a conformance check in a trio thread, in virtual time that only the check moves.

The *subject* has its own client behind a proxy that injects faults. *Peers* share a client without faults.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, ExitStack, nullcontext, suppress
from functools import partial
from types import SimpleNamespace
from typing import Any

import trio
from trio.abc import Stream
from trio.testing import MockClock, wait_all_tasks_blocked

from coord import Client, connect
from coord.bridge.portal import Portal
from coord.bridge.thread_side import wrap_context_manager
from coord.internal.system.sockets import open_tcp_stream
from coord.testing.clock import advance
from coord.testing.embedded import embedded_server
from coord.testing.faults import HOST, Gate

SESSION_SECONDS, PEER_SESSION_SECONDS = 300.0, 1_000_000.0  # long sessions keep idle time cheap
TIMEOUT_SECONDS = 5.0
STEP_SECONDS = 0.5
POLL_SECONDS = 0.001
POLLS_MAX = 120
LONG_STEP_SECONDS, LONG_POLLS_MAX = 5.0, 108  # a recipe may sleep for ten minutes during one wait
Program = Callable[[Client, str], Any]
Actor = SimpleNamespace
Entry = SimpleNamespace


class RequestProxy:
    """Forwards connections to `port`. It counts the `requests` that contain `only`, and can hold one back."""

    def __init__(self, portal: Portal, stack: ExitStack, port: int) -> None:
        listeners = portal.call(partial(trio.open_tcp_listeners, 0, host=HOST))
        self.hosts = f"{HOST}:{listeners[0].socket.getsockname()[1]}"
        self.only = b""
        self.requests = 0
        self._port = port
        self._gate = Gate()
        self._scopes: list[trio.CancelScope] = []
        self._hold_at = 0
        self._loses_reply = False
        self._held = trio.Event()
        self._released = trio.Event()
        stack.callback(portal.submit(trio.serve_listeners, self._forward, listeners).cancel_and_wait)

    def hold(self, after: int) -> trio.Event:
        """Hold back the request that follows `after` others. The result is set when it has arrived."""
        self._held = trio.Event()
        self._released = trio.Event()
        self._hold_at = self.requests + after + 1  # last, because the trio thread then uses the events
        return self._held

    def heal(self, lose_reply: bool = False) -> None:
        """Release the held request, and allow connections. A lost reply breaks its connection."""
        self._hold_at, self._loses_reply = 0, lose_reply
        self._released.set()
        self._gate.open()

    def disconnect(self) -> None:
        self._gate.shut()
        while self._scopes:
            self._scopes.pop().cancel()

    async def _forward(self, client: Stream) -> None:
        await self._gate.wait_open()
        async with await open_tcp_stream(HOST, self._port) as server, trio.open_nursery() as nursery:
            self._scopes.append(nursery.cancel_scope)
            nursery.start_soon(self._pump, client, server, nursery.cancel_scope, True)
            await self._pump(server, client, nursery.cancel_scope, False)

    async def _pump(self, source: Stream, sink: Stream, scope: trio.CancelScope, is_request: bool) -> None:
        buffer = b""
        with suppress(trio.BrokenResourceError):
            async for data in source:
                if self._loses_reply and not is_request:
                    self._loses_reply = False
                    break
                buffer += data
                while len(buffer) >= (size := 4 + int.from_bytes(buffer[:4])):
                    frame, buffer = buffer[:size], buffer[size:]
                    if is_request and self.only in frame:
                        self.requests += 1
                        if self.requests == self._hold_at:
                            self._held.set()
                            await self._released.wait()
                    await sink.send_all(frame)
        scope.cancel()


class Scene:
    """What the checks operate on. coord's own suite overrides the methods that depend on the API flavor."""

    def __init__(self, stack: ExitStack, programs: Mapping[str, Program | None]) -> None:
        self.portal, self._programs = stack.enter_context(Portal(clock=MockClock())), programs
        serve = partial(embedded_server, tick_time=SESSION_SECONDS, max_session_timeout=PEER_SESSION_SECONDS)
        self.server = stack.enter_context(wrap_context_manager(self.portal, serve))
        self._peers = self._connect(stack, self.server.connect_string, PEER_SESSION_SECONDS)
        self._stack, self.actors = stack.enter_context(ExitStack()), list[Actor]()

    def _connect(self, stack: ExitStack, hosts: str, timeout: float) -> Client:
        return stack.enter_context(wrap_context_manager(self.portal, lambda: connect(hosts, timeout=timeout)))

    def reset(self) -> None:
        """End all participants, and continue on a new path with a new subject."""
        self._stack.close()
        self.root = self.portal.call(partial(self._peers.create, "/scene", sequential=True))
        self.proxy = RequestProxy(self.portal, self._stack, self.server.port)
        self._subject = self._connect(self._stack, self.proxy.hosts, SESSION_SECONDS)
        self.proxy.only = self.root.encode()
        self.session_id = self._subject.session.id
        self.actors = []
        self._stack.callback(lambda: self.stop(*self.actors))
        self._stack.callback(self.portal.call_sync, self.proxy.heal)

    def start(self, program: str = "use", *, as_peer: bool = False) -> Actor:
        """Start a program. The result records the entries into its body, and how it has ended."""
        actor = Actor(entries=[], done=False, error=None, scope=trio.CancelScope())
        timeout = trio.CancelScope()  # it has no deadline, so that the recipe's sleeps do not count
        actor.expire_timeout = partial(self.portal.call_sync, timeout.cancel)
        function = self._programs[program]
        zk = self._peers if as_peer else self._subject

        async def run() -> None:
            try:
                with actor.scope, timeout:
                    result: Any = function(zk, f"{self.root}/recipe") if function else nullcontext()
                    is_block = isinstance(result, AbstractAsyncContextManager)
                    async with result if is_block else nullcontext(await result) as handle:
                        actor.entries.append(Entry(handle=handle, was_lost=getattr(handle, "lost", False)))
                        await trio.sleep_forever()
            except BaseException as error:
                actor.error = error
            actor.done = True

        self.actors.append(actor)
        self.portal.submit(run)
        return actor

    def peer(self, program: str, **options: Any) -> Actor:
        actor = self.start(program, as_peer=True, **options)
        self.settle()
        assert actor.error is None, f"{program}() failed: {actor.error!r}"
        return actor

    def stop(self, *actors: Actor) -> None:
        self.portal.call_sync(lambda: [actor.scope.cancel() for actor in actors])
        self.wait(lambda: all(actor.done for actor in actors), "the end of the actors", STEP_SECONDS)

    def settle(self) -> None:
        self.portal.call(wait_all_tasks_blocked)

    def time_out(self, actor: Actor) -> None:
        actor.expire_timeout()
        self.portal.call(advance, 2 * TIMEOUT_SECONDS)  # twice, because a slow server also delays the cleanup

    def wait(self, condition: Callable[[], object], what: str, step: float = 0) -> None:
        """Wait for `condition`, and let at least `step` seconds of virtual time pass between two polls. Some
        time passes even without a `step`, because a user's recipe may sleep anywhere."""
        for seconds in [max(step, STEP_SECONDS)] * POLLS_MAX + [LONG_STEP_SECONDS] * LONG_POLLS_MAX:
            self.settle()
            if condition():
                return
            self.portal.call(advance, seconds)
            time.sleep(POLL_SECONDS)
        raise AssertionError(f"timed out waiting for {what}; the actors are {self.actors}")

    def entered(self, actor: Actor, step: float = 0) -> Any:
        self.wait(lambda: actor.entries or actor.done, "the start of the body", step)
        if not actor.entries:
            raise AssertionError(f"expected the body to start, got {actor}") from actor.error
        return actor.entries[0]

    def enter(self, **options: Any) -> Actor:
        self.peer("allow")
        self.entered(actor := self.start(**options))
        return actor

    def request_indexes(self, order: int) -> Sequence[int]:
        self.proxy.requests = 0  # the handshake does not count
        self.enter()
        return range(self.proxy.requests)[::order]

    def ephemerals(self, session_id: int) -> list[str]:
        owned = self.server._running_server().replica.machine.tree.ephemerals
        return self.portal.call_sync(lambda: [p for p in owned.get(session_id, ()) if self.root in p])
