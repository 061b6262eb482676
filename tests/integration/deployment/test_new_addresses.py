"""Static members find each other again when their host names get new IP addresses, as in containers."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.support.resolvers import Names
from tests.unit.server.members import configs_of, running_ensemble


@pytest.mark.slow
async def test_members_find_one_that_has_a_new_address() -> None:
    names, configs = Names(), configs_of(3)
    members = {
        member_id: member._replace(host=f"zk-{member_id}") for member_id, member in configs[1].members.items()
    }
    async with running_ensemble(
        {member_id: replace(config, members=members) for member_id, config in configs.items()}
    ) as zk:
        await zk.leader()
        await zk.stop(3)
        names.addresses["zk-3"] = "127.0.0.3"
        leader = await zk.leader()
        zxid = leader.propose(b"while zk-3 is away")
        await zk.start(3)
        await zk.until(lambda: zk.all_committed(zxid))
        await zk.stop(2)
        # Both have the same history: 3 is elected, and 1 has to connect to its new address.
        assert (await zk.leader()).my_id == 3
