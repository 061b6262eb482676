"""Every wait ends when its client is closed or refused for good, in trio, asyncio and threads.

Each case has its own server in virtual time, so no session expires on a busy machine.
"""

from __future__ import annotations

import inspect
from contextlib import closing
from dataclasses import replace
from functools import cache, partial
from types import ModuleType

import pytest
from trio.testing import MockClock, wait_all_tasks_blocked

from coord import AuthFailed, ClientClosed, SessionState
from coord.bridge.portal import Portal, as_default
from coord.bridge.thread_side import wrap_context_manager
from coord.security.sasl_settings import SaslSettings
from coord.testing import embedded_server
from recipes import BarrierLost, LockLost
from tests.conformance import endless_waits
from tests.conformance.endless_waits import SASL, WAITS, Partners
from tests.conformance.flavors import FLAVORS, Trio, without_async
from tests.support.waiting import wait_until
from tests.unit.bridge.world import World

OTHER_OUTCOMES = {
    "multilock": LockLost,
    "wait_lost": LockLost,
    "wait_revoked": LockLost,
    "cyclic_barrier_wait": BarrierLost,
    "present_false": type(None),
}
"""These programs hold something, whose loss may end them before the client's error does."""

STEP_SECONDS = 0.5
REACTION_STEPS = 10
"""The clock stops after this many steps, so that a long timer cannot end a wait in place of the client."""


@cache
def programs_for(flavor_name):
    if flavor_name != "threads":
        return endless_waits.Waits
    module = ModuleType("endless_waits_for_threads")
    source = without_async(inspect.getsource(endless_waits))
    exec(compile(source, endless_waits.__file__, "exec"), vars(module))
    return module.Waits


class Case:
    """Runs the clients and the programs of one case."""

    def __init__(self, world, flavor):
        self.world = world
        self.flavor = flavor
        self.actors = []

    def step(self):
        self.world.pass_time(STEP_SECONDS)
        self.flavor.settle()
        self.world.portal.call(wait_all_tasks_blocked, 0.001)

    def wait_for(self, condition, actor):
        for _ in range(REACTION_STEPS):
            if condition():
                return
            self.step()
        wait_until(condition, lambda: f"the end of the wait of {actor}")

    def start(self, flavor, program):
        actor = flavor.Actor(flavor, program)
        self.actors.append(actor)
        self.wait_for_entries(actor, 1)
        return actor

    def wait_for_entries(self, actor, count):
        wait_until(lambda: len(actor.entries) >= count or actor.done, actor.__repr__, interval=0.001)
        assert not actor.done, actor

    def close(self):
        """Stop all actors together, because some waits of a thread end only when its client closes."""

        def have_stopped():
            running = [actor for actor in self.actors if not actor.done]
            for actor in running:
                actor.stop()
                self.step()
            return not running

        wait_until(have_stopped, self.actors.__repr__, interval=0.001)

    def connect(self, flavor):
        """Return an actor that keeps a client open until it leaves, and that client."""
        programs = programs_for(flavor.name)
        owner = self.start(flavor, lambda actor: programs(flavor.api, actor).keep_client(self.world.hosts))
        return owner, owner.entries[0].handle

    def start_partner(self, name):
        flavor = Trio(self.world.portal)
        _, zk = self.connect(flavor)
        self.start(flavor, lambda actor: getattr(Partners(flavor.api, actor, zk), name)())
        self.step()

    def start_wait(self, name, zk):
        programs = programs_for(self.flavor.name)
        waiter = self.start(self.flavor, lambda actor: getattr(programs(self.flavor.api, actor, zk), name)())
        if waiter.entries[0].handle == "outage":
            self.world.portal.call(self.world.server.kill)
            waiter.leave()
            self.wait_for_entries(waiter, 2)
        for _ in range(3):  # a thread that is still not waiting makes a later call, which must also end
            self.step()
        return waiter

    def refuse(self, zk):
        """Restart the server with another password, and wait until it has refused the client."""
        server = self.world.server
        self.world.portal.call(server.kill)
        server.config = replace(server.config, sasl=SaslSettings(users={SASL[0]: "new-password"}))
        self.world.portal.call(server.start)
        state = getattr(zk, "_real", zk).session.state
        self.world.pass_time_until(lambda: state.value is SessionState.AUTH_FAILED)


@pytest.fixture(params=FLAVORS)
def case(request):
    clock = MockClock()
    open_server = partial(embedded_server, tick_time=1.0, sasl=SaslSettings(users=dict([SASL])))
    with (
        Portal(clock=clock) as portal,
        as_default(portal),
        wrap_context_manager(portal, open_server) as server,
        closing(FLAVORS[request.param](portal)) as flavor,
        closing(Case(World(portal, clock, server), flavor)) as case,
    ):
        yield case


@pytest.mark.slow
@pytest.mark.parametrize("error", [ClientClosed, AuthFailed], ids=["closed", "refused"])
@pytest.mark.parametrize("name", WAITS)
def test_a_wait_ends_with_its_client(case, name, error):
    if hasattr(Partners, name):
        case.start_partner(name)
    owner, zk = case.connect(case.flavor)
    waiter = case.start_wait(name, zk)
    assert not waiter.done, waiter

    if error is ClientClosed:
        owner.leave()
        wait = wait_until if case.world.server.running else case.world.pass_time_until
        wait(lambda: owner.done)  # without a server, closing waits for a timeout
    else:
        case.refuse(zk)

    case.wait_for(lambda: waiter.done, waiter)
    assert type(waiter.error) in (error, OTHER_OUTCOMES.get(name)), waiter
