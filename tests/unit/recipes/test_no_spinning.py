"""No recipe spins if one kind of request fails every time. Its requests must slow down, or it must raise."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

import coord
import recipes
from coord.errors import ErrorCode
from coord.recipes.cyclic_barrier.layout import encode_member
from coord.testing import embedded_server
from coord.wire.records import Op
from tests.conformance.adapters import ADAPTERS, Lock
from tests.support.brief_actor import BriefActor
from tests.support.faulty_relay import Relay, open_relay
from tests.support.proxy import open_proxy

pytestmark = pytest.mark.usefixtures("autojump_clock")

SECONDS = 3
REPETITIONS_MAX = 100
"""How often the failing request may be sent in `SECONDS`. A spinning loop exceeds this in no time."""

CLOSED = "closed"
CONFLICTS = {
    Op.CREATE: (ErrorCode.NO_NODE, ErrorCode.NODE_EXISTS),
    Op.CREATE2: (ErrorCode.NO_NODE, ErrorCode.NODE_EXISTS),
    Op.CREATE_CONTAINER: (ErrorCode.NO_NODE, ErrorCode.NODE_EXISTS),
    Op.SET_DATA: (ErrorCode.NO_NODE, ErrorCode.BAD_VERSION),
    Op.DELETE: (ErrorCode.NOT_EMPTY, ErrorCode.BAD_VERSION),
    Op.MULTI: (ErrorCode.NO_NODE, ErrorCode.NODE_EXISTS, ErrorCode.BAD_VERSION),
    Op.GET_DATA: (ErrorCode.NO_NODE,),
    Op.GET_CHILDREN: (ErrorCode.NO_NODE,),
    Op.GET_CHILDREN2: (ErrorCode.NO_NODE,),
}


class SpinDetector(Relay):
    """Cancels `scope` when `op` was sent too often, because virtual time stands still while a loop spins."""

    op = None
    scope = None

    @property
    def has_spun(self):
        return self.count(self.op) > REPETITIONS_MAX

    def on_request(self, op):
        if op == self.op and self.has_spun:
            self.scope.cancel()


async def run_recipe(server, adapter, path, op=None, fault=None):
    """Use the recipe while `op` fails, together with a peer that has a sound connection. Return the relay."""

    async def run(zk, program):
        with suppress(*recipes.RECIPE_ERRORS, ExceptionGroup):
            await getattr(adapter(recipes, zk, path, BriefActor(), {}), program)()

    async with (
        open_relay(server.connect_string, SpinDetector) as relay,
        coord.connect(relay.hosts) as zk,
        coord.connect(server.connect_string) as peer,
    ):
        if fault is CLOSED:
            relay.closes_at.add(op)
        elif fault is not None:
            relay.errors[op] = fault
        relay.op = op
        with trio.move_on_after(SECONDS) as relay.scope:
            async with trio.open_nursery() as nursery:
                if adapter.needs_partner:
                    nursery.start_soon(run, peer, "allow")
                await run(zk, "use")
                await zk.janitor.idle()
                nursery.cancel_scope.cancel()
    return relay


async def spinning_faults(adapter, faults_of):
    """Inject each fault into each kind of request that the recipe sends. Return those that make it spin."""
    async with embedded_server() as server:
        sound = await run_recipe(server, adapter, "/sound/recipe")
        ops = sorted({Op(op) for op, _ in sound.requests} - {Op.PING, Op.CLOSE_SESSION})
        assert ops
        return [
            (op, fault)
            for op in ops
            for fault in faults_of(op)
            if (await run_recipe(server, adapter, f"/{op}{fault}/recipe", op, fault)).has_spun
        ]


async def test_a_lock_does_not_spin_on_lost_connections():
    assert await spinning_faults(Lock, lambda op: (CLOSED,)) == []


@pytest.mark.parametrize(
    ("op", "error"),
    [
        (Op.CREATE, ErrorCode.NODE_EXISTS),
        (Op.GET_CHILDREN, ErrorCode.NO_NODE),
        (Op.GET_CHILDREN2, ErrorCode.NO_NODE),
    ],
)
async def test_the_organizer_of_a_cyclic_barrier_slows_down_and_recovers(op, error):
    async def pass_barrier():
        async with recipes.CyclicBarrier(zk, "/barrier", 1):
            pass

    async with (
        embedded_server() as server,
        open_relay(server.connect_string, SpinDetector) as relay,
        coord.connect(relay.hosts) as zk,
    ):
        await pass_barrier()  # this creates the parents
        relay.errors[op] = error
        relay.op = op
        with trio.fail_after(2 * SECONDS), trio.CancelScope() as relay.scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(pass_barrier)
                await trio.sleep(SECONDS)
                relay.errors.clear()
        assert not relay.has_spun


async def test_the_organizer_of_a_cyclic_barrier_does_not_pause_because_candidates_leave():
    async def pass_barrier():
        async with recipes.CyclicBarrier(zk, "/barrier", 1):
            pass

    async with (
        embedded_server() as server,
        open_proxy(server.connect_string) as proxy,
        coord.connect(proxy.hosts) as zk,
        coord.connect(server.connect_string) as peer,
    ):
        members = "/barrier/cyclic-barrier/members"
        async with recipes.CyclicBarrier(peer, "/barrier", 1):
            (name,) = await peer.children(members)
            prefix = f"{members}/{name[:-10]}"
            leavers = [
                await peer.create(prefix, encode_member(None, b""), sequential=True) for _ in range(22)
            ]
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(pass_barrier)
            for leaver in leavers:
                await proxy.hold(Op.GET_CHILDREN).wait()  # the organizer has chosen the oldest candidate
                await peer.delete(leaver)
                proxy.let_pass()
        assert trio.current_time() - began < 0.5


@pytest.mark.parametrize(
    ("op", "error", "is_used_up"),
    [
        pytest.param(Op.CREATE, ErrorCode.NODE_EXISTS, False, id="creating its znodes"),
        pytest.param(Op.SET_DATA, ErrorCode.NO_NODE, True, id="estimating the ages of permits"),
        pytest.param(Op.EXISTS, ErrorCode.NO_NODE, True, id="watching its log"),
    ],
)
async def test_a_rate_limiter_slows_down_and_recovers(op, error, is_used_up):
    async with (
        embedded_server() as server,
        open_relay(server.connect_string, SpinDetector) as relay,
        coord.connect(relay.hosts) as zk,
        coord.connect(server.connect_string) as peer,
    ):
        if is_used_up:
            await recipes.RateLimiter(peer, "/limiter", 1, 2 * SECONDS).acquire()
        relay.errors[op] = error
        relay.op = op
        with trio.fail_after(4 * SECONDS), trio.CancelScope() as relay.scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(recipes.RateLimiter(zk, "/limiter", 1, 2 * SECONDS).acquire)
                await trio.sleep(SECONDS)
                relay.errors.clear()
        assert 1 < relay.count(op) <= REPETITIONS_MAX


@pytest.mark.nightly
@pytest.mark.parametrize("adapter", ADAPTERS, ids=lambda adapter: adapter.__name__)
async def test_no_recipe_spins_on_lost_connections_or_sessions(adapter):
    assert await spinning_faults(adapter, lambda op: (CLOSED, ErrorCode.SESSION_EXPIRED)) == []


@pytest.mark.nightly
@pytest.mark.parametrize("adapter", ADAPTERS, ids=lambda adapter: adapter.__name__)
async def test_no_recipe_spins_on_conflicts(adapter):
    spinning = await spinning_faults(adapter, lambda op: CONFLICTS.get(op, ()))
    if adapter.recipe == "Counter":  # its own pause is a multiple of a round trip, which takes no time here
        spinning.remove((Op.SET_DATA, ErrorCode.BAD_VERSION))
    assert spinning == []
