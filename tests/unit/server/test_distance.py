"""Members and clients that are 400 ms apart work with the shipped settings, and with the real handshakes.

These tests run in virtual time. A join needs disks, so its test is in ``tests/integration/joining``.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

import coord
from coord.internal.guest.randomness import system_random
from coord.replica.members.peer_info import PeerInfo
from coord.security.sasl_settings import SaslSettings
from coord.server.startup.recovery import PEER_WAIT_MS
from coord.testing import embedded_ensemble
from coord.zab.interfaces import Epochs
from coord.zab.timing import Timing
from tests.support.certificates import Authority
from tests.support.regions import linux_only, open_regions
from tests.support.repeatable import repeatable
from tests.unit.server.members import Ensemble, configs_of

pytestmark = linux_only

FAR = 0.4
TICK_SECONDS = 2
ZAB_TICK_MS = 50
LOGIN = ("bob", "secret")


@pytest.fixture(params=["plain", "TLSv1.2", "TLSv1.3"])
def tls(request, tmp_path):
    if request.param == "plain":
        return None
    return Authority(tmp_path).server_settings(protocols=(request.param,))


@pytest.fixture
def clock(autojump_clock):
    with repeatable(0, autojump_clock):
        yield autojump_clock


@pytest.fixture
async def regions():
    async with open_regions() as opened:
        yield opened


async def start_in_its_region(member, regions):
    line = member.config.own_line
    with regions.enter(member.id, line.peer_port, line.election_port, member.port):
        await member.start()


@asynccontextmanager
async def ensemble_in(regions, tls, size=3):
    """Yield a running ensemble in which each member has a region of its own, named by its id."""
    settings = (
        {"ssl_quorum": True, "quorum_tls": tls, "client_port_unification": True, "tls": tls} if tls else {}
    )
    sasl = SaslSettings(users=dict([LOGIN]))
    async with embedded_ensemble(size, tick_time=TICK_SECONDS, sasl=sasl, **settings) as ensemble:
        for member in ensemble.members:
            await member.kill()
        for member in ensemble.members:
            await start_in_its_region(member, regions)
        await leader_within(5, ensemble)
        yield ensemble


async def leader_within(seconds, ensemble):
    with trio.fail_after(seconds):
        return await ensemble.wait_leader()


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "stop", "partition"])
async def test_a_failover_a_return_and_a_clients_start(clock, regions, tls, fault):
    async with ensemble_in(regions, tls) as ensemble:
        regions.round_trip = FAR
        former = ensemble.leader
        if fault == "partition":
            ensemble.partition(former)
        else:
            await getattr(former, fault)()
        assert await leader_within(8, ensemble) is not former

        await former.kill()
        ensemble.heal()
        await start_in_its_region(former, regions)
        assert await leader_within(15, ensemble) is not former

        async with coord.connect(former.connect_string, tls=tls, sasl=LOGIN, start_timeout=4) as zk:
            await zk.create("/a")


@pytest.mark.slow
async def test_a_leader_is_elected_in_round_robin(clock, regions, tls):
    """A follower then learns of the result later, so the leader waits longest for its link."""
    async with ensemble_in(regions, tls) as ensemble:
        regions.round_trip = FAR
        former = await ensemble.kill_leader()
        with ensemble.partition(next(member for member in ensemble.members if member is not former)):
            await trio.sleep(3)
        await leader_within(10, ensemble)


@pytest.mark.slow
@pytest.mark.parametrize("near", [0.002, 0.08, 0.15])
async def test_a_near_follower_waits_for_a_distant_one(clock, regions, tls, near):
    async with ensemble_in(regions, tls, size=5) as ensemble:
        regions.round_trip = FAR
        await ensemble.kill_leader()
        lost, _, *neighbors = (member for member in ensemble.members if member.running)
        await lost.kill()
        regions.exceptions[frozenset(member.id for member in neighbors)] = near
        await leader_within(5, ensemble)


@pytest.mark.slow
@pytest.mark.parametrize("round_trip", [0.55, 0.7])
async def test_beyond_the_limit_the_log_names_a_setting_that_helps(clock, regions, caplog, round_trip):
    async with ensemble_in(regions, None) as ensemble:
        regions.round_trip = round_trip
        await ensemble.kill_leader()
        await trio.sleep(31)
        assert ensemble.leader is None
        assert any("increase heartbeatInterval" in str(vars(record)) for record in caplog.records)

        for member in ensemble.members:
            await member.kill()
            member.config = replace(member.config, heartbeat_ms=300)
            await start_in_its_region(member, regions)
        await leader_within(20, ensemble)


# -- observers and empty members, which need no complete server -------------------------------------------


def bare_ensemble(configs, tls, nursery):
    configs = {
        member_id: replace(config, ssl_quorum=bool(tls), quorum_tls=tls)
        for member_id, config in configs.items()
    }
    ensemble = Ensemble(configs, nursery)
    for member in ensemble.members.values():
        member.tick_seconds = ZAB_TICK_MS / 1000
    return ensemble


async def start_together(ensemble, regions, *ids):
    for member_id in ids:
        line = ensemble.members[member_id].config.own_line
        with regions.enter(ids, line.peer_port, line.election_port):
            await ensemble.start(member_id)


@pytest.mark.slow
async def test_an_observer_joins(clock, regions, tls):
    regions.round_trip = FAR
    async with trio.open_nursery() as nursery:
        ensemble = bare_ensemble(configs_of(4, observers=1), tls, nursery)
        await start_together(ensemble, regions, 1, 2, 3)
        await start_together(ensemble, regions, 4)
        with trio.fail_after(10):
            await ensemble.leader()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("delay", [0.001, 0.5])
async def test_an_empty_member_is_contacted_before_it_bootstraps(clock, regions, tls, monkeypatch, delay):
    """Member 1 has an outdated list without the others. It starts `delay` seconds after it has refused a
    connection of member 2, whose pauses are as long as possible."""
    monkeypatch.setattr(system_random, "uniform", max)
    regions.round_trip = FAR
    async with trio.open_nursery() as nursery:
        configs = configs_of(2)
        configs[1] = replace(configs[1], members={1: configs[1].own_line})
        ensemble = bare_ensemble(configs, tls, nursery)
        for member in ensemble.members.values():
            member.info = PeerInfo(feature_level=2, feature_level_max=2)
        empty = ensemble.members[1]
        empty.epochs = Epochs(0, 0, recovering=True)
        empty.timing = Timing(bootstrap_delay=PEER_WAIT_MS // ZAB_TICK_MS)
        await start_together(ensemble, regions, 2)
        await regions.refusals.wait_value(10)
        await trio.sleep(delay)

        await start_together(ensemble, regions, 1)
        await ensemble.until(lambda: not empty.peer.epochs.recovering)
        assert 2 in empty.network.peer_infos
        nursery.cancel_scope.cancel()
