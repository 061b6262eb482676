"""After `coord migrate`, the clients of Apache ZooKeeper continue their sessions with coord."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
import trio

import coord
from coord.__main__ import main
from coord.operating.takeover.coord_files import new_token
from coord.operating.takeover.zookeeper_files import read_state
from coord.replica.clients.passwords import zookeeper_password
from coord.state.tree import CONTAINER
from coord.storage import metadata_files
from coord.testing import embedded_ensemble, embedded_server
from tests.unit.operating.backups import zoo_cfg
from tests.unit.takeover.sample_archives import SAMPLE, unpacked


@pytest.mark.slow
async def test_a_session_survives_the_migration(tmp_path: Path) -> None:
    """In the same dataDir, where coord has a directory of its own."""
    cfg = zoo_cfg(tmp_path)
    contents = unpacked(SAMPLE, tmp_path / "0")
    assert main(["migrate", str(tmp_path / "0"), cfg]) == 0
    theirs = {path.name for path in (tmp_path / "0").iterdir()}
    assert theirs == {"version-2", "contents.json", "coord", "myid"}
    handle = coord.SessionHandle(contents["session"], zookeeper_password(contents["session"]))
    async with (
        embedded_server(data_dir=tmp_path / "0") as server,
        coord.connect(server.connect_string, session=handle) as zk,
    ):
        assert zk.session.id == contents["session"]
        assert zk.session.handle == handle, "ZooKeeper can take it back"
        assert await zk.ephemerals() == ["/kinds/mine"]
        stat = await zk.exists("/busy")
        assert stat is not None
        creates = (stat.cversion + stat.num_children) // 2
        path, new = await zk.create_with_stat("/busy/next-", sequential=True)
        assert path == f"/busy/next-{creates:010d}"
        assert new.czxid > max(znode["stat"][0] for znode in contents["znodes"].values())


@pytest.mark.slow
async def test_the_members_of_an_ensemble_need_the_same_files(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    contents = unpacked(SAMPLE, tmp_path)
    assert main(["migrate", str(tmp_path), zoo_cfg(tmp_path, 1)]) == 0
    [token] = re.findall(r"--token (\S+)", capsys.readouterr().out)
    older = tmp_path / "older"
    unpacked(SAMPLE, older)
    max((older / "version-2").glob("log.*"), key=lambda path: int(path.name[4:], 16)).unlink()
    assert main(["migrate", str(older), zoo_cfg(tmp_path, 2), "--token", token]) == 1
    assert "copy the files from the machine that printed" in capsys.readouterr().err
    assert main(["migrate", str(tmp_path), zoo_cfg(tmp_path, 2), "--token", token]) == 0
    handle = coord.SessionHandle(contents["session"], zookeeper_password(contents["session"]))
    async with (
        embedded_ensemble(data_dir=tmp_path) as ensemble,
        coord.connect(ensemble.connect_string, session=handle) as zk,
    ):
        assert zk.session.id == contents["session"]
        assert await zk.ephemerals() == ["/kinds/mine"]


def test_nothing_is_written_without_a_configuration(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    unpacked(SAMPLE, tmp_path)
    assert main(["migrate", str(tmp_path)]) == 0
    assert re.match(r"found: \d+ znodes and 1 sessions, as they were at zxid 0x", capsys.readouterr().out)
    assert {path.name for path in tmp_path.iterdir()} == {"version-2", "contents.json"}


@pytest.mark.slow
def test_a_member_is_seeded_from_its_own_files(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Its ZooKeeper has different snapshots than the leader's, and keeps running."""
    leader, follower = tmp_path / "leader", tmp_path / "follower"
    for directory in (leader, follower):
        unpacked(SAMPLE, directory)
    newest = sorted((follower / "version-2").glob("snapshot.*"), key=lambda path: int(path.name[9:], 16))
    for path in newest[3:]:
        path.unlink()
    until = read_state(leader).machine.zxid - 20
    token = new_token(read_state(leader, until=until).machine)
    for number, directory in enumerate((leader, follower), 1):
        values = ["--until", hex(until), "--token", token]
        assert main(["migrate", str(directory), zoo_cfg(tmp_path, number), *values]) == 0
    owners = [(tmp_path / number / "coord" / "owner").read_text() for number in "12"]
    assert len({re.findall("ensemble=([0-9a-f]+)", owner)[0] for owner in owners}) == 1
    assert metadata_files.load_epochs(tmp_path / "1" / "coord") == (65536, 65536, True), "it has no vote yet"
    assert main(["migrate", str(leader), "--until", hex(until + 1000)]) == 1
    assert "ends at zxid" in capsys.readouterr().err


