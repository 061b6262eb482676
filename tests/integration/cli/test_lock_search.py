"""`coord locks PATH` finds the locks below PATH, and tells contenders from an application's own znodes."""

from __future__ import annotations

import os
import socket
from typing import Any

import pytest
import trio

from coord import CREATOR_ACL, Client
from coord.tools.locks.listing import locks
from coord.tools.results import Note
from coord.tools.subtrees.search_walk import SearchWalk
from coord.wire.records import in_hex
from recipes import CURATOR, KAZOO, Election, Layout, Lock, Once, Semaphore
from tests.integration.cli.recorder import Recorder
from tests.integration.cli.test_views import hold, in_line, seen, several, want
from tests.support.subtrees import create_all

GUID = "f" * 32


async def listing(zk: Client, path: str) -> dict[str, Any]:
    out = Recorder()
    await locks(zk, out, path)
    (result,) = [result for result in out.results if not isinstance(result, Note)]
    return result.json()


async def paths_below(zk: Client, path: str) -> list[str]:
    return [lock["path"] for lock in (await listing(zk, path))["below"]]


@pytest.mark.slow
@pytest.mark.parametrize("layout", [KAZOO, CURATOR])
async def test_each_kind_of_lock_is_found_once(layout: Layout) -> None:
    async with several(2) as (zk, ann), trio.open_nursery() as nursery:
        await nursery.start(hold, Lock(ann, "/jobs/a/deep", layout=layout).acquire)
        await nursery.start(hold, Election(ann, "/leader", layout=layout).lead)
        await nursery.start(hold, lambda: Once(ann, "/jobs/report").turn("today"))
        await nursery.start(hold, Semaphore(ann, "/jobs/s", 1, layout=layout).acquire)
        nursery.start_soon(want, Semaphore(zk, "/jobs/s", 1, layout=layout).acquire)
        await in_line(zk, "/jobs/s/locks" if layout == CURATOR else "/jobs/s-__lock__", 1)
        assert await paths_below(zk, "/") == ["/jobs/a/deep", "/jobs/report/lock", "/jobs/s", "/leader"]
        assert await paths_below(zk, "/jobs/a") == ["/jobs/a/deep"]
        assert await paths_below(zk, "/jobs/s") == []
        assert await paths_below(zk, "/missing") == []
        nursery.cancel_scope.cancel()


async def test_locks_below_do_not_change_the_status_of_the_path_itself() -> None:
    async with several(1) as (zk,), Lock(zk, "/jobs/nightly", b"inner"):
        out = Recorder()
        assert await locks(zk, out, "/jobs") == 1
        *heads, holder = str(out.lines[-1]).splitlines()
        assert heads == ["nobody holds /jobs", "locks below /jobs:", "  /jobs/nightly"]
        assert holder.startswith("    holds   exclusive  ")
        async with Lock(zk, "/jobs", b"outer"):
            assert await locks(zk, out, "/jobs") == 0
            found = await listing(zk, "/jobs")
        assert [holder["data"] for holder in found["holders"]] == ["outer"]
        assert [holder["data"] for holder in found["below"][0]["holders"]] == ["inner"]


async def test_unreadable_subtrees_and_contenders_are_skipped() -> None:
    async with several(2) as (zk, ann):
        await ann.add_auth("digest", "ann:secret")
        await ann.create("/a-secret", acl=CREATOR_ACL)
        await ann.create("/b-open")
        async with Lock(ann, "/a-secret/lock"), Lock(ann, "/b-open", acl=CREATOR_ACL), Lock(ann, "/c"):
            assert await paths_below(zk, "/") == ["/c"]
            assert await paths_below(ann, "/") == ["/a-secret/lock", "/b-open", "/c"]


@pytest.mark.parametrize("child", ["0000000000", GUID])
async def test_a_persistent_child_is_not_mistaken_for_the_holder(child: str) -> None:
    async with several(1) as (zk,):
        await zk.create(f"/jobs/{child}", make_parents=True)
        out = Recorder()
        assert await locks(zk, out, "/jobs") == 1
        async with Lock(zk, "/jobs", b"ann"):
            assert await locks(zk, out, "/jobs") == 0
        assert seen(out) == [("holds", "exclusive", "ann")]


async def test_the_owner_is_shown_unless_the_data_names_it() -> None:
    owner = f"{socket.gethostname()}:{os.getpid()}"
    async with several(1) as (zk,), Lock(zk, "/plain") as grant, Lock(zk, "/named", owner):
        out = Recorder()
        await locks(zk, out, "/plain")
        await locks(zk, out, "/named")
    plain, named = map(str, out.lines)
    assert plain.endswith(f"  {grant.path.removeprefix('/plain/')}  owner {owner}")
    assert named.endswith(f"session {in_hex(grant.session_id)}  {owner}")
    assert [result.json()["holders"][0]["owner"] for result in out.results] == [owner, owner]


async def test_leases_are_not_mistaken_for_permits() -> None:
    async with several(1) as (zk,):
        await zk.create("/leases/cleanup", make_parents=True)
        assert (await listing(zk, "/"))["holders"] == []


@pytest.mark.slow
async def test_a_lock_is_found_behind_many_other_children() -> None:
    async with several(1) as (zk,):
        await create_all(zk, ["/wide", *(f"/wide/a{number}" for number in range(1500))])
        await zk.create(f"/wide/{GUID}__lock__", ephemeral=True, sequential=True)
        out = Recorder()
        await locks(zk, out, "/")
        assert [lock["path"] for lock in out.results[0].json()["below"]] == ["/wide"]
        assert out.progressed["searching"] > 1500


@pytest.mark.slow
async def test_a_depth_first_walk_reaches_the_leaves_before_it_has_listed_their_level() -> None:
    async with several(1) as (zk,):
        await zk.create("/t")
        level = ["/t"]
        for _ in range(3):
            level = [f"{parent}/{number}" for parent in level for number in range(12)]
            await create_all(zk, level)
        walk = SearchWalk(zk, "/t", depth_first=True)
        parents: list[str] = []
        while not walk.is_done:
            parents += [path for path, _ in await walk.next_batch()]
        assert len(parents) == len(set(parents)) == 1 + 12 + 12 * 12
        assert parents.index("/t/0/0") < parents.index("/t/11")
