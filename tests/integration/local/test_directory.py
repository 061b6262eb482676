"""The marker and the ownership of a ``local:`` directory survive a tmp cleaner and a run as root."""

from __future__ import annotations

import os
import shutil
import stat
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import coord
from coord.client.local.local_server import open_stream
from coord.internal.local_directory import AUTOSTART_MARKER, LOCAL_EPOCHS, SOCKET, is_marked_local, mark_local
from coord.internal.system.paths import check_owner
from recipes import Lock
from tests.integration.local.local_servers import ask_until_answered, kill_servers, refused, servers_of
from tests.support.waiting import WAIT_SECONDS, until, wait_until

SERVICE = 12345
"""The id of a user who does not exist."""

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can change the owner of a directory")


def files_in(directory: Path) -> list[Path]:
    return [path for path in directory.rglob("*") if not path.is_dir()]


@contextmanager
def serve(directory: Path, config: Path) -> Iterator[subprocess.Popen]:
    config.write_text(f"dataDir={directory}\nclientPort=0\nclientPortAddress=127.0.0.1\n")
    command = [sys.executable, "-m", "coord", "serve", "--until-input-ends", config]
    server = subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL)
    try:
        yield server
    finally:
        server.communicate(timeout=WAIT_SECONDS)


async def assert_programs_wait(directory: Path) -> None:
    with pytest.raises(OSError, match="a `coord serve` server that is not running"):
        await open_stream(str(directory))


@pytest.mark.slow
async def test_a_tmp_cleaner_never_causes_silent_data_loss(
    directory: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """The job keeps working as long as its data is there, and the loss of data is never silent."""
    home = directory / "coord"
    async with coord.connect(f"local:{directory}") as zk:
        await zk.create("/kept", b"")
        (first,) = servers_of(directory)
        (home / AUTOSTART_MARKER).unlink()
        await until(lambda: first not in servers_of(directory), "the server ends without its marker")
        await ask_until_answered(zk)
        assert (home / AUTOSTART_MARKER).exists(), "programs of earlier versions need the marker"

    kill_servers(directory)
    for path in files_in(home):
        if path.parent == home:
            path.unlink()
    async with coord.connect(f"local:{directory}") as zk:
        assert await zk.exists("/kept")

    kill_servers(directory)
    for path in files_in(home / "log"):
        path.unlink()
    assert "files are missing" in await refused(directory)

    kill_servers(directory)
    shutil.rmtree(home / "log")
    for path in files_in(home):
        path.unlink()
    async with coord.connect(f"local:{directory}") as zk:
        assert not await zk.exists("/kept")
    assert caplog.text.count(f"all data in {home} was deleted") == 1


@pytest.mark.slow
async def test_a_server_keeps_all_files_in_use(directory: Path) -> None:
    """Recovery never reads an older snapshot, for example. Its modification time must not change."""
    unread = directory / "coord/snapshots/unread"
    unread.parent.mkdir(parents=True)
    unread.touch()
    os.utime(unread, (1000, 1000))
    began = time.time()
    async with coord.connect(f"local:{directory}"):
        await until(lambda: unread.stat().st_atime > began - 2)
    assert unread.stat().st_mtime == 1000


@pytest.mark.slow
async def test_coord_serve_takes_over(directory: Path, tmp_path: Path) -> None:
    """Programs keep their sessions, and then wait for `coord serve` while it is down."""
    home = directory / "coord"
    async with coord.connect(f"local:{directory}", timeout=40) as zk, Lock(zk, "/lock") as grant:
        local_epochs = (home / LOCAL_EPOCHS).read_bytes()
        with serve(directory, tmp_path / "zoo.cfg"):
            await until(lambda: not servers_of(directory))
            await ask_until_answered(zk)
            assert not grant.lost
            assert not is_marked_local(home)
        await assert_programs_wait(directory)

        (home / LOCAL_EPOCHS).write_bytes(local_epochs)  # an earlier `coord serve` deletes only the marker
        home.chmod(home.stat().st_mode | stat.S_ISVTX)
        await assert_programs_wait(directory)
        assert not is_marked_local(home)

        (home / AUTOSTART_MARKER).touch()
        await ask_until_answered(zk)
        assert is_marked_local(home)


@pytest.mark.parametrize(("remaining", "mode"), [("owner", 0o750), ("log", 0o750), ("owner", 0o1770)])
async def test_a_directory_of_coord_serve_never_becomes_local(
    directory: Path, remaining: str, mode: int
) -> None:
    """A cleaner may delete `owner`, and an operator may set the sticky bit on a shared directory."""
    (directory / "coord").mkdir(parents=True)
    (directory / "coord").chmod(mode)
    (directory / "coord" / remaining).touch()
    await assert_programs_wait(directory)
    assert stat.S_IMODE((directory / "coord").stat().st_mode) == mode


def test_a_shared_directory_keeps_its_permissions(tmp_path: Path) -> None:
    (tmp_path / "epochs").touch()
    tmp_path.chmod(0o770)
    mark_local(tmp_path)
    assert stat.S_IMODE(tmp_path.stat().st_mode) == 0o770


@as_root
@pytest.mark.parametrize(("existing", "named"), [("coord", ""), ("", ""), ("", "not/yet/there")])
async def test_root_is_refused_in_the_directory_of_a_service(
    directory: Path, existing: str, named: str
) -> None:
    (directory / existing).mkdir(parents=True)
    os.chown(directory / existing, SERVICE, -1)
    assert f"belongs to user {SERVICE}, but this program runs as root" in await refused(directory / named)
    assert list((directory / existing).iterdir()) == []


@as_root
def test_root_may_use_its_own_and_shared_directories(tmp_path: Path) -> None:
    os.chown(tmp_path, SERVICE, -1)
    (tmp_path / "coord").mkdir()
    check_owner(f"{tmp_path}/coord")
    with pytest.raises(OSError, match="would lock that user out"):
        check_owner(f"{tmp_path}/app/coord")
    tmp_path.chmod(0o1777)
    check_owner(f"{tmp_path}/app/coord")


@pytest.mark.slow
@as_root
def test_coord_serve_as_root_leaves_everything_to_the_service(directory: Path, tmp_path: Path) -> None:
    directory.mkdir()
    os.chown(directory, SERVICE, SERVICE)
    home = directory / "not/yet/there/coord"
    with serve(home.parent, tmp_path / "zoo.cfg") as server:
        wait_until(lambda: (home / SOCKET).exists() and (home / "newest").exists())
        server.kill()  # so that the socket stays
    written = [path for path in directory.rglob("*") if path.suffix != ".temporary"]
    assert {path.lstat().st_uid for path in written} == {SERVICE}
