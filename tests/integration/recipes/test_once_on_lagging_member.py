"""`Once` decides without its lock that a turn is done, so it must not rely on an outdated member."""

from __future__ import annotations

import pytest

from recipes import Once
from tests.support.ensemble.processes import three_members

LAG_SECONDS = 0.3


@pytest.mark.slow
async def test_a_lagging_member_sees_completed_turns_and_deleted_jobs(tmp_path):
    async with three_members(tmp_path, proxied=True) as ensemble:
        leader = await ensemble.leader()
        lagging = ensemble.followers(leader)[0]
        async with ensemble.connect(leader) as zk, ensemble.connect(lagging) as late:
            ensemble.proxy.delay(leader, lagging, LAG_SECONDS)
            async with Once(zk, "/job").turn("v1") as grant:
                assert grant
            async with Once(zk, "/job").turn("v2"), Once(late, "/job").turn("v1", wait=False) as grant:
                assert grant is None

            await late.sync()
            await zk.delete_recursive("/job")
            async with Once(late, "/job").turn("v1") as grant:
                assert grant
