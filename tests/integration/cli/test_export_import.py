"""`coord export` and `coord import`: the imported znodes, the messages, and what stays unchanged."""

from __future__ import annotations

import itertools
import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import trio

import coord
from coord.cli.subtree_commands import export_subtree
from coord.testing import embedded_server
from coord.tools.command_io import Advance
from coord.tools.subtrees.commands import delete_all
from coord.tools.subtrees.export_format import FORMATS
from coord.tools.subtrees.exporter import ZnodeKind, kind_of
from coord.tools.subtrees.importer import ON_CONFLICT, ImportFile, OnConflict, import_subtree
from tests.integration.cli.many import cancel_after_steps, create_many
from tests.integration.cli.recorder import Recorder
from tests.integration.cli.results import Coord, Ran, Refused
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import time_limit


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "export"


@pytest.fixture
def app(ok: Coord) -> Coord:
    """Runs commands. There is a subtree /app with four znodes, one of them with its own ACL."""
    if "app" in ok("ls /"):
        ok("deleteall /app")
    ok("create /app root")
    ok("create /app/b b world:anyone:cdrwa")
    ok("create /app/a 'ä \"quoted\"' world:anyone:crwda,ip:127.0.0.1:r")
    ok("create -s /app/a/n- x")
    return ok


@pytest.mark.slow
@pytest.mark.parametrize("form", FORMATS)
def test_an_import_at_another_path_reproduces_the_export(app: Coord, file: Path, form: str) -> None:
    assert app(f"export --format {form} -o {file} /app") == f"4 znodes exported to {file}\n"
    assert app(f"import {file} /copy") == "/copy: 4 created\n"
    assert app("ls -R /copy").replace("/copy", "/app") == app("ls -R /app")
    for path in ("", "/a", "/a/n-0000000000", "/b"):
        assert app(f"get /copy{path}") == app(f"get /app{path}")
        assert app(f"getAcl /copy{path}") == app(f"getAcl /app{path}")
    app("deleteall /app")
    assert json.loads(app(f"--json import {file}")) == {
        "path": "/app",
        "created": 4,
        "replaced": 0,
        "skipped": 0,
        "dry_run": False,
    }
    app("deleteall /copy")


@pytest.mark.slow
def test_standard_output_into_standard_input(app: Coord, command: list[str]) -> None:
    exported = subprocess.run([*command, "export", "/app"], capture_output=True, check=True)
    assert [json.loads(line)["path"] for line in exported.stdout.splitlines()[:-1]] == [
        "/app",
        "/app",
        "/app/a",
        "/app/b",
        "/app/a/n-0000000000",
    ]
    got = subprocess.run(
        [*command, "import", "-", "/piped"], input=exported.stdout, capture_output=True, check=True
    )
    assert got.stdout == b"/piped: 4 created\n"
    again = subprocess.run([*command, "--json", "export", "/app"], capture_output=True, check=True)
    assert again.stdout == exported.stdout
    app("deleteall /piped")


@pytest.mark.slow
def test_conflicts_on_import(app: Coord, refused: Refused, file: Path) -> None:
    app(f"export -o {file} /app")
    app("create /way")
    app("create /way/a mine")
    code, text = refused(f"import {file} /way")
    assert (code, text) == (
        1,
        "import /way: the znode already exists (and 1 more); nothing was written (see --on-conflict)",
    )
    assert app("ls /way") == "[a]\n"
    assert (
        app(f"import -n --on-conflict skip {file} /way") == "/way: 2 would be created, 2 would be skipped\n"
    )
    assert app("ls /way") == "[a]\n"
    assert app(f"import --on-conflict skip {file} /way") == "/way: 2 created, 2 skipped\n"
    assert app("get /way/a") == "mine\n"
    assert app(f"import -n --on-conflict replace {file} /way").startswith(
        "/way: 0 would be created, 4 would be"
    )
    assert app("get /way/a") == "mine\n"
    assert app(f"import --on-conflict replace {file} /way") == "/way: 0 created, 4 replaced\n"
    assert app("get /way/a") == app("get /app/a")
    assert app("getAcl /way/a") == app("getAcl /app/a")
    app("deleteall /way")


