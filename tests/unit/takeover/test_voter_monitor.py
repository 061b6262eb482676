"""A ZooKeeper member counts as stopped when its machine refuses connections to its election port."""

from __future__ import annotations

import trio
import trio.testing

from coord.config.membership import Membership
from coord.operating.takeover.zookeeper_connections import REOPENING_SECONDS, VoterMonitor

MEMBERS = Membership.from_text("".join(f"server.{number}=zk{number}:2888:3888\n" for number in (1, 2, 3)))


async def test_ports_that_are_opened_again(autojump_clock: trio.testing.MockClock) -> None:
    """All members reopen their ports after a reconfiguration."""

    async def refuse(host: str, port: int) -> None:
        return None

    voters = VoterMonitor(refuse, 1 << 30, lambda: None)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(voters.run)
        voters.set_membership(MEMBERS, has_changed=False)
        await trio.testing.wait_all_tasks_blocked()
        assert voters.has_lost_quorum
        voters.set_membership(MEMBERS, has_changed=True)
        await trio.sleep(REOPENING_SECONDS / 2)
        assert not voters.has_lost_quorum
        await trio.sleep(REOPENING_SECONDS)
        assert voters.has_lost_quorum, "they have ended"
        nursery.cancel_scope.cancel()
