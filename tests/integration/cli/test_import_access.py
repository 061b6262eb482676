"""Who can read what during an import, and which permissions an import, a copy and a move need."""

from __future__ import annotations

import hmac
import itertools
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

import coord
from coord import ACL, Client, Id
from coord.cli.znodes.quotas import Quota, set_quota
from coord.console.copies import copy
from coord.console.streaming import Progress
from coord.security.sasl_settings import SaslSettings
from coord.testing import embedded_server
from coord.tools.subtrees.export_format import Writer, Znode
from coord.tools.subtrees.importer import ImportFile, import_subtree
from coord.wire.digest_ids import digest_id
from coord.wire.paths import parent_of
from coord.wire.records import PERMISSION_LETTERS
from tests.integration.cli.recorder import Recorder
from tests.support.waiting import time_limit

pytestmark = pytest.mark.slow

USERS = ("admin", "ann", "old", "new", "both")
OPEN = "world:anyone:cdrwa"
OWN = "sasl:ann:cdrwa"
SECRET = b"secret"


def acl(text: str) -> list[ACL]:
    entries = [entry.split(":") for entry in text.split()]
    return [
        ACL(sum(PERMISSION_LETTERS[x] for x in letters), Id(scheme, name))
        for scheme, name, letters in entries
    ]


@asynccontextmanager
async def clients(*, digest: bool = True, **settings: Any) -> AsyncIterator[dict[str, Client]]:
    sasl = SaslSettings(users=dict.fromkeys(USERS, "pw"), super_users=frozenset({"admin"}))
    async with (
        embedded_server(sasl=sasl, digest_enabled=digest, **settings) as server,
        AsyncExitStack() as stack,
    ):
        connect = partial(coord.connect, server.connect_string)
        yield {user: await stack.enter_async_context(connect(sasl=(user, "pw"))) for user in USERS}


def export(directory: Path, parent: list[ACL], data: bytes = b"new") -> str:
    writer = Writer("json", "/a")
    znodes = [Znode("/a", data, tuple(parent)), Znode("/a/child", b"", tuple(coord.OPEN_ACL))]
    file = directory / "export"
    file.write_bytes(b"".join([writer.header(), *map(writer.znode, znodes), writer.end()]))
    return str(file)


async def load(zk: Client, file: str, path: str = "/a", **options: Any) -> Recorder:
    out = Recorder()
    options.setdefault("on_conflict", "replace")
    await import_subtree(zk, out, ImportFile(file), path, secret=SECRET, **options)
    return out