@pytest.mark.slow
def test_a_damaged_file_is_refused_before_anything_is_written(
    app: Coord, refused: Refused, file: Path
) -> None:
    app(f"export -o {file} /app")
    whole = file.read_bytes()
    for torn, message in (
        (whole[:300], r"line 3: not JSON \(the file ends there\): .*"),
        (whole.rpartition(b'{"end"')[0], "after line 5: the file ends in the middle of the export"),
        (b"\x00garbage", "line 1: expected the header of a coord export"),
    ):
        file.write_bytes(torn)
        code, text = refused(f"import {file} /torn")
        assert code == 2
        assert re.fullmatch(f"{re.escape(str(file))}: {message}", text)
    assert "torn" not in app("ls /")
    assert refused("import /none/none") == (2, "/none/none: No such file or directory")


@pytest.mark.slow
def test_import_fails_without_the_parent_or_the_file(app: Coord, refused: Refused, file: Path) -> None:
    app(f"export -o {file} /app")
    assert refused(f"import {file} /no/parent") == (1, "import /no/parent: its parent /no does not exist")
    assert refused(f"import {file} no/slash")[0] == 2


@pytest.mark.slow
def test_an_export_needs_its_znode_and_its_file(app: Coord, refused: Refused, tmp_path: Path) -> None:
    assert refused("export /none") == (1, "export /none: there is no such znode")
    assert refused(f"export -o {tmp_path}/none/x /app")[0] == 1
    assert refused(f"export -o {tmp_path}/x /none")[0] == 1
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
def test_thousands_of_znodes_and_large_ones(app: Coord, lasting: ThreadedServer, file: Path) -> None:
    async def fill(zk: coord.Client) -> None:
        for path in paths[:20]:
            await zk.set(path, b"y" * 120_000)

    paths = create_many(lasting.address, "/thousands", 3000, b"x")
    lasting.do(fill)
    app(f"export -o {file} /thousands")
    assert app(f"import {file} /again") == "/again: 3000 created\n"
    assert app("ls -R /again").replace("/again", "/thousands").splitlines() == paths
    assert app(f"get {paths[19]}".replace("/thousands", "/again")) == "y" * 120_000 + "\n"
    app("deleteall /again")
    app("deleteall /thousands")


async def test_an_export_that_is_stopped_leaves_no_file(tmp_path: Path) -> None:
    class Stopping(Recorder):
        """An output that cancels the command when the first znodes are written."""

        @contextmanager
        def progress(self, label: str, total: int | None = None) -> Iterator[Advance]:
            yield lambda number: scope.cancel()

    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        with trio.CancelScope() as scope:
            await export_subtree(zk, Stopping(), "/", file=f"{tmp_path}/file")
        assert scope.cancelled_caught
        assert list(await trio.Path(tmp_path).iterdir()) == []


@pytest.mark.slow
async def test_an_import_reports_its_progress_when_the_server_dies_and_can_be_continued(
    tmp_path: Path,
) -> None:
    class Killing(Recorder):
        """An output that has the server killed when something was imported."""

        @contextmanager
        def progress(self, label: str, total: int | None = None) -> Iterator[Advance]:
            with super().progress(label, total) as advance:
                yield lambda number: (advance(number), number and imported.set())

    async def kill_and_restart(imported: trio.Event) -> None:
        await imported.wait()
        await server.kill()
        await server.start()

    count, file = 4000, f"{tmp_path}/many"
    async with (
        embedded_server(data_dir=tmp_path / "data") as server,
        coord.connect(server.connect_string) as zk,
        trio.open_nursery() as nursery,
    ):
        await trio.to_thread.run_sync(create_many, server.connect_string, "/many", count, b"x" * 300)
        await export_subtree(zk, Recorder(), "/many", file=file)
        with time_limit("the end of the test"):
            for number in range(20):
                copy, imported, out = f"/copy{number}", trio.Event(), Killing()
                nursery.start_soon(kill_and_restart, imported)
                try:
                    await import_subtree(zk, out, ImportFile(file), copy)
                except coord.ConnectionLost:
                    break  # otherwise no request was in flight when the server was killed
            assert 0 < out.progressed["importing"] < count
            assert await zk.count_descendants(copy) + 1 >= out.progressed["importing"]
            await import_subtree(zk, out, ImportFile(file), copy, on_conflict="skip")
        assert await zk.count_descendants(copy) == count - 1


