"""``setAcl -R`` protects custom ACLs, changes the top last, and tolerates other clients' changes."""

from __future__ import annotations

from functools import partial
from itertools import cycle

import pytest
import trio

import coord
from coord import ACL, CREATOR_ACL, OPEN_ACL, READ_ACL, Id, Perms
from coord.recipes import Lock
from coord.testing import embedded_server
from coord.tools.results import Note
from coord.tools.subtrees.acl_changes import set_all_acls
from coord.tools.subtrees.walk import BATCH_SIZE, PATHS_PER_STEP
from coord.wire.digest_ids import digest_id
from coord.wire.records import ANYONE
from tests.integration.cli.recorder import Recorder
from tests.support.latency import distant_clients
from tests.support.subtrees import create_all

OLD = [ACL(Perms.ALL & ~Perms.DELETE, ANYONE)]
NEW = [ACL(Perms.ALL & ~Perms.WRITE, ANYONE)]
CUSTOM = [ACL(Perms.READ | Perms.ADMIN, ANYONE)]
ROUND_TRIP = 0.1


@pytest.fixture
async def server():
    async with embedded_server(super_digest=digest_id("super", "secret")) as server:
        yield server


@pytest.fixture
async def zk(server):
    async with coord.connect(server.connect_string, auth=[("digest", "ann:secret")]) as zk:
        yield zk


async def acls_of(zk, *paths):
    return [(await zk.get_acl(path))[0] for path in paths]


@pytest.mark.parametrize(("chroot", "top"), [("", "/app"), ("/app", "/")])
async def test_only_a_custom_acl_needs_force(server, zk, chroot, top):
    acls = {"/app": OLD, "/app/open": OPEN_ACL, "/app/old": OLD, "/app/new": NEW, "/app/old/own": CUSTOM}
    for path, acl in acls.items():
        await zk.create(path, acl=acl)
    async with coord.connect(server.connect_string + chroot) as team:
        change = partial(set_all_acls, team, Recorder(), top, NEW)
        with pytest.raises(coord.BadArguments, match=r"custom ACL: 1, such as \S*/old/own; use --force"):
            await change()
        assert await acls_of(zk, *acls) == [list(acl) for acl in acls.values()]
        await change(force=True)
    assert await acls_of(zk, *acls) == [NEW] * len(acls)


async def test_a_custom_acl_is_found_after_the_first_batch(zk):
    await create_all(zk, ["/a", "/a/z", *(f"/a/{number}" for number in range(PATHS_PER_STEP))])
    await zk.create("/a/z/own", acl=CUSTOM)
    with pytest.raises(coord.BadArguments, match="such as /a/z/own"):
        await set_all_acls(zk, Recorder(), "/a", NEW)
    assert await acls_of(zk, "/a/0") == [list(OPEN_ACL)]


async def test_the_configuration_is_recognized_by_its_server_path(server, zk):
    await zk.create("/app/zookeeper", make_parents=True)
    await zk.create("/app/zookeeper/config", acl=READ_ACL)
    connect = partial(coord.connect, auth=[("digest", "super:secret")])
    async with connect(f"{server.connect_string}/app") as admin:
        with pytest.raises(coord.BadArguments, match="such as /zookeeper/config"):
            await set_all_acls(admin, Recorder(), "/", NEW)
    async with connect(f"{server.connect_string}/zookeeper") as admin:
        await set_all_acls(admin, Recorder(), "/", NEW)
    assert await acls_of(zk, "/zookeeper/config") == [NEW]


@pytest.mark.parametrize(
    "acl", [NEW, [*CREATOR_ACL, *READ_ACL], READ_ACL], ids=["explicit", "auth", "no admin"]
)
async def test_an_interrupted_change_is_repeated_without_force(zk, acl):
    class Interrupting(Recorder):
        async def drain(self):
            scope.cancel()
            await super().drain()

    paths = ["/a", *(f"/a/{number}" for number in range(BATCH_SIZE + 10))]
    for path in paths:
        await zk.create(path, acl=OLD)
    with trio.CancelScope() as scope:
        await set_all_acls(zk, Interrupting(), "/a", list(acl))
    interrupted = await acls_of(zk, *paths)
    assert interrupted[0] == OLD
    assert interrupted.count(OLD) == 11
    await set_all_acls(zk, Recorder(), "/a", list(acl))
    (stored,) = await acls_of(zk, await zk.create("/sample", acl=acl))
    assert await acls_of(zk, *paths) == [stored] * len(paths)


@pytest.mark.parametrize("force", [False, True])
@pytest.mark.parametrize(
    ("top_acl", "acl", "options", "error"),
    [
        (OLD, NEW, {"version": 0}, coord.BadVersion),
        (OLD, NEW, {"top_version": 0}, coord.BadVersion),
        (NEW, NEW, {"version": 0}, coord.BadVersion),
        (READ_ACL, NEW, {}, coord.NoAuth),
        (OLD, [ACL(Perms.ALL, Id("unknown", "ann"))], {}, coord.InvalidACL),
    ],
)
async def test_nothing_changes_if_the_top_cannot_be_changed(zk, top_acl, acl, options, error, force):
    await create_all(zk, ["/a", "/a/b"])
    await zk.set_acl("/a", top_acl)
    with pytest.raises(error) as caught:
        await set_all_acls(zk, Recorder(), "/a", acl, force=force, **options)
    assert caught.value.path == "/a"
    assert (await zk.exists("/a/b")).aversion == 0