@pytest.mark.slow
def test_rollback_to_zookeeper(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    unpacked(SAMPLE, tmp_path)
    cfg = zoo_cfg(tmp_path, extra="extendedTypesEnabled=true")
    back = tmp_path / "back"
    assert main(["migrate", str(tmp_path), cfg]) == 0
    assert main(["migrate", cfg, "--to-zookeeper", str(back)]) == 0
    before, after = read_state(tmp_path), read_state(next(back.glob("version-2/snapshot.*")))
    assert (back / "version-2" / "acceptedEpoch").read_text() == str(after.machine.zxid >> 32)
    assert after.machine.zxid >> 32 > before.epoch + 65536
    assert after.machine.tree.fingerprint == before.machine.tree.fingerprint
    assert after.machine.sessions.timeouts == before.machine.sessions.timeouts
    capsys.readouterr()
    assert main(["migrate", cfg, "--to-zookeeper", str(back)]) == 1
    assert "version-2 already contains data; move it away" in capsys.readouterr().err


async def lifetimes_after_rollback(directory: Path, line: str, ttl_paths: list[str]) -> dict[str, int | None]:
    """Export a container and TTL znodes with this line in zoo.cfg, and return each one's lifetime."""
    cfg = zoo_cfg(directory, extra=line)
    async with (
        embedded_server(data_dir=directory / "0") as server,
        coord.connect(server.connect_string) as zk,
    ):
        await zk.create("/container", container=True)
        for path in ttl_paths:
            await zk.create(path, ttl=3600)
    assert main(["migrate", cfg, "--to-zookeeper", str(directory / "back")]) == 0
    [snapshot] = await trio.Path(directory).glob("back/version-2/snapshot.*")
    tree = read_state(Path(snapshot)).machine.tree
    return {path: tree.lifetimes.get(path) for path in tree.nodes.keys() & {"/container", *ttl_paths}}


@pytest.mark.slow
@pytest.mark.parametrize("line", ["", "extendedTypesEnabled=", "extendedTypesEnabled=false"])
async def test_a_rollback_makes_ttl_znodes_persistent(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], line: str
) -> None:
    lifetimes = await lifetimes_after_rollback(tmp_path, line, ["/a", "/b"])
    assert lifetimes == {"/container": CONTAINER, "/a": None, "/b": None}
    assert "made 2 TTL znodes persistent" in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "option"), [("extendedTypesEnabled=true", ""), ("", "-Dzookeeper.extendedTypesEnabled=true")]
)
async def test_a_rollback_keeps_ttls_that_are_enabled_explicitly(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    line: str,
    option: str,
) -> None:
    monkeypatch.setenv("SERVER_JVMFLAGS", option)
    lifetimes = await lifetimes_after_rollback(tmp_path, line, ["/a"])
    assert lifetimes == {"/container": CONTAINER, "/a": 3_600_000}
    assert "ZooKeeper deletes 1 TTL znode when it starts" in capsys.readouterr().out


@pytest.mark.slow
async def test_a_rollback_without_ttl_znodes_does_not_mention_them(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert await lifetimes_after_rollback(tmp_path, "", []) == {"/container": CONTAINER}
    assert "TTL" not in capsys.readouterr().out


@pytest.mark.slow
def test_java_options_are_read_as_by_the_server(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    unpacked(SAMPLE, tmp_path)
    warning = "ACLs name digest users, but zoo.cfg does not enable"
    assert main(["migrate", str(tmp_path), zoo_cfg(tmp_path, 1)]) == 0
    assert warning not in capsys.readouterr().out
    monkeypatch.setenv("SERVER_JVMFLAGS", "-Dzookeeper.DigestAuthenticationProvider.enabled=false")
    monkeypatch.setenv("JAVA_OPTS", "-Dzookeeper.audit.enable=true")  # stops only a server
    assert main(["migrate", str(tmp_path), zoo_cfg(tmp_path, 2)]) == 0
    assert warning in capsys.readouterr().out