async def test_ephemerals_are_left_out_unless_asked_for(tmp_path: Path) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        await zk.create("/e")
        await zk.create("/e/me", b"x", ephemeral=True)
        out = Recorder()
        await export_subtree(zk, out, "/e", file=f"{tmp_path}/without")
        assert out.lines[0] == "ephemeral znodes skipped: 1 (use --with-ephemerals to include them)"
        await export_subtree(zk, out, "/e", file=f"{tmp_path}/with", with_ephemerals=True)
        out = Recorder()
        await import_subtree(zk, out, ImportFile(f"{tmp_path}/with"), "/copy")
        assert out.lines == [
            "ephemeral znodes imported as persistent: 1",
            "/copy: 2 created",
        ]
        stat = await zk.exists("/copy/me")
        assert stat is not None
        assert stat.ephemeral_owner == 0


async def test_hidden_password_hashes_are_reported(tmp_path: Path) -> None:
    async with embedded_server() as server:
        async with coord.connect(server.connect_string, auth=[("digest", "ann:secret")]) as ann:
            everybody = coord.ACL(coord.Perms.READ, coord.Id("world", "anyone"))
            await ann.create("/secret", acl=[everybody, *coord.CREATOR_ACL])
            out = Recorder()
            await export_subtree(ann, out, "/secret", file=f"{tmp_path}/hers")
            assert len(out.lines) == 1
        async with coord.connect(server.connect_string) as other:
            out = Recorder()
            await export_subtree(other, out, "/secret", file=f"{tmp_path}/others")
            assert "password hashes hidden from this client: 1" in str(out.lines[0])


async def test_import_keeps_flags_and_can_drop_acls(tmp_path: Path) -> None:
    acl = '[{"scheme": "world", "id": "anyone", "perms": "cr"}]'
    (tmp_path / "made").write_text(
        '{"export": "coord", "version": 1, "path": "/"}\n'
        f'{{"path": "/", "data": "root", "acl": {acl}}}\n'
        f'{{"path": "/c", "data": "", "acl": {acl}, "container": true}}\n'
        f'{{"path": "/t", "data": "", "acl": {acl}, "ttl_ms": 60000}}\n'
        '{"end": true, "znodes": 3}\n'
    )
    async with (
        embedded_server(container_check_interval_ms=50) as server,
        coord.connect(server.connect_string) as zk,
    ):
        out = Recorder()
        await import_subtree(zk, out, ImportFile(f"{tmp_path}/made"), open_acl=True)
        assert out.lines == ["/: 2 created, 1 skipped"]
        assert (await zk.get("/"))[0] == b""
        assert (await zk.get_acl("/t"))[0] == list(coord.OPEN_ACL)
        await zk.create("/c/child")
        await zk.delete("/c/child")
        with time_limit("the end of the test"):
            async with zk.watch_exists("/c") as states:  # a container: it goes with its last child
                async for state in states:
                    if state is None:
                        break
        await import_subtree(zk, out, ImportFile(f"{tmp_path}/made"), on_conflict="replace")
        assert out.lines[1] == "/: 1 created, 2 replaced"
        assert (await zk.get("/"))[0] == b"root"


@pytest.mark.parametrize(
    ("owner", "kind"),
    [
        (0, ZnodeKind()),
        (0x1000001, ZnodeKind(ephemeral=True)),
        (-(1 << 63), ZnodeKind(container=True)),
        ((0xFF << 56) - (1 << 64) + 5000, ZnodeKind(ttl_ms=5000)),
    ],
)
def test_the_znode_kind_is_decoded_from_the_ephemeral_owner(owner: int, kind: ZnodeKind) -> None:
    assert kind_of(coord.Stat(0, 0, 0, 0, 0, 0, 0, owner, 0, 0, 0)) == kind


@pytest.mark.slow
@pytest.mark.parametrize(
    ("child", "notes"),
    [
        ("brokers/topics/orders/partitions/0/state", 1),
        ("brokers/topics/orders/partitions/0", 0),
        ("jobs/partitions/0/state", 0),
    ],
)
def test_an_import_names_the_recovery_if_its_file_has_partition_states(
    ok: Coord, run: Callable[[str], Ran], file: Path, child: str, notes: int
) -> None:
    names = ["/cluster", *child.split("/")]
    for path in itertools.accumulate(names, "{}/{}".format):
        ok(f"create {path}")
    ok(f"export -o {file} /cluster")
    ok("deleteall /cluster")
    ran = run(f"import {file}")
    ok("deleteall /cluster")
    assert (ran.code, ran.out) == (0, f"/cluster: {len(names)} created\n")
    assert ["`coord topics recover`" in line for line in ran.err.splitlines()] == [True] * notes


