"""A restarted process outwaits its dead predecessor, whose session each leader change or restart renews."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio

import coord
from coord.internal.tasks import background_task
from coord.testing import embedded_ensemble, embedded_server
from recipes import (
    CURATOR,
    BrokerIdTaken,
    BrokerInfo,
    BrokerRegistry,
    Discovery,
    EphemeralNode,
    MemberNameTaken,
    Partitioner,
    Party,
    ServiceInstance,
)
from tests.support.waiting import time_limit
from tests.unit.recipes.dead_sessions import claim_and_crash

TICK_SECONDS = 2  # the default of a real server
LISTENERS = [("PLAINTEXT", "host", 9092)]


def join(zk):
    return Party(zk, "/party", layout=CURATOR).join(b"", name="seven")


def register(zk, broker_id=7, **options):
    return BrokerRegistry(zk).register(BrokerInfo(broker_id, LISTENERS), **options)


@asynccontextmanager
async def work_on_item(zk):
    working = trio.Event()

    async def work(item, grant):
        working.set()

    async with background_task(lambda: Partitioner(zk, "/shards", [0], name="seven", settle=0.1).run(work)):
        await working.wait()
        yield


CLAIMS = {
    "party": join,
    "partitioner": work_on_item,
    "discovery": lambda zk: Discovery(zk, "/services").register(
        ServiceInstance("web", "host", 80, id="seven")
    ),
    "ephemeral znode": lambda zk: EphemeralNode(zk, "/seven").keep(),
    "broker id": register,
    "broker endpoint": lambda zk: register(zk, None),  # each call generates another id
}


async def change_leader(ensemble):
    former = await ensemble.kill_leader()
    await ensemble.wait_leader()
    await former.start()
    await ensemble.wait_leader()


@pytest.mark.sampled
@pytest.mark.parametrize("claim", CLAIMS.values(), ids=CLAIMS)
async def test_a_successor_waits_through_restarts_of_the_server(autojump_clock, claim):
    async with embedded_server(tick_time=TICK_SECONDS) as server:
        dead = await claim_and_crash(server.connect_string, claim, 10)
        restarts_ended = trio.Event()

        async def keep_restarting():
            for _ in range(12):
                await server.restart()
                await trio.sleep(5)
            assert dead in server.sessions()
            restarts_ended.set()

        async with coord.connect(server.connect_string, timeout=10) as zk, background_task(keep_restarting):
            with time_limit("the successor has the name", 100):
                async with claim(zk):
                    assert restarts_ended.is_set()


@pytest.mark.slow
async def test_a_successor_that_keeps_its_connection_waits_through_leader_changes(autojump_clock):
    async with embedded_ensemble(tick_time=TICK_SECONDS) as ensemble:
        await ensemble.wait_leader()
        follower = ensemble.members[0]  # elections prefer a higher id
        dead = await claim_and_crash(follower.connect_string, join, 10)
        async with coord.connect(follower.connect_string, timeout=10) as zk:

            async def keep_changing_leader():
                for _ in range(10):
                    await change_leader(ensemble)
                    await trio.sleep(5)
                assert dead in ensemble.sessions()

            async def fail_at_disconnect():
                await zk.session.state.wait_transition()
                pytest.fail("the client has lost its connection")

            async with background_task(keep_changing_leader), background_task(fail_at_disconnect):
                begin = trio.current_time()
                with time_limit("the successor has the name", 100):
                    async with join(zk):
                        assert trio.current_time() - begin > 50


@pytest.mark.slow
@pytest.mark.parametrize("timeout", [0.5, 1, 4, 6, 40])
async def test_a_successor_may_connect_just_after_a_leader_change(autojump_clock, timeout):
    async with embedded_ensemble(tick_time=TICK_SECONDS, min_session_timeout=0.5) as ensemble:
        dead = await claim_and_crash(ensemble.members[0].connect_string, join, timeout)
        for member in ensemble.members:
            await member.kill()
        for member in ensemble.members:
            await member.start()
        await ensemble.wait_leader()
        async with coord.connect(ensemble.connect_string, timeout=timeout) as zk:
            assert dead in ensemble.sessions()
            with time_limit("the successor has the name", 2 * timeout + 5):
                async with join(zk):
                    assert dead not in ensemble.sessions()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("claim", "error", "earliest", "latest"),
    [(join, MemberNameTaken, 30, 55), (lambda zk: register(zk, takeover_seconds=12), BrokerIdTaken, 12, 13)],
    ids=["default", "explicit limit"],
)
async def test_a_live_duplicate_is_refused_after_a_leader_change(
    autojump_clock, claim, error, earliest, latest
):
    async with embedded_ensemble(tick_time=TICK_SECONDS) as ensemble:
        hosts = ensemble.members[0].connect_string

        async def change_leader_later():
            await trio.sleep(5)
            await change_leader(ensemble)

        async with (
            coord.connect(hosts, timeout=10) as owner,
            coord.connect(hosts, timeout=10) as duplicate,
            claim(owner),
            background_task(change_leader_later),
        ):
            begin = trio.current_time()
            with time_limit("the duplicate is refused", latest), pytest.raises(error):
                async with claim(duplicate):
                    pytest.fail("claimed")
            assert trio.current_time() - begin >= earliest
