"""The environment of the checks: one in-process server in virtual time, and the participants of one check.

Virtual time is frozen unless a check moves it, so a busy machine never expires a session. The *subject*
uses the flavor under test, and has its own client behind a proxy that injects faults. *Peers* play the other
participants. They run in trio, on one client that has no faults.

Synopsis::

    with open_world() as world, Scene(world, adapters.Lock, "threads") as scene:
        holder = scene.enter()
        scene.expire_session()
        scene.run_until(lambda: holder.entries[0].handle.lost)
"""

from __future__ import annotations

import itertools
import logging
import time
from contextlib import ExitStack, closing, contextmanager
from datetime import UTC, datetime
from functools import cached_property, partial

from trio.testing import MockClock, wait_all_tasks_blocked

import coord
from coord.bridge.portal import Portal, as_default
from coord.bridge.thread_side import wrap_context_manager
from coord.testing import advance, embedded_server, scene
from coord.testing.scene import (
    PEER_SESSION_SECONDS,
    POLL_SECONDS,
    SESSION_SECONDS,
    STEP_SECONDS,
    RequestProxy,
)
from tests.conformance.base_adapters import Adapter
from tests.conformance.flavors import FLAVORS
from tests.support.extent import NIGHTLY
from tests.support.waiting import wait_until


class World:
    """What all checks share. Its resources are released by `stack`."""

    def __init__(self, stack):
        self.stack = stack
        self.clock = MockClock()
        self.portal = stack.enter_context(as_default(stack.enter_context(Portal(clock=self.clock))))
        self._server_stack = stack.enter_context(ExitStack())
        self._start_server(port=0)
        self.flavors = {
            name: stack.enter_context(closing(flavor(self.portal))) for name, flavor in FLAVORS.items()
        }
        self.numbers = itertools.count()
        self.request_counts = {}
        """For each adapter, the number of requests that it needs to enter its block."""
        self.client = None
        """The subject's client. Connecting takes longer than most checks, so it is kept until a fault."""
        stack.callback(self.close_client)

    def _start_server(self, port):
        """Start an empty server, and connect the peers' client to it."""
        settings = {"tick_time": SESSION_SECONDS, "max_session_timeout": PEER_SESSION_SECONDS}
        serve = partial(embedded_server, port=port, **settings)
        self.server = self._server_stack.enter_context(wrap_context_manager(self.portal, serve))
        self._started = time.time()
        self.portal.call_sync(self.server.put_clock_forward, self.clock.current_time())
        self.hosts = self.server.connect_string
        self.portal.server_ports.add(str(self.server.port))  # lazy clients then end with this world
        connect = partial(coord.connect, self.hosts, timeout=PEER_SESSION_SECONDS)
        self.zk = self._server_stack.enter_context(wrap_context_manager(self.portal, connect))

    def replace_server(self):
        """Replace the server by an empty one on the same port. The peers get a new client."""
        port = self.server.port
        self._server_stack.close()
        self.portal.call(advance, 1)  # a replacement takes time, so its znodes have later timestamps
        self._start_server(port)

    def close_client(self):
        client, self.client = self.client, None
        if client is not None:
            client.close()

    def settle(self, flavor):
        """Wait until the server, the clients and the asyncio tasks are idle. A thread may still be running,
        so a check must not conclude from this that a thread has reacted."""
        flavor.settle()
        self.portal.call(wait_all_tasks_blocked)
        flavor.settle()

    def advance(self, flavor, seconds):
        """Let virtual time pass."""
        self.portal.call(advance, seconds)
        self.settle(flavor)

    def wait(self, flavor, condition, what, step=STEP_SECONDS):
        """Wait for `condition`, and let `step` seconds of virtual time pass between two polls."""

        def poll():
            return condition() or self.settle(flavor) or condition() or (step and self.advance(flavor, step))

        wait_until(poll, what, interval=POLL_SECONDS)

    def now(self):
        """The server's time of day."""
        return datetime.fromtimestamp(self._started + self.clock.current_time(), UTC)

    @cached_property
    def kazoo(self):
        from kazoo.client import KazooClient  # only the checks with other libraries need it

        client = KazooClient(self.hosts, timeout=PEER_SESSION_SECONDS)
        client.start(timeout=PEER_SESSION_SECONDS)
        self.stack.callback(client.close)
        self.stack.callback(client.stop)
        return client