@pytest.mark.slow
def test_an_import_that_ends_early_reports_its_progress(
    app: Coord, run: Callable[[str], Ran], file: Path
) -> None:
    app(f"export -o {file} /app")
    text = file.read_text().replace('"id": "127.0.0.1"', '"id": "no address"')
    file.write_text(text)
    ran = run(f"import {file} /early")
    assert ran.code == 1
    assert ran.err.startswith("coord: create /early/a: the ACL is empty or invalid")
    assert ran.err.endswith("; importing: 1 of 4\n")
    assert app(f"import --on-conflict skip --open-acl {file} /early") == "/early: 3 created, 1 skipped\n"
    app("deleteall /early")


@pytest.mark.parametrize("on_conflict", ON_CONFLICT)
async def test_restricted_parents_get_their_children_and_their_acl(
    tmp_path: Path, on_conflict: OnConflict
) -> None:
    async with embedded_server() as server:
        async with coord.connect(server.connect_string, auth=[("digest", "ann:secret")]) as ann:
            everybody = coord.ACL(coord.Perms.READ, coord.Id("world", "anyone"))
            await ann.create("/shut", acl=coord.CREATOR_ACL)
            await ann.create("/shut/reading")
            await ann.create("/shut/reading/x")
            await ann.set_acl("/shut/reading", [everybody])
            await export_subtree(ann, Recorder(), "/shut", file=f"{tmp_path}/shut")
            acls = [(await ann.get_acl(path))[0] for path in ("/shut", "/shut/reading", "/shut/reading/x")]
        async with coord.connect(server.connect_string) as bob:
            if on_conflict == "replace":
                await bob.create("/copy")
            out = Recorder()
            await import_subtree(bob, out, ImportFile(f"{tmp_path}/shut"), "/copy", on_conflict=on_conflict)
            assert "created" in str(out.lines[0])
        async with coord.connect(server.connect_string, auth=[("digest", "ann:secret")]) as ann:
            paths = ("/copy", "/copy/reading", "/copy/reading/x")
            assert [(await ann.get_acl(path))[0] for path in paths] == acls


async def test_a_failed_import_opens_no_acl_to_others(tmp_path: Path) -> None:
    invalid = '"acl": [{"scheme": "nonsense", "id": "x", "perms": "r"}]'
    shut = '"acl": [{"scheme": "world", "id": "anyone", "perms": "r"}]'
    (tmp_path / "made").write_text(
        '{"export": "coord", "version": 1, "path": "/a"}\n'
        f'{{"path": "/a", "data": "", {shut}}}\n{{"path": "/a/x", "data": "", {invalid}}}\n'
        '{"end": true, "znodes": 2}\n'
    )
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        with pytest.raises(coord.InvalidACL):
            await import_subtree(zk, Recorder(), ImportFile(f"{tmp_path}/made"))
        assert (await zk.get_acl("/a"))[0] == [coord.ACL(coord.Perms.READ, coord.Id("world", "anyone"))]


@pytest.mark.slow
@pytest.mark.parametrize(("number", "moments"), [(1200, range(0, 200, 20)), (2, itertools.count(0, 7))])
async def test_a_cancelled_import_leaves_no_open_acl_and_reports_exactly_what_was_done(
    tmp_path: Path, number: int, moments: Iterable[int]
) -> None:
    """At whichever point it is cancelled, all znodes have their own ACL, including those being created."""
    reading = [{"scheme": "world", "id": "anyone", "perms": "rd"}]
    znodes = [{"path": "/a", "data": ""}, {"path": "/a/b", "data": ""}]
    znodes += [{"path": f"/a/b/{name}", "data": ""} for name in range(number)]
    records = [
        {"export": "coord", "version": 1, "path": "/a"},
        *({**znode, "acl": reading} for znode in znodes),
        {"end": True, "znodes": len(znodes)},
    ]
    (tmp_path / "shut").write_text("".join(f"{json.dumps(record)}\n" for record in records))
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        for turns in moments:
            out = Recorder()
            with trio.CancelScope() as scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(cancel_after_steps, scope, turns)
                    await import_subtree(zk, out, ImportFile(f"{tmp_path}/shut"))
                    nursery.cancel_scope.cancel()
            there = [path for path in ("/a", "/a/b") if await zk.exists(path)]
            created = await zk.count_descendants("/a") + 1 if there else 0
            assert created == out.progressed.get("importing", 0), turns
            for path in there:
                assert (await zk.get_acl(path))[0] == [
                    coord.ACL(coord.Perms.READ | coord.Perms.DELETE, coord.Id("world", "anyone"))
                ]
            if there:
                await delete_all(zk, Recorder(), "/a")
            if not scope.cancelled_caught:
                break  # it was through


