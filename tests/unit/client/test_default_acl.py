"""`default_acl` applies to every znode that a client creates without an ACL, and to no other.

tests/conformance/test_access.py checks the recipes.
"""

from __future__ import annotations

import asyncio
import pickle

import pytest

import coord
from coord import ACL, CREATOR_ACL, OPEN_ACL, Id, Perms, SessionHandle, aio, blocking
from coord.testing import embedded_server
from coord.wire.digest_ids import digest_id
from tests.support.threaded_server import ThreadedServer

ANN = [("digest", "ann:secret")]
ONLY_ANN = [ACL(Perms.ALL, Id("digest", digest_id("ann", "secret")))]


async def in_transaction(zk, path, **options):
    async with zk.transaction() as transaction:
        transaction.create("/a", **options)
        transaction.create(path, **options)


CREATES = {
    "create": lambda zk, path, **options: zk.create(path, make_parents=True, **options),
    "with stat": lambda zk, path, **options: zk.create_with_stat(path, make_parents=True, **options),
    "container": lambda zk, path, **options: zk.create(path, container=True, make_parents=True, **options),
    "ensure_path": lambda zk, path, **options: zk.ensure_path(path, **options),
    "transaction": in_transaction,
}


@pytest.fixture
async def hosts():
    async with embedded_server() as server:
        yield server.connect_string


@pytest.mark.sampled
@pytest.mark.parametrize("create", CREATES.values(), ids=CREATES)
@pytest.mark.parametrize(
    ("default_acl", "options", "expected"),
    [(CREATOR_ACL, {}, ONLY_ANN), (CREATOR_ACL, {"acl": OPEN_ACL}, [*OPEN_ACL]), (None, {}, [*OPEN_ACL])],
    ids=["default", "explicit", "neither"],
)
async def test_a_znode_and_its_parent_get_the_acl(hosts, create, default_acl, options, expected):
    async with coord.connect(hosts, auth=ANN, default_acl=default_acl) as zk:
        await create(zk, "/a/b", **options)
        assert [(await zk.get_acl(path))[0] for path in ("/a", "/a/b")] == [expected] * 2


async def test_the_chroot_gets_the_acl_and_an_existing_znode_keeps_its_own(hosts):
    async with coord.connect(hosts, auth=ANN) as zk:
        await zk.create("/teams")
        async with coord.connect(f"{hosts}/teams/ann/app", auth=ANN, default_acl=CREATOR_ACL) as below:
            await below.ensure_chroot()
        acls = [(await zk.get_acl(path))[0] for path in ("/teams", "/teams/ann", "/teams/ann/app")]
    assert acls == [[*OPEN_ACL], ONLY_ANN, ONLY_ANN]


async def test_a_lazy_client_reads_an_iterator_once(hosts):
    async with coord.LazyClient(hosts, auth=ANN, default_acl=iter(CREATOR_ACL)) as zk:
        assert (await zk.get_acl(await zk.create("/a")))[0] == ONLY_ANN
        assert zk._current().default_acl == zk.default_acl == CREATOR_ACL


@pytest.mark.parametrize("name", ["connect", "LazyClient"])
def test_the_other_flavors_take_the_option(name):
    async def create(hosts):
        async with getattr(aio, name)(hosts, auth=ANN, default_acl=iter(CREATOR_ACL)) as zk:
            await zk.create("/asyncio")

    with ThreadedServer() as server:
        asyncio.run(create(server.address))
        with getattr(blocking, name)(server.address, auth=ANN, default_acl=iter(CREATOR_ACL)) as zk:
            zk.create("/threads")
            assert [zk.get_acl(path)[0] for path in ("/asyncio", "/threads")] == [ONLY_ANN] * 2
            assert zk.default_acl == CREATOR_ACL


@pytest.mark.parametrize("make", [coord.connect, coord.LazyClient])
@pytest.mark.parametrize(
    ("value", "error", "reason"),
    [
        ([], coord.BadArguments, "is empty"),
        ("auth::cdrwa", TypeError, "such as coord.CREATOR_ACL"),
        (CREATOR_ACL[0], TypeError, "such as coord.CREATOR_ACL"),
        ([ACL(2**31, Id("auth", ""))], coord.BadArguments, "32-bit"),
    ],
)
def test_an_unusable_acl_is_refused_at_once(make, value, error, reason):
    with pytest.raises(error, match=reason):
        make("127.0.0.1:2181", default_acl=value)


def test_a_handle_does_not_show_its_password():
    handle = SessionHandle(0x1F, b"hunter2", 10)
    assert {repr(handle), str(handle), f"{handle}"} == {"SessionHandle(id=0x1f, password=<hidden>)"}
    assert tuple(pickle.loads(pickle.dumps(handle))) == (0x1F, b"hunter2")
