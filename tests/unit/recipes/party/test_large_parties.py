"""Joining a large party transfers a few names, and still detects members of another layout."""

from __future__ import annotations

from collections.abc import Iterable
from uuid import uuid4

import pytest

import coord
from coord import Client
from coord.recipes.party.layout import PARTY_LAYOUTS, SERVICES, member_znode_name
from coord.testing import embedded_ensemble
from recipes import CURATOR, KAZOO, KAZOO_SHALLOW, Layout, LayoutConflict, Party
from tests.support.ensemble.lag import lagging_for
from tests.support.proxy import open_proxy

PATH = "/party"
MEMBERS = 200


def member_names(layout: Layout, count: int = MEMBERS) -> list[str]:
    return [member_znode_name(layout, uuid4().hex, b"", name_in(layout)) for _ in range(count)]


def name_in(layout: Layout) -> str | None:
    return str(uuid4()) if layout in (CURATOR, SERVICES) else None


async def create(zk: Client, names: Iterable[str], *, ephemeral: bool = True) -> None:
    await zk.ensure_path(PATH)
    async with zk.transaction() as transaction:
        for name in names:
            transaction.create(f"{PATH}/{name}", ephemeral=ephemeral)


async def cost_of_joining(hosts: str, layout: Layout) -> tuple[int, int]:
    """Return the number of requests and the bytes of their replies."""
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as zk,
        Party(zk, PATH, layout=layout).join(name=name_in(layout)),
    ):
        return len(proxy.requests), proxy.reply_bytes


@pytest.mark.parametrize("layout", [*PARTY_LAYOUTS, SERVICES], ids=lambda layout: layout.name)
async def test_joining_does_not_download_the_members(hosts: str, zk: Client, layout: Layout) -> None:
    await create(zk, member_names(layout, 1))
    requests_if_small, _ = await cost_of_joining(hosts, layout)
    await create(zk, member_names(layout))
    requests, size = await cost_of_joining(hosts, layout)
    assert size < 1500
    assert requests <= requests_if_small + (layout == CURATOR)


@pytest.mark.parametrize("stray", ["+leader", "leader"], ids=["first", "last"])
async def test_another_znode_does_not_make_joining_expensive(hosts: str, zk: Client, stray: str) -> None:
    await create(zk, [stray, *member_names(KAZOO)])
    _, size = await cost_of_joining(hosts, KAZOO)
    assert size < 1500


@pytest.mark.parametrize("count", [1, MEMBERS])
@pytest.mark.parametrize(
    ("theirs", "ours", "persistent"),
    [
        (CURATOR, KAZOO, []),
        (KAZOO_SHALLOW, KAZOO, []),
        (KAZOO, KAZOO_SHALLOW, []),
        (KAZOO, CURATOR, []),
        (KAZOO, SERVICES, []),
        (CURATOR, KAZOO, ["+stale__party__"]),
        (KAZOO, SERVICES, ["+config"]),
        (CURATOR, KAZOO, [f"+config{number}" for number in range(20)]),
        (KAZOO, CURATOR, [f"+config{number}" for number in range(20)]),
    ],
    ids=lambda value: value.name if isinstance(value, Layout) else str(len(value)),
)
async def test_members_with_another_layout_are_refused(
    hosts: str, zk: Client, theirs: Layout, ours: Layout, persistent: list[str], count: int
) -> None:
    await create(zk, member_names(theirs, count))
    await create(zk, persistent, ephemeral=False)
    async with coord.connect(hosts, timeout=30) as newcomer:
        with pytest.raises(LayoutConflict):
            async with Party(newcomer, PATH, layout=ours).join(name=name_in(ours)):
                pytest.fail("joined")


async def test_a_member_behind_many_other_znodes_permits_joining(hosts: str, zk: Client) -> None:
    await create(zk, [*member_names(CURATOR), "last__party__"])
    async with coord.connect(hosts, timeout=30) as newcomer, Party(newcomer, PATH).join() as me:
        assert me.present.value


@pytest.mark.slow
async def test_a_lagging_member_admits_the_same_layout_and_refuses_another() -> None:
    async with embedded_ensemble(3) as ensemble:
        leader = await ensemble.wait_leader()
        follower = next(member for member in ensemble.members if member is not leader)
        async with (
            coord.connect(leader.connect_string) as near,
            coord.connect(follower.connect_string) as far,
        ):
            await create(near, member_names(KAZOO))
            await far.sync(PATH)
            async with lagging_for(follower, 0.2):
                await create(near, ["+leader"])
                with pytest.raises(LayoutConflict):
                    async with Party(far, PATH, layout=KAZOO_SHALLOW).join():
                        pytest.fail("joined")
                async with Party(far, PATH).join():
                    assert len(await Party(near, PATH).members()) == MEMBERS + 1
