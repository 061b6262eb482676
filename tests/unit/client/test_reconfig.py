"""`Client.reconfig`: a program changes the members of its ensemble, which runs in this process."""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

import coord
from coord.testing import EmbeddedEnsemble, embedded_ensemble, embedded_server
from tests.support.waiting import time_limit, until

CONFIG = "/zookeeper/config"
SUPER = ("digest", "super:secret")
DIGEST = f"super:{base64.b64encode(hashlib.sha1(SUPER[1].encode()).digest()).decode()}"


def ids(members: bytes) -> list[int]:
    return [int(member_id) for member_id in re.findall(rb"^server\.(\d+)=", members, re.MULTILINE)]


def line(members: bytes, member_id: int) -> str:
    """Return the member's line with an address for clients, which the first members' lines lack."""
    found = re.search(rf"^server\.{member_id}=.*$", members.decode(), re.MULTILINE)
    assert found is not None
    return f"{found[0].partition(';')[0]};127.0.0.1:{2180 + member_id}"


@asynccontextmanager
async def ensemble_of_three() -> AsyncIterator[tuple[EmbeddedEnsemble, coord.Client]]:
    """An ensemble, and a client that may change its members."""
    with time_limit("the ensemble is reconfigured"):
        async with (
            embedded_ensemble(reconfig_enabled=True, super_digest=DIGEST) as ensemble,
            coord.connect(ensemble.connect_string, auth=[SUPER]) as zk,
        ):
            yield ensemble, zk


@pytest.mark.slow
async def test_members_leave_join_and_are_replaced() -> None:
    async with ensemble_of_three() as (_, zk):
        first, _ = await zk.get(CONFIG, linearizable=True)
        assert ids(first) == [1, 2, 3]
        fewer, stat = await zk.reconfig(leaving="3")
        assert ids(fewer) == [1, 2]
        assert f"version={stat.mzxid:x}".encode() in fewer
        assert await zk.get(CONFIG, linearizable=True) == (fewer, stat)
        again, stat = await zk.reconfig(joining=line(first, 3), from_config=stat.mzxid)
        assert ids(again) == [1, 2, 3]
        assert line(first, 3).encode() in again
        all_lines = ",".join(line(first, member_id) for member_id in (2, 3))

        async def replace_members() -> tuple[bytes, coord.Stat] | None:
            try:
                return await zk.reconfig(None, None, all_lines, stat.mzxid)
            except coord.NewConfigNoQuorum:
                return None

        others, _ = await until(replace_members, "member 3 has caught up", interval=0.1)
        assert ids(others) == [2, 3]


@pytest.mark.slow
async def test_what_is_refused_changes_nothing() -> None:
    async with ensemble_of_three() as (ensemble, zk):
        before, stat = await zk.get(CONFIG, linearizable=True)
        with pytest.raises(coord.BadVersion, match="reconfig"):
            await zk.reconfig(leaving="3", from_config=stat.mzxid - 1)
        with pytest.raises(coord.BadArguments):
            await zk.reconfig(joining="server.4=nobody")
        absent_servers = ",".join(
            f"server.{member_id}=127.0.0.1:{member_id}:1{member_id};2{member_id}"
            for member_id in (4, 5, 6, 7)
        )
        with pytest.raises(coord.NewConfigNoQuorum):
            await zk.reconfig(joining=absent_servers)
        async with coord.connect(ensemble.connect_string) as anybody:
            with pytest.raises(coord.NoAuth):
                await anybody.reconfig(leaving="3")
        for never_sent in ({"from_config": 1 << 63}, {"leaving": "\udcff"}):
            with pytest.raises(coord.BadArguments, match=r"from_config|UTF-8"):
                await zk.reconfig(**never_sent)
        assert await zk.get(CONFIG, linearizable=True) == (before, stat)


async def test_a_standalone_server_has_no_members_to_change() -> None:
    async with embedded_server(reconfig_enabled=True) as server, coord.connect(server.connect_string) as zk:
        with pytest.raises(coord.Unimplemented):
            await zk.reconfig(leaving="3")


async def test_reconfig_ignores_the_chroot() -> None:
    async with (
        ensemble_of_three() as (ensemble, _),
        coord.connect(f"{ensemble.connect_string}/app", auth=[SUPER]) as zk,
    ):
        assert ids((await zk.reconfig(leaving="2"))[0]) == [1, 3]


@pytest.mark.parametrize("name", ["joining", "leaving", "new_members"])
@pytest.mark.parametrize("items", [["4"], []])
async def test_a_list_is_refused_with_advice(name: str, items: list[str]) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        with pytest.raises(TypeError, match=rf"{name} must be a string.*commas, got \["):
            await zk.reconfig(**{name: items})
