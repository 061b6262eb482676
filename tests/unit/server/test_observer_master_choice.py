"""An observer looks for an observer master among followers that are silent, slow or not established yet."""

from __future__ import annotations

import sys
from contextlib import suppress
from dataclasses import replace
from functools import partial

import pytest
import trio

from coord.replica.members.peer_info import PeerRejected
from coord.server.network.handshake import Identity, Purpose, accept_handshake
from coord.server.network.member_addresses import (
    ATTEMPTS_BEFORE_LEADER,
    ATTEMPTS_PER_FOLLOWER,
    pick_follower,
)
from coord.zab.timing import Timing
from tests.support.servers import free_ports
from tests.unit.server.members import TICK_SECONDS, configs_of, running_ensemble

pytestmark = pytest.mark.skipif(
    sys.platform == "darwin", reason="on macOS, the loopback interface has one address"
)

OBSERVER = 4
TIMEOUT_SECONDS = Timing().handshake_timeout * TICK_SECONDS


def host_of(member):
    return f"127.0.0.{member}"


class Masters:
    """Stands between the observer and the two followers, and decides how each follower's port behaves."""

    def __init__(self, ensemble, nursery, leader, *, dialed_port, real_port):
        self._ensemble = ensemble
        self._nursery = nursery
        self._dialed_port = dialed_port
        self._real_port = real_port
        self.leader = leader
        followers = sorted({1, 2, 3} - {leader})
        self.first = pick_follower(OBSERVER, 0, followers)
        self.second = pick_follower(OBSERVER, 1, followers)
        self.attempts = []
        """The follower at which each of the observer's connections has arrived."""

    async def join(self, first, second):
        """Start the observer, and return the member that it replicates from. The arguments handle the
        connections to the follower that it tries first, and to the other one."""
        for member, handler in ((self.first, first), (self.second, second)):
            serve = partial(self._serve, member, handler)
            await self._nursery.start(partial(trio.serve_tcp, serve, self._dialed_port, host=host_of(member)))
        await self._ensemble.start(OBSERVER)
        await self._ensemble.leader()
        return self._ensemble.members[OBSERVER].peer.role.link.member

    async def _serve(self, member, handler, stream):
        self.attempts.append(member)
        with suppress(trio.BrokenResourceError, PeerRejected):
            await handler(member, stream)

    async def working(self, member, stream):
        async def copy(source, sink):
            with suppress(trio.BrokenResourceError):
                async for data in source:
                    await sink.send_all(data)
            nursery.cancel_scope.cancel()

        follower = await trio.open_tcp_stream(host_of(member), self._real_port)
        async with follower, trio.open_nursery() as nursery:
            nursery.start_soon(copy, stream, follower)
            nursery.start_soon(copy, follower, stream)

    async def slow(self, member, stream):
        await trio.sleep(0.8 * TIMEOUT_SECONDS)
        await self.working(member, stream)


async def silent(member, stream):
    await trio.sleep_forever()


async def not_established(member, stream):
    await accept_handshake(stream, Identity(member, None), Purpose.PEER, {OBSERVER})


async def silent_after_the_handshake(member, stream):
    await not_established(member, stream)
    await trio.sleep_forever()


async def closes_without_an_answer(member, stream):
    await trio.sleep(0.3 * TIMEOUT_SECONDS)


@pytest.fixture
async def masters(autojump_clock, nursery):
    configs = configs_of(4, observers=1)
    dialed_port, real_port = free_ports(2)
    members = {one: member._replace(host=host_of(one)) for one, member in configs[1].members.items()}
    for one, config in configs.items():
        port = dialed_port if one == OBSERVER else real_port
        configs[one] = replace(config, members=members, observer_master_port=port)
    async with running_ensemble(configs) as ensemble:
        await ensemble.stop(OBSERVER)
        leader = await ensemble.leader()
        yield Masters(ensemble, nursery, leader.my_id, dialed_port=dialed_port, real_port=real_port)


@pytest.mark.sampled
@pytest.mark.parametrize("fault", [silent, silent_after_the_handshake, closes_without_an_answer])
async def test_a_follower_that_does_not_answer_gets_one_attempt(masters, fault):
    assert await masters.join(fault, masters.working) == masters.second
    assert masters.attempts == [masters.first, masters.second]


@pytest.mark.slow
async def test_a_follower_that_is_not_established_gets_several_attempts(masters):
    assert await masters.join(not_established, masters.working) == masters.second
    assert masters.attempts[:ATTEMPTS_PER_FOLLOWER] == [masters.first] * ATTEMPTS_PER_FOLLOWER
    assert set(masters.attempts[ATTEMPTS_PER_FOLLOWER:]) == {masters.second}  # A busy machine may need two.


@pytest.mark.slow
@pytest.mark.parametrize("fault", [silent, not_established, closes_without_an_answer])
async def test_a_follower_on_a_slow_link_gets_the_whole_timeout(masters, fault):
    assert await masters.join(fault, masters.slow) == masters.second


@pytest.mark.slow
async def test_the_leader_serves_an_observer_that_no_follower_answers(masters):
    assert await masters.join(silent, silent) == masters.leader
    assert len(masters.attempts) == ATTEMPTS_BEFORE_LEADER - 1