@pytest.mark.slow
@pytest.mark.parametrize("words", [[], ["shell", "-c"]])
def test_the_file_is_closed_if_connecting_fails(
    app: Coord, file: Path, words: list[str], closed_address: str
) -> None:
    app(f"export -o {file} /app")
    development = [sys.executable, "-X", "dev", "-m", "coord", "--server", closed_address, "--timeout", "0.2"]
    line = [*words, f"import {file}"] if words else ["import", str(file)]
    ran = subprocess.run([*development, *line], capture_output=True, text=True, check=False)
    assert ran.returncode == 3
    assert re.fullmatch(r"coord: no answer from [^\n]+\n", ran.stderr)


@pytest.mark.slow
def test_other_users_cannot_read_an_export(app: Coord, file: Path) -> None:
    before = os.umask(0o022)
    try:
        app(f"export -o {file} /app")
    finally:
        os.umask(before)
    assert file.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(("chroot", "is_included"), [("/shop", True), ("", False)])
async def test_an_export_omits_only_the_servers_own_zookeeper_znode(
    file: Path, chroot: str, is_included: bool
) -> None:
    async with embedded_server() as server:
        async with coord.connect(server.connect_string) as zk:
            await zk.create("/shop/zookeeper/hosts", make_parents=True)
        async with coord.connect(server.connect_string + chroot) as zk:
            await export_subtree(zk, Recorder(), "/", file=str(file))
    lines = (await trio.Path(file).read_text()).splitlines()
    paths = [json.loads(line).get("path") for line in lines]
    assert ("/zookeeper" in paths) == is_included
    assert "/shop/zookeeper/hosts".removeprefix(chroot) in paths


@pytest.mark.parametrize("command", ["export / -o", "backup --force"])
@pytest.mark.parametrize("exists", [True, False])
def test_the_output_replaces_the_target_of_a_symbolic_link(
    ok: Coord, file: Path, command: str, exists: bool
) -> None:
    if exists:
        file.write_text("old")
    link = file.with_name("link")
    link.symlink_to(file.name)
    with ThreadedServer() as empty:  # a backup must be able to read every znode
        ok(f"--server {empty.address} {command} {link}")
    assert link.is_symlink()
    assert file.stat().st_size > len("old")
    assert sorted(file.parent.iterdir()) == [file, link]


def test_a_failed_export_keeps_the_target_of_a_symbolic_link(refused: Refused, file: Path) -> None:
    file.write_text("old")
    link = file.with_name("link")
    link.symlink_to(file)
    refused(f"export -o {link} /none")
    assert file.read_text() == "old"
    assert sorted(file.parent.iterdir()) == [file, link]