class Interrupter:
    """A proxy that breaks the connection and cancels `scope` after `remaining` requests for /target."""

    def __init__(self, hosts: str) -> None:
        self.port = int(hosts.rpartition(":")[2])
        self.remaining = float("inf")
        self.scope = trio.CancelScope()

    async def serve(self, client: trio.SocketStream) -> None:
        async with await trio.open_tcp_stream("127.0.0.1", self.port) as server, trio.open_nursery() as tasks:
            tasks.start_soon(self.forward_replies, server, client)
            with suppress(trio.BrokenResourceError):
                await self.forward_requests(client, server)
            tasks.cancel_scope.cancel()

    async def forward_replies(self, server: trio.SocketStream, client: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            async for data in server:
                await client.send_all(data)

    async def forward_requests(self, client: trio.SocketStream, server: trio.SocketStream) -> None:
        buffer = b""
        async for data in client:
            buffer += data
            while len(buffer) >= (size := 4 + int.from_bytes(buffer[:4])):
                self.remaining -= b"/target" in buffer[:size]
                if self.remaining == -1:
                    self.remaining = float("inf")
                    await self.interrupt()
                    if self.scope.cancel_called:
                        return
                await server.send_all(buffer[:size])
                buffer = buffer[size:]

    async def interrupt(self) -> None:
        self.scope.cancel()


async def readers(users: dict[str, Client], path: str) -> set[str]:
    found = set()
    for user in ("old", "new", "both"):
        with suppress(coord.NoAuth):
            await users[user].get(path)
            found.add(user)
    return found


@pytest.mark.parametrize(
    ("old", "new", "user", "digest"),
    [
        (OPEN, f"{OWN} sasl:both:r", "ann", False),
        (f"{OWN} sasl:old:ra sasl:both:r", f"{OWN} sasl:new:r sasl:both:r", "ann", False),
        (f"{OWN} sasl:old:r", "sasl:new:r", "ann", True),
        (OWN, OPEN, "ann", True),
        (f"{OWN} ip:127.0.0.0/8:r", f"{OWN} ip:127.0.0.1:r", "ann", True),
        (OPEN, "sasl:both:r world:anyone:c", None, False),
    ],
)
async def test_an_import_that_is_interrupted_at_any_request_exposes_nothing_and_resumes(
    tmp_path: Path, old: str, new: str, user: str | None, digest: bool
) -> None:
    file = export(tmp_path, acl(new))
    async with clients(digest=digest) as users, trio.open_nursery() as nursery:
        admin = users["admin"]
        before = await readers(users, await admin.create("/before", acl=acl(old)))
        after = await readers(users, await admin.create("/after", acl=acl(new)))
        proxy = Interrupter(admin.hosts)
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, proxy.serve, listeners)
        hosts = f"127.0.0.1:{listeners[0].socket.getsockname()[1]}"
        connect = partial(coord.connect, hosts, sasl=(user, "pw") if user else None)
        for count in itertools.count():
            path = await admin.create(f"/target{count}", b"old", acl=acl(old))
            proxy.remaining = count
            with time_limit("the interrupted import"):
                async with connect() as zk:
                    with trio.CancelScope() as proxy.scope, suppress(coord.ConnectionLost):
                        await load(zk, file, path)
            data, _ = await admin.get(path)
            assert before & after <= await readers(users, path) <= (after if data == b"new" else before)
            if user and data == b"new" and "old" not in after:
                with pytest.raises(coord.NoAuth):
                    await users["old"].set_acl(path, coord.OPEN_ACL)
            if not proxy.scope.cancel_called:
                break
            is_replaced = data == b"new" and (await admin.get_acl(path))[0] == acl(new)
            async with connect() as zk:  # the final ACL may forbid another replacement
                await load(zk, file, path, on_conflict="skip" if is_replaced else "replace")
            assert (await admin.get(path))[0] == b"new"
            assert (await admin.get_acl(path))[0] == acl(new)
            assert await admin.children(path) == ["child"]
        assert count > 3
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize(("letters", "missing"), [("rw", "ADMIN"), ("w", "ADMIN"), ("ra", "WRITE")])
async def test_a_missing_permission_leaves_the_znode_unchanged(
    tmp_path: Path, letters: str, missing: str, dry_run: bool
) -> None:
    async with clients() as users:
        await users["admin"].create("/a", acl=acl(f"world:anyone:{letters}"))
        before = await users["admin"].get("/a")
        with pytest.raises(coord.NoAuth, match=missing):
            await load(users["ann"], export(tmp_path, acl(OWN)), dry_run=dry_run)
        assert await users["admin"].get("/a") == before


@pytest.mark.parametrize("digest", [False, True])
async def test_an_unchanged_acl_is_not_written(tmp_path: Path, digest: bool) -> None:
    async with clients(digest=digest) as users:
        await users["ann"].create("/a", acl=acl(OWN))
        await load(users["ann"], export(tmp_path, acl(OWN)))
        data, stat = await users["ann"].get("/a")
        assert (data, stat.aversion, stat.cversion) == (b"new", 0, 1)


@pytest.mark.parametrize("dry_run", [False, True])
async def test_without_digest_an_import_needs_the_users_own_permissions(
    tmp_path: Path, dry_run: bool
) -> None:
    file = export(tmp_path, acl("sasl:ann:c"))
    async with clients(digest=False) as users:
        for user in ("ann", "admin"):
            await load(users[user], file, f"/{user}", dry_run=dry_run)
        with pytest.raises(coord.NoAuth, match=r"digest scheme.* CREATE permission"):
            await load(users["old"], file, dry_run=dry_run)
        file = export(tmp_path, [ACL(coord.Perms.ALL, Id("digest", "a:b"))])
        with pytest.raises(coord.InvalidACL, match="digest scheme"):
            await load(users["admin"], file, dry_run=dry_run)
        assert await users["old"].exists("/a") is None


@pytest.mark.parametrize("move", [False, True])
async def test_without_digest_a_copy_succeeds_or_changes_nothing(move: bool) -> None:
    async with clients(digest=False) as users:
        await users["ann"].create("/a", acl=acl(f"{OWN} sasl:old:rd"))
        await users["ann"].create("/a/child")
        fields = {"path": "/a", "to": "/x/y", "move": move}
        with pytest.raises(coord.NoAuth, match="CREATE"):
            await copy(users["old"], fields, Progress(), secret=SECRET)
        assert await users["old"].exists("/x") is None
        await copy(users["ann"], fields, Progress(), secret=SECRET)
        assert await users["ann"].children("/x/y") == ["child"]


