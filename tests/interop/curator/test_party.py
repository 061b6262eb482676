"""coord's parties with Curator's GroupMember on one path."""

from __future__ import annotations

from functools import partial
from typing import Any

import pytest

import coord
from coord import Client
from recipes import CURATOR, MemberNameTaken, Party
from tests.interop.curator.driver import Curator, CuratorClient, needs_curator
from tests.support.waiting import time_limit, until

pytestmark = needs_curator

PATH = "/service/members"


def ours(zk: Client) -> Party:
    return Party(zk, PATH, layout=CURATOR)


async def has_members(party: Any, expected: dict[str, str]) -> bool:
    return await party.members() == expected


async def until_members(zk: Client, **expected: str) -> None:
    with time_limit("the party has the expected members"):
        async with ours(zk).watch() as changes:
            async for view in changes:
                if {member.name: member.data.decode() for member in view} == expected:
                    return


async def test_both_see_who_is_there(zk: Client, java: CuratorClient) -> None:
    theirs = await java.member(PATH, "theirs", "host8")
    await theirs.start()
    await until_members(zk, theirs="host8")
    async with ours(zk).join(b"host7", name="ours"):
        await until_members(zk, theirs="host8", ours="host7")
        await until(partial(has_members, theirs, {"theirs": "host8", "ours": "host7"}))
    await until(partial(has_members, theirs, {"theirs": "host8"}))
    await theirs.close()
    await until_members(zk)


async def test_they_come_back_in_a_new_session(zk: Client, curator: Curator, hosts: str) -> None:
    async with curator.client(hosts) as java:
        theirs = await java.member(PATH, "theirs", "host8")
        await theirs.start()
        await until_members(zk, theirs="host8")
        (before,) = await ours(zk).members()
        await java.expire()
        with time_limit("Curator's member is back"):
            async with ours(zk).watch() as changes:
                async for view in changes:
                    if any(member.czxid > before.czxid for member in view):
                        break
        await theirs.close()


async def test_a_name_is_one_members(zk: Client, java: CuratorClient, hosts: str) -> None:
    """The test waits for Curator's member, as long as a dead session may take to expire."""
    theirs = await java.member(PATH, "theirs", "host8")
    await theirs.start()
    await until_members(zk, theirs="host8")
    async with coord.connect(hosts, timeout=2) as impatient:
        with pytest.raises(MemberNameTaken):
            async with ours(impatient).join(b"host7", name="theirs"):
                raise AssertionError("the name is taken")
    await until_members(zk, theirs="host8")