@pytest.mark.slow
def test_a_dash_means_standard_output(app: Coord, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert app("export -o - /app") == app("export /app")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has links for descriptors")
def test_a_redirected_descriptor_is_appended_to(app: Coord, file: Path) -> None:
    """This is what `-o /dev/stdout >> FILE` does."""
    link = file.with_name("stdout")
    with file.open("a") as redirected:
        print("earlier", file=redirected, flush=True)
        link.symlink_to(f"/dev/fd/{redirected.fileno()}")
        app(f"export -o {link} /app")
        print("later", file=redirected)
    assert file.read_text() == f"earlier\n{app('export /app')}later\n"


@pytest.mark.slow
@pytest.mark.parametrize("name", ["/dev/stdout", "/dev/fd/1"])
def test_an_export_to_standard_output_has_no_status_line(app: Coord, command: list[str], name: str) -> None:
    exported = subprocess.run([*command, "export", "-o", name, "/app"], capture_output=True, check=True)
    assert exported.stdout.decode() == app("export /app")


@pytest.mark.slow
def test_an_export_to_another_device_prints_its_status(app: Coord, command: list[str]) -> None:
    exported = subprocess.run([*command, "export", "-o", os.devnull, "/app"], capture_output=True, check=True)
    assert exported.stdout.decode() == f"4 znodes exported to {os.devnull}\n"


async def export_with_hidden_hashes(server, file: Path) -> None:
    """Export /app as a reader. Only /app/secret has a password in its ACL."""
    async with coord.connect(server.connect_string, auth=[("digest", "ann:secret")]) as ann:
        await ann.create("/app/public", make_parents=True)
        await ann.create("/app/secret", acl=[*coord.READ_ACL, *coord.CREATOR_ACL])
    async with coord.connect(server.connect_string) as reader:
        await export_subtree(reader, Recorder(), "/app", file=str(file))


@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize(
    ("path", "mode"), [*(("/copy", mode) for mode in ON_CONFLICT), ("/empty", "skip"), ("/app", "replace")]
)
async def test_an_import_sets_no_acl_with_hidden_hashes(file: Path, path: str, mode, dry_run: bool) -> None:
    async with (
        embedded_server() as server,
        coord.connect(server.connect_string, auth=[("digest", "ann:secret")]) as ann,
    ):
        await export_with_hidden_hashes(server, file)
        await ann.create("/empty")
        await ann.delete("/app/public")
        before = await ann.count_descendants("/"), await ann.get_acl("/app/secret")
        with pytest.raises(coord.InvalidACL, match=r"nothing was written.*ADMIN.*--open-acl") as caught:
            await import_subtree(
                ann, Recorder(), ImportFile(str(file)), path, on_conflict=mode, dry_run=dry_run
            )
        assert caught.value.path == f"{path}/secret"
        assert (await ann.count_descendants("/"), await ann.get_acl("/app/secret")) == before


async def test_hidden_hashes_do_not_matter_if_their_acl_is_not_set(file: Path) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        await export_with_hidden_hashes(server, file)
        await zk.delete("/app/public")
        out = Recorder()
        await import_subtree(zk, out, ImportFile(str(file)), on_conflict="skip")
        await import_subtree(zk, out, ImportFile(str(file)), "/copy", open_acl=True)
        assert out.lines == ["/app: 1 created, 2 skipped", "/copy: 3 created"]


async def test_the_batches_after_a_refused_one_wait_for_their_parents(file: Path) -> None:
    """The server refuses a transaction that sets many quotas."""
    top, tenants = "/zookeeper/quota/tenants", 200
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        for number in range(tenants):
            limits = f"{top}/{number}/zookeeper_limits"
            await zk.create(limits, b"count=1000,bytes=-1", make_parents=True)
            await zk.create(f"{top}/{number}/zookeeper_stats", b"count=0,bytes=0")
        await zk.create(f"{top}/99/large", bytes(300_000))  # This has a batch of its own.
        await export_subtree(zk, Recorder(), top, file=str(file))
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        out = Recorder()
        await import_subtree(zk, out, ImportFile(str(file)))
        assert out.lines == [f"{top}: {3 * tenants + 2} created"]
        assert await zk.count_descendants(top) == 3 * tenants + 1


async def test_replacing_writes_empty_data_only_over_other_data(file: Path) -> None:
    """`watch_config` applies its default to an empty znode only if nobody has written it."""
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        await zk.create("/app/config", make_parents=True)
        await export_subtree(zk, Recorder(), "/app", file=str(file))
        await zk.set("/app", b"later")
        await import_subtree(zk, Recorder(), ImportFile(str(file)), on_conflict="replace")
        assert (await zk.get("/app"))[0] == b""
        assert (await zk.get("/app/config"))[1].version == 0


async def test_an_empty_znode_is_erased_before_its_acl_changes(file: Path) -> None:
    """Its owner may have stored a secret since the import has read its Stat."""
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        await zk.create("/app")
        await export_subtree(zk, Recorder(), "/app", file=str(file))
        await zk.set_acl("/app", [*coord.OPEN_ACL, *coord.READ_ACL])
        await import_subtree(zk, Recorder(), ImportFile(str(file)), on_conflict="replace")
        assert (await zk.get("/app"))[1].version == 1