@pytest.mark.parametrize("mode", ["skip", "replace"])
@pytest.mark.parametrize("final", [OWN, "sasl:new:r"])
async def test_an_import_that_version_0_12_began_is_resumed(tmp_path: Path, mode: str, final: str) -> None:
    async with clients() as users:
        zk = users["ann"]
        password = hmac.digest(SECRET, f"{zk.hosts} /a".encode(), "sha256").hex()
        entry = ACL(coord.Perms.ALL, Id("digest", digest_id("coord-import", password)))
        await zk.create("/a", b"new", acl=[*acl(final), entry])
        file = export(tmp_path, acl(final))
        await load(zk, file, on_conflict=mode, dry_run=True)
        assert entry in (await users["admin"].get_acl("/a"))[0]
        await load(zk, file, on_conflict=mode)
        assert (await users["admin"].get_acl("/a"))[0] == acl(final)
        assert await zk.exists("/a/child")


async def test_a_dry_run_warns_of_a_large_znode(tmp_path: Path) -> None:
    async with clients() as users:
        out = await load(users["ann"], export(tmp_path, acl(OPEN), b"x" * 1_100_000), dry_run=True)
    assert "jute.maxbuffer" in str(out.lines[0])
    assert out.lines[1:] == ["/a: 2 would be created"]


async def test_data_that_is_too_large_leaves_the_znode_unchanged(tmp_path: Path) -> None:
    async with clients() as users:
        await users["ann"].create("/a", b"old")
        before = await users["old"].get("/a")
        with pytest.raises(coord.RequestTooLarge):
            await load(users["ann"], export(tmp_path, acl(OWN), b"x" * 1_100_000))
        assert await users["old"].get("/a") == before


async def test_an_acl_with_a_disabled_scheme_is_replaced(tmp_path: Path) -> None:
    new = acl("ip:127.0.0.1:cdrwa")
    async with embedded_server(data_dir=tmp_path) as server, coord.connect(server.connect_string) as zk:
        await zk.create("/a", acl=[*coord.OPEN_ACL, ACL(coord.Perms.ALL, Id("digest", "a:b"))])
    async with (
        embedded_server(data_dir=tmp_path, digest_enabled=False) as server,
        coord.connect(server.connect_string) as zk,
    ):
        await load(zk, export(tmp_path, new))
        assert (await zk.get_acl("/a"))[0] == new


async def test_two_imports_can_replace_a_znode_at_once(tmp_path: Path) -> None:
    file = export(tmp_path, acl(OWN))
    async with clients() as users:
        zk = users["ann"]
        await zk.create("/a", b"old", acl=acl(OPEN))
        imports = [ImportFile(file), ImportFile(file)]
        for source in imports:
            await source.check()  # The imports then send their requests in step.
        async with trio.open_nursery() as nursery:
            for source in imports:
                nursery.start_soon(partial(import_subtree, zk, Recorder(), source, on_conflict="replace"))
        assert (await zk.get("/a"))[0] == b"new"
        assert await readers(users, "/a") == set()


class Protector(Interrupter):
    """Protects a znode between two requests of an import, and uses up the quota of its parent."""

    def __init__(self, zk: Client, path: str) -> None:
        super().__init__(zk.hosts)
        self.zk = zk
        self.path = path
        self.has_acted = False

    async def interrupt(self) -> None:
        await self.zk.set_acl(self.path, acl(OWN))
        await self.zk.set(self.path, b"secret")
        await self.zk.set(parent_of(self.path), b"x" * 60)
        self.has_acted = True


async def test_an_import_that_exceeds_a_quota_does_not_restore_an_outdated_acl(tmp_path: Path) -> None:
    file = export(tmp_path, acl(OWN), b"y" * 60)
    async with clients(enforce_quota=True) as users, trio.open_nursery() as nursery:
        admin = users["admin"]
        for count in itertools.count():
            path = await admin.create(f"/quota{count}/target", b"old", make_parents=True)
            await set_quota(admin, Recorder(), parent_of(path), Quota(hard_size=100))
            proxy = Protector(admin, path)
            proxy.remaining = count
            listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
            nursery.start_soon(trio.serve_listeners, proxy.serve, listeners)
            hosts = f"127.0.0.1:{listeners[0].socket.getsockname()[1]}"
            async with coord.connect(hosts, sasl=("ann", "pw")) as zk:
                with suppress(coord.QuotaExceeded):
                    await load(zk, file, path)
            assert await readers(users, path) == set()
            if not proxy.has_acted:
                break
        assert count > 3
        nursery.cancel_scope.cancel()
