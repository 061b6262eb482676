"""The real local server defers the syncs of ephemeral state, but never the writes."""

from __future__ import annotations

import os
import signal

import pytest

import coord
from coord.storage.segments import scan_segment
from recipes import Lock
from tests.integration.local.local_servers import ask_until_answered, servers_of
from tests.support.waiting import until


@pytest.mark.slow
async def test_an_unsynced_lock_survives_a_killed_server(directory):
    async with coord.connect(f"local:{directory}", timeout=40) as zk:
        await zk.create("/lock")
        (server,) = servers_of(directory)
        (segment,) = (directory / "coord/log").iterdir()

        async def defers_syncs():
            """A record shows how far the log was synced before it. The periodic sync may interfere."""
            start = scan_segment(segment, sealed=False).end
            async with Lock(zk, "/lock"):
                pass
            return scan_segment(segment, sealed=False).durable_end <= start

        await until(defers_syncs, "a lock is acquired and released without a sync")
        async with Lock(zk, "/lock") as grant:
            os.kill(server, signal.SIGKILL)
            await ask_until_answered(zk)
            assert server not in servers_of(directory)
            async with coord.connect(f"local:{directory}") as other:
                (holder,) = await other.children("/lock")
                assert (await other.exists(f"/lock/{holder}")).ephemeral_owner == zk.session.id
            assert not grant.lost
        async with Lock(zk, "/lock") as later:
            assert later.token > grant.token
