"""On Apache ZooKeeper, too, a restarted process outwaits its predecessor, and a live duplicate is refused."""

from __future__ import annotations

import pytest
import trio

import coord
from coord.internal.tasks import background_task
from recipes import CURATOR, MemberNameTaken, Party
from tests.support.servers import Implementation, ServerProcess
from tests.support.waiting import time_limit
from tests.unit.recipes.dead_sessions import claim_and_crash

pytestmark = pytest.mark.java

TIMEOUT = 4
TAKEOVER_SECONDS = 2 * TIMEOUT + 5


@pytest.fixture
def zookeeper(tmp_path):
    with ServerProcess(tmp_path, implementation=Implementation.ZOOKEEPER) as server:
        yield server


def join(zk):
    return Party(zk, "/party", layout=CURATOR).join(b"", name="seven")


async def test_a_successor_waits_through_restarts_of_the_server(zookeeper):
    await claim_and_crash(zookeeper.hosts, join, TIMEOUT)
    end = trio.current_time() + TAKEOVER_SECONDS + TIMEOUT

    async def keep_restarting():
        while trio.current_time() < end:
            await trio.sleep(1)
            await trio.to_thread.run_sync(zookeeper.restart)

    async with coord.connect(zookeeper.hosts, timeout=TIMEOUT) as zk, background_task(keep_restarting):
        with time_limit("the successor has the name", 90):
            async with join(zk):
                assert trio.current_time() > end


async def test_a_live_duplicate_is_refused(zookeeper):
    async with (
        coord.connect(zookeeper.hosts, timeout=30) as owner,
        coord.connect(zookeeper.hosts, timeout=TIMEOUT) as duplicate,
        join(owner),
    ):
        with time_limit("the duplicate is refused", 3 * TAKEOVER_SECONDS), pytest.raises(MemberNameTaken):
            async with join(duplicate):
                pytest.fail("joined")