@contextmanager
def open_world():
    with ExitStack() as stack:
        yield World(stack)


class SubjectClient:
    """A client of one flavor, behind a proxy."""

    def __init__(self, world, flavor):
        self.flavor, self._portal, self._stack = flavor, world.portal, ExitStack()
        self._wait = partial(world.wait, flavor)
        self.proxy = RequestProxy(world.portal, self._stack, world.server.port)
        options = {"hosts": self.proxy.hosts, "timeout": SESSION_SECONDS}
        self._actor = actor = flavor.start(Adapter, "connect", None, "", options)
        self._wait(lambda: actor.entries or actor.done, "a connection", step=0)
        assert actor.entries, actor
        self.zk = actor.entries[0].handle
        self.session_id = self.zk.session.id
        """The id of the client's first session."""
        self.has_lapsed = False
        self._server = world.server

    @property
    def has_faults(self):
        sessions = self._portal.call_sync(self._server.sessions)
        is_connected = self.zk.session.state.value is coord.SessionState.CONNECTED
        return self.has_lapsed or not is_connected or self.session_id not in sessions

    def heal(self):
        self._portal.call_sync(self.proxy.heal)

    def close(self):
        with self._stack:
            self._actor.leave()
            self._wait(lambda: self._actor.done, "the end of the client")


class _Log(logging.Handler):
    def __init__(self):
        super().__init__()
        self.records = []

    def emit(self, record):
        self.records.append(record)