@pytest.mark.parametrize("option", ["version", "top_version"])
async def test_the_last_write_has_the_version_of_the_top(zk, option):
    class Interfering(Recorder):
        async def drain(self):
            await zk.set_acl("/a", CUSTOM)

    await create_all(zk, ["/a", "/a/b"])
    with pytest.raises(coord.BadVersion):
        await set_all_acls(zk, Interfering(), "/a", NEW, **{option: 0})
    assert await acls_of(zk, "/a", "/a/b") == [CUSTOM, NEW]


async def test_a_descendant_that_cannot_be_changed_leaves_the_top_unchanged(zk):
    await zk.create("/a")
    await zk.create("/a/b", acl=READ_ACL)
    await zk.create("/a/c")
    out = Recorder()
    with pytest.raises(coord.NoAuth, match="/a/b"):
        await set_all_acls(zk, out, "/a", NEW, force=True)
    assert await acls_of(zk, "/a", "/a/c") == [list(OPEN_ACL), NEW]
    assert out.progressed["setting ACLs"] == 1


async def test_a_descendant_with_another_password_of_the_user_is_not_taken_as_finished(zk):
    await zk.create("/a")
    await zk.create("/a/b", acl=[ACL(Perms.ALL, Id("digest", digest_id("ann", "former"))), *READ_ACL])
    with pytest.raises(coord.NoAuth, match="/a/b"):
        await set_all_acls(zk, Recorder(), "/a", [*CREATOR_ACL, *READ_ACL], force=True)


@pytest.mark.parametrize(("acl", "expected"), [(OPEN_ACL, NEW), (CUSTOM, CUSTOM)], ids=["open", "custom"])
async def test_a_znode_that_was_missing_during_the_check_is_checked_later(autojump_clock, acl, expected):
    async with distant_clients(2, ROUND_TRIP) as (zk, other):
        await create_all(zk, ["/a", "/a/b"])
        async with trio.open_nursery() as nursery:  # The check is the fifth round trip.
            nursery.start_soon(after, 3.5, partial(other.delete, "/a/b"))
            nursery.start_soon(after, 4.5, partial(other.create, "/a/b", acl=acl))
            await set_all_acls(zk, Recorder(), "/a", NEW)
        assert await acls_of(zk, "/a/b") == [expected]


async def after(round_trips, action):
    await trio.sleep(round_trips * ROUND_TRIP)
    await action()


@pytest.mark.parametrize("options", [{}, {"force": True}, {"top_version": 0}], ids=str)
@pytest.mark.parametrize("deleted", [["/a/b"], ["/a/b", "/a"]], ids=["descendant", "top"])
async def test_znodes_may_vanish_at_any_step(autojump_clock, deleted, options):
    async def delete():
        async with other.transaction() as transaction:
            for path in deleted:
                transaction.delete(path)

    async with distant_clients(2, ROUND_TRIP) as (zk, other):
        for step in range(8):
            await create_all(zk, ["/a", "/a/b"])
            async with trio.open_nursery() as nursery:
                nursery.start_soon(after, step + 0.5, delete)
                await set_all_acls(zk, Recorder(), "/a", NEW, **options)
            if "/a" not in deleted:
                assert await acls_of(zk, "/a") == [NEW]
                await zk.delete("/a")


@pytest.mark.parametrize("other_acl", [CUSTOM, list(OPEN_ACL)], ids=["custom", "open"])
async def test_an_acl_that_changes_at_any_step_is_kept_only_if_it_is_custom(autojump_clock, other_acl):
    async def act():
        written.append(await other.set_acl("/a/b", other_acl))

    written = []
    outcomes = set()
    async with distant_clients(2, ROUND_TRIP) as (zk, other):
        for step in range(8):
            await create_all(zk, ["/a", "/a/b"])
            async with trio.open_nursery() as nursery:
                nursery.start_soon(after, step + 0.5, act)
                out = Recorder()
                try:
                    await set_all_acls(zk, out, "/a", NEW)
                except coord.BadArguments:
                    outcomes.add("refused")
            outcomes.update(result.content for result in out.results if isinstance(result, Note))
            is_overwritten = other_acl != CUSTOM and written[-1].aversion == 1
            assert await acls_of(zk, "/a/b") == [NEW if is_overwritten else other_acl]
            await zk.set_acl("/a", OPEN_ACL)
            await zk.delete_recursive("/a")
    kept = "1 znode was not changed, because it got a custom ACL in the meantime: /a/b"
    assert outcomes == ({"refused", kept} if other_acl == CUSTOM else set())


async def test_per_key_locks_do_not_disturb_a_change(server, zk):
    async def take_locks(name):
        for number in cycle(range(25)):  # New keys would prolong every further change.
            async with Lock(program, f"/a/locks/{name}/{number}"):
                started.set()

    started = trio.Event()
    acl = [*OPEN_ACL, *CREATOR_ACL]
    await create_all(zk, ["/a", "/a/data"])
    async with coord.connect(server.connect_string) as program, trio.open_nursery() as nursery:
        for name in "abcd":
            nursery.start_soon(take_locks, name)
        await started.wait()
        for _ in range(20):
            await set_all_acls(zk, Recorder(), "/a", acl)
        nursery.cancel_scope.cancel()
    assert (await zk.exists("/a/data")).aversion == 20
