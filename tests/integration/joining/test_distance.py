"""A server joins an ensemble that is 400 ms away, and is ready only once its vote is committed."""

from __future__ import annotations

import pytest
import trio

from coord.operating.joining.discovery import DEFAULT_TIMINGS
from coord.operating.monitoring.server_view import ServerView
from tests.integration.joining.test_joining import World
from tests.support.certificates import Authority
from tests.support.extent import nightly_only
from tests.support.regions import linux_only, open_regions

pytestmark = [linux_only, pytest.mark.slow]

JOIN_SECONDS = 120


async def readiness_while_joining(machine) -> list[bool]:
    """Wait until the machine's vote is committed. Return whether it was ready whenever it was only logged."""
    seen = []
    with trio.fail_after(JOIN_SECONDS):
        while True:
            await trio.sleep(0.02)
            applied = machine.list
            if not applied.members:
                continue
            replica = machine.member.server.replica
            if replica.config.my_id not in replica.members.current.voters:
                continue
            is_ready = not ServerView(replica).awaits_vote
            if replica.config.my_id not in applied.voters:
                seen.append(is_ready)
            elif is_ready:
                return seen


@pytest.mark.parametrize("protocol", ["TLSv1.2", nightly_only("TLSv1.3"), nightly_only("plain")])
async def test_a_distant_server_joins(tmp_path, protocol):
    settings = {"tick_time_ms": 2000}
    if protocol != "plain":
        settings |= {
            "ssl_quorum": True,
            "quorum_tls": Authority(tmp_path).server_settings(protocols=(protocol,)),
        }
    async with open_regions() as regions, trio.open_nursery() as nursery:
        world = World(tmp_path, nursery, 2)
        first, second = world.machines
        first.settings = second.settings = settings
        with regions.enter("first", first.place.peer_port, first.place.election_port):
            await world.form(0)
        assert not ServerView(first.member.server.replica).awaits_vote

        regions.round_trip = 0.4
        second.timings = DEFAULT_TIMINGS
        with regions.enter("second", second.place.peer_port, second.place.election_port):
            world.start(1)
        assert set(await readiness_while_joining(second)) == {False}

        regions.round_trip = 0
        await second.stop()
        world.start(1)
        await readiness_while_joining(second)
        nursery.cancel_scope.cancel()