class Scene(scene.Scene):
    """One check of one `adapter` in one flavor, on a path of its own.

    It shares its server with other scenes, so it does not call the constructor of its base class."""

    def __init__(self, world, adapter, flavor):
        self.world = world
        self.adapter = adapter
        self.flavor = world.flavors[flavor]
        self.portal, self.server, self.call = world.portal, world.server, world.portal.call_sync

    def __enter__(self):
        self.root = f"/scene{next(self.world.numbers):05}"
        self.path = f"{self.root}/recipe"
        self.world.portal.call(self.world.zk.create, self.root)
        self.actors = []
        self._peer_actors = []
        self._stack = ExitStack()
        return self

    def __exit__(self, kind=None, error=None, trace=None):
        client = self.world.client
        with self._stack:
            if client is not None:
                if client.has_faults or error is not None:
                    self._stack.callback(self.world.close_client)
                client.heal()
            self.stop(*self.actors)

    def reset(self):
        """End all participants, and continue on a new path."""
        self.__exit__()
        self.__enter__()

    # -- participants -------------------------------------------------------------------------------------

    @property
    def client(self):
        """The subject's client."""
        if self.world.client is None or self.world.client.flavor is not self.flavor:
            self.world.close_client()
            self.world.client = SubjectClient(self.world, self.flavor)
        self.world.client.proxy.only = self.root.encode()  # not pings, or the cleanup of an earlier scene
        return self.world.client

    @property
    def proxy(self):
        return self.client.proxy

    @property
    def session_id(self):
        return self.client.session_id

    def crash(self):
        """Cut off the subject's client for good. The next actor gets a new one, as after a restart."""
        self.disconnect()
        self._stack.callback(self.client.close)
        self.world.client = None

    def _start(self, flavor, zk, program, path, options):
        self.actors.append(
            flavor.start(self.adapter, program, zk, path, {"clock": self.world.now, **options})
        )
        return self.actors[-1]

    def start(self, program="use", *, as_peer=False, path=None, **options):
        """Run a method of the adapter as the subject, or as a peer."""
        if as_peer:
            peer = self._start(self.world.flavors["trio"], self.world.zk, program, self.path, options)
            self._peer_actors.append(peer)
            return peer
        return self._start(self.flavor, self.client.zk, program, path or self.path, options)

    def start_waiting(self, program="use", **options):
        """Like `start`, and return when the subject has sent its requests and can get no further."""
        before = self.proxy.requests
        actor = self.start(program, **options)
        self.wait(lambda: actor.done or self.proxy.requests > before, "the first request")
        self.settle()
        return actor

    def stop(self, *actors):
        """Cancel the actors, and wait until they have ended."""

        def have_ended():
            if running := [actor for actor in actors if not actor.done]:
                for actor in running:
                    actor.stop()
                self.settle()
            return all(actor.done for actor in actors)

        self.run_until(have_ended, "the end of the cancelled actors")

    def stop_peers(self):
        self.stop(*self._peer_actors)

    def occupy(self):
        """Start a peer that makes the subject wait."""
        peer = self.peer("occupy")
        self.wait(lambda: peer.entries or peer.done, "the peer that occupies the recipe")
        return peer

    def count(self, **options):
        """The adapter's `count`; None if it has none."""
        return self.entered(self.peer("answer_count", **options)).handle

    # -- time ---------------------------------------------------------------------------------------------

    def settle(self):
        self.world.settle(self.flavor)

    def advance(self, seconds):
        self.world.advance(self.flavor, seconds)

    def wait(self, condition, what, step=0):
        """Wait for `condition` without advancing virtual time."""
        self.world.wait(self.flavor, condition, lambda: f"{what}; the actors are {self.actors}", step)

    def run_until(self, condition, what):
        """Wait for `condition` while virtual time passes. How much passes depends on the machine's speed."""
        self.wait(condition, what, STEP_SECONDS)

    # -- faults -------------------------------------------------------------------------------------------

    def fault_points(self, points):
        """The points at which to inject a fault: all in the nightly run, or else the last, which decides."""
        return points if NIGHTLY else points[-1:]

    def request_indexes(self, order):
        """The requests before the body starts. They are counted once, in trio, where `settle` is exact."""
        counts = self.world.request_counts
        if self.adapter not in counts:
            with Scene(self.world, self.adapter, "trio") as trial:
                proxy = trial.proxy
                before = proxy.requests
                trial.enter(on_entry=lambda: counts.setdefault(self.adapter, proxy.requests - before))
        return self.fault_points(range(counts[self.adapter])[::order])

    def hold_request(self, after=0):
        """Hold back the subject's request that follows `after` others, until `release_request`. The result is
        an event that is set when the request has arrived."""
        proxy = self.client.proxy
        self.settle()
        return self.call(proxy.hold, after)

    def release_request(self):
        self.call(self.proxy.heal)
        self.settle()

    def time_out(self, actor):
        """Let the actor's current timeout expire, and then as much time again: a timeout usually expires
        because the server is slow, so the cleanup cannot count on a quick reply either."""
        self.settle()
        super().time_out(actor)
        self.settle()

    def disconnect(self):
        self.call(self.proxy.disconnect)

    def reconnect(self):
        self.client.heal()

    def expire_session(self):
        self.world.portal.call(self.world.server.expire_session, self.client.session_id)

    def replace_server(self):
        """End the peers, and continue on an empty server. As after `crash`, the subject's client is cut off,
        and the next actor gets a new one. The scene must have a world of its own."""
        self.crash()
        self.stop_peers()
        self.world.replace_server()
        self.server = self.world.server
        self.portal.call(self.world.zk.create, self.root)

    def lapse(self):
        """Move the clock, without running any task, to where grants have lapsed but sessions are alive."""
        self.client.has_lapsed = True
        self.world.clock.jump(0.9 * SESSION_SECONDS)

    # -- observations -------------------------------------------------------------------------------------

    def is_alive(self, session_id):
        return session_id in self.call(self.world.server.sessions)

    def znodes(self):
        """The `Stat` of each znode below the scene's root, by path."""

        async def walk(path):
            found = {}
            try:
                for name in await self.world.zk.children(path):
                    found[f"{path}/{name}"] = await self.world.zk.exists(f"{path}/{name}")
                    found |= await walk(f"{path}/{name}")
            except coord.NoNode:
                pass  # deleted during the walk
            return {path: stat for path, stat in found.items() if stat is not None}

        return self.world.portal.call(walk, self.root)

    def delete_ephemerals(self, session_id):
        """Delete a session's znodes in one transaction, as an operator might."""

        async def delete(paths):
            async with self.world.zk.transaction() as transaction:
                for path in paths:
                    transaction.delete(path)

        self.world.portal.call(delete, self.ephemerals(session_id))

    def record_log(self):
        """Return a list that collects the log records of the recipes and the client from now on."""
        log = _Log()
        for logger in map(logging.getLogger, ("recipes", "coord.client")):
            self._stack.callback(logger.setLevel, logger.level)
            self._stack.callback(logger.removeHandler, log)
            logger.setLevel(logging.INFO)
            logger.addHandler(log)
        return log.records
