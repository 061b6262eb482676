"""Commands on thousands of znodes: complete, in order, during changes by others, and when interrupted."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from functools import partial
from math import inf
from pathlib import Path

import pytest
import trio
import trio.testing

import coord
from coord.testing import embedded_server
from coord.tools.command_io import Advance
from coord.tools.subtrees.acl_changes import set_all_acls
from coord.tools.subtrees.commands import delete_all, delete_batch, list_all
from coord.tools.subtrees.walk import CANCEL_GRACE_SECONDS, Pipeline
from coord.wire.digest_ids import digest_id
from tests.integration.cli.many import cancel_after_steps, create_many
from tests.integration.cli.recorder import Recorder
from tests.integration.cli.results import Coord, Refused
from tests.support.waiting import time_limit

COUNT = 2500


@pytest.fixture
async def zk() -> AsyncIterator[coord.Client]:
    async with (
        embedded_server(super_digest=digest_id("super", "secret")) as server,
        coord.connect(server.connect_string) as client,
    ):
        yield client


@pytest.mark.slow
def test_thousands_are_listed_in_order_and_deleted(ok: Coord, server: str) -> None:
    paths = create_many(server, "/many", COUNT)
    assert ok("ls -R /many").splitlines() == paths
    listed = [json.loads(line) for line in ok("--json ls -R /many").splitlines()]
    assert listed == [{"path": path} for path in paths]
    ok("setAcl -R /many world:anyone:rda")
    assert ok(f"getAcl {paths[-1]}") == "'world,'anyone\n: dra\n"
    ok("setAcl -R /many world:anyone:cdrwa")
    assert ok("deleteall -b 7 /many/000") == ""
    assert ok("deleteall /many") == ""
    assert "many" not in ok("ls /")


@pytest.mark.slow
def test_errors_name_the_command_and_the_znode(ok: Coord, refused: Refused) -> None:
    assert refused("ls -R /none") == (1, "ls /none: there is no such znode")
    assert refused("deleteall /none") == (1, "deleteall /none: there is no such znode")
    assert refused("setAcl -R /none world:anyone:r") == (1, "setAcl /none: there is no such znode")
    assert refused("ls -R no/slash")[0] == 2
    assert refused("deleteall /") == (2, "deleteall /: the root cannot be deleted")
    ok("create /zookeeper/quota/kept")
    assert refused("deleteall /zookeeper") == (
        2,
        "deleteall /zookeeper: the server's own znode cannot be deleted",
    )
    ok("delete /zookeeper/quota/kept")
    for path in ("/guarded", "/guarded/child", "/guarded/child/deep"):
        ok(f"create {path}")
    ok("setAcl /guarded/child ip:192.0.2.1:r")
    code, text = refused("export /guarded/child")
    assert (code, text) == (4, "export /guarded/child: permission denied by the znode's ACL")


async def test_a_znode_that_may_not_be_deleted_ends_it_with_a_progress_report(zk: coord.Client) -> None:
    for path in ("/g", "/g/a", "/g/a/x", "/g/b", "/g/b/y"):
        await zk.create(path)
    await zk.set_acl("/g/a", [coord.ACL(coord.Perms.READ, coord.Id("world", "anyone"))])
    out = Recorder()
    with pytest.raises(coord.NoAuth) as caught:
        await delete_all(zk, out, "/g")
    assert caught.value.path == "/g/a/x"
    assert out.progressed == {"finding": 5, "deleting": 1}
    assert await zk.exists("/g/b/y") is None


async def test_changes_by_others_do_not_stop_a_deletion(zk: coord.Client) -> None:
    for path in ("/t", "/t/a", "/t/a/new", "/t/a/new/deep"):
        await zk.create(path)
    done: list[int] = []
    await delete_batch(zk, ["/t/b", "/t/a", "/t"], done.append)  # what there was
    assert await zk.children("/") == ["zookeeper"]
    assert sum(done) == 3


@pytest.mark.slow
async def test_a_deletion_continues_after_a_server_restart(tmp_path: Path) -> None:
    """The server is killed with transactions in flight, whose outcome is unknown."""

    class Killing(Recorder):
        """An output that has the server killed when something was deleted."""

        @contextmanager
        def progress(self, label: str, total: int | None = None) -> Iterator[Advance]:
            with super().progress(label, total) as advance:
                yield lambda number: (advance(number), label == "deleting" and deleting.set())

    deleting = trio.Event()
    async with (
        embedded_server(data_dir=tmp_path) as server,
        coord.connect(server.connect_string) as zk,
        trio.open_nursery() as nursery,
    ):
        await zk.create("/d")
        for at in range(0, 3000, 500):
            async with zk.transaction() as transaction:
                for number in range(at, at + 500):
                    transaction.create(f"/d/{number}")

        async def kill_and_restart() -> None:
            await deleting.wait()
            await server.kill()
            await server.start()

        nursery.start_soon(kill_and_restart)
        out = Killing()
        with time_limit("the end of the test"):
            await delete_all(zk, out, "/d")
        assert out.progressed["deleting"] == 3001
        assert await zk.exists("/d") is None


async def test_below_a_chroot_all_of_it_can_be_deleted() -> None:
    async with embedded_server() as server, coord.connect(f"{server.connect_string}/app") as zk:
        await zk.ensure_chroot()
        await zk.create("/a/b", make_parents=True)
        out = Recorder()
        await list_all(zk, out, "/")
        assert out.lines == ["/", "/a", "/a/b"]
        await delete_all(zk, out, "/")
        assert await zk.exists("/") is None


async def test_recursive_set_acl_can_print_each_stat(zk: coord.Client) -> None:
    for path in ("/s", "/s/a"):
        await zk.create(path)
    out = Recorder()
    await set_all_acls(zk, out, "/s", list(coord.OPEN_ACL), with_stat=True)
    assert [result.json()["stat"]["aclVersion"] for result in out.results] == [1, 1]


async def test_a_pipeline_starts_batches_in_order_and_stops_at_the_first_failure() -> None:
    begun: list[int] = []
    ended: list[int] = []

    async def piece(number: int) -> None:
        begun.append(number)
        await trio.lowlevel.checkpoint()
        if number == 3:
            raise coord.NoNode(path="/3")
        ended.append(number)

    async def pieces() -> None:
        async with Pipeline(2) as pipeline:
            for number in range(10):
                await pipeline.submit(partial(piece, number))

    with pytest.raises(coord.NoNode):
        await pieces()
    assert begun == sorted(begun)
    assert 10 not in begun
    assert set(begun) - set(ended) == {3}


async def test_a_cancelled_pipeline_finishes_the_batches_in_flight(
    autojump_clock: trio.testing.MockClock,
) -> None:
    ended: list[int] = []
    cancelled: list[int] = []

    async def piece(number: int, seconds: float) -> None:
        try:
            await trio.sleep(seconds)
            ended.append(number)
        except trio.Cancelled:
            cancelled.append(number)
            raise

    with trio.CancelScope() as scope:
        async with Pipeline(2) as pipeline:
            await pipeline.submit(partial(piece, 1, 1))
            await pipeline.submit(partial(piece, 2, inf))
            scope.cancel()
            await pipeline.submit(partial(piece, 3, 0))
    assert (ended, cancelled, trio.current_time()) == ([1], [2], CANCEL_GRACE_SECONDS)

    with trio.move_on_after(1) as scope:  # while the end is waited for
        async with Pipeline(2) as pipeline:
            await pipeline.submit(partial(piece, 4, 2))
            await pipeline.submit(partial(piece, 5, inf))
    assert (ended, cancelled) == ([1, 4], [2, 5])
    assert trio.current_time() == CANCEL_GRACE_SECONDS + 1 + CANCEL_GRACE_SECONDS


@pytest.mark.slow
async def test_a_cancelled_deletion_reports_exactly_what_was_done(zk: coord.Client) -> None:
    """At whichever point it is cancelled, it reports exactly what the server has done."""
    root, out = "/counted", Recorder()
    for turn in range(12):
        await many(zk, root, 300)
        with trio.CancelScope() as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(cancel_after_steps, scope, 10 * turn)
                await delete_all(zk, out, root, batch=7)
                nursery.cancel_scope.cancel()
        left = await zk.count_descendants(root) + 1 if await zk.exists(root) else 0
        assert out.progressed.get("deleting", 0) == 301 - left, turn
        if left:
            await delete_all(zk, Recorder(), root)
        out.progressed.clear()


async def many(zk: coord.Client, root: str, count: int) -> None:
    async with zk.transaction() as transaction:
        transaction.create(root)
        for number in range(count):
            transaction.create(f"{root}/{number}")


async def test_the_acls_of_applications_are_not_lost_by_mistake(zk: coord.Client) -> None:
    """The root can be closed twice, but not when applications have closed what is theirs."""
    close = partial(set_all_acls, zk, Recorder(), "/", list(coord.READ_ACL))
    await zk.add_auth("digest", "super:secret")
    await zk.create("/app")
    await close()
    await close()
    for path in "/mine", "/mine/too":
        await zk.create(path, acl=coord.CREATOR_ACL)
    with pytest.raises(coord.BadArguments, match="a custom ACL: 2, such as /mine; use --force"):
        await close()
    assert (await zk.get_acl("/mine"))[0] != list(coord.READ_ACL)
    await set_all_acls(zk, Recorder(), "/mine", list(coord.OPEN_ACL))
    await zk.set_acl("/mine", coord.CREATOR_ACL)
    await close(force=True)
    assert (await zk.get_acl("/mine"))[0] == list(coord.READ_ACL)
