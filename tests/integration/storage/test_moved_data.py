"""An operator moves or copies a server's directories, and follows the advice in its errors."""

import os
import re
import shutil
import subprocess
import sys
from dataclasses import replace

import pytest
import trio

import coord
from coord.__main__ import main
from coord.config import Config
from coord.config.loading import load_config
from coord.server.startup.disk_owner import WrongDisk
from coord.server.startup.log_volume import LogVolumeMissing
from coord.server.startup.recovery import recover
from coord.storage.damaged_log import FilesMissing
from coord.testing import embedded_ensemble, embedded_server
from tests.support.syncs import replace_syncs
from tests.support.waiting import WAIT_SECONDS, until
from tests.unit.operating.command_clock import clock_fixture  # noqa: F401 (a fixture)
from tests.unit.takeover.sample_archives import SAMPLE, unpacked

UNUSED_LOG = "a log that this server does not use"
INCOMPLETE = "is an incomplete write"
needs_shell = pytest.mark.posix("runs the advice in a POSIX shell")


@pytest.fixture(autouse=True)
def quick_syncs(monkeypatch):
    replace_syncs(monkeypatch, lambda fd: None)


@pytest.fixture
def data(tmp_path):
    return tmp_path / "my data"


@pytest.fixture
def logs(tmp_path):
    return tmp_path / "my logs"


def serve(data, logs=None, *, writes=0, copy_to=None):
    """Start a server, add znodes, and return how many there are."""

    async def run():
        async with (
            embedded_server(data_dir=data, data_log_dir=logs) as server,
            coord.connect(server.connect_string) as zk,
        ):
            for _ in range(writes):
                await zk.create("/item-", bytes(range(1, 200)), sequential=True)
            if copy_to is not None:
                shutil.copytree(data, copy_to, ignore=shutil.ignore_patterns("clients", "lock", "*.tmp"))
            return len(await zk.children("/")) - 1

    return trio.run(run)


def refusal(config, kind):
    with pytest.raises(kind) as raised, recover(config):
        pass
    return str(raised.value)


def follow(message, cwd):
    """Run the message's command, and return its output."""
    (command,) = re.findall(r"`(.*?)`", message)
    script = f'coord() {{ "$PYTHON" -m coord "$@"; }}; {command}'
    environment = {**os.environ, "PYTHON": sys.executable, "PYTHONPATH": os.pathsep.join(sys.path)}
    done = subprocess.run(
        ["sh", "-c", script], cwd=cwd, env=environment, capture_output=True, text=True, timeout=WAIT_SECONDS
    )
    assert done.stderr == "" or INCOMPLETE in done.stderr
    return done.stdout


def contents(directory):
    return {path: path.is_file() and path.read_bytes() for path in directory.rglob("*")}


def cut_newest_segment(data):
    newest = max(data.glob("coord/log/*"))
    os.truncate(newest, newest.read_bytes().rindex(bytes(range(1, 200))))


# -- dataLogDir -----------------------------------------------------------------------------------------


@needs_shell
def test_the_log_is_moved_to_a_new_volume_and_back_and_there_again(data, logs, tmp_path):
    serve(data, writes=3)
    for count in 3, 4:
        before = contents(tmp_path)
        message = refusal(Config(data_dir=data, data_log_dir=logs), LogVolumeMissing)
        assert "If the volume is not mounted" in message
        assert contents(tmp_path) == before
        follow(message, tmp_path)
        assert serve(data, logs) == count
        (logs / "coord/log").rename(data / "coord/log")
        assert serve(data, writes=1) == count + 1


@pytest.mark.parametrize("began_as_copy", [False, True])
def test_swapped_directories_are_refused(data, logs, tmp_path, began_as_copy):
    if began_as_copy:
        serve(data)
        shutil.copytree(data, logs)
    serve(data, logs, writes=3)
    before = contents(tmp_path)
    assert "swap the volumes" in refusal(Config(data_dir=logs, data_log_dir=data), WrongDisk)
    assert contents(tmp_path) == before
    assert serve(data, logs) == 3


@pytest.mark.slow
def test_the_command_writes_nothing_to_swapped_directories(data, logs, tmp_path):
    serve(data, logs)
    zoo_cfg = tmp_path / "zoo.cfg"
    zoo_cfg.write_text(f"dataDir={logs.as_posix()}\ndataLogDir={data.as_posix()}\nclientPort=0\n")
    before = contents(tmp_path)
    command = [sys.executable, "-m", "coord", "serve", str(zoo_cfg)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert (done.returncode, "swap the volumes" in done.stderr) == (1, True)
    assert contents(tmp_path) == before


@pytest.mark.parametrize("has_copy", [False, True])
def test_a_server_warns_of_a_second_log(data, logs, caplog, has_copy):
    serve(data, writes=3)
    (shutil.copytree if has_copy else shutil.move)(data / "coord/log", logs / "coord/log")
    assert serve(data, logs) == 3
    assert caplog.text.count(UNUSED_LOG) == has_copy


@pytest.mark.posix("creates a symbolic link")
def test_a_link_to_the_log_is_no_second_log(data, logs, caplog):
    serve(data, logs, writes=3)
    (data / "coord/log").symlink_to(logs / "coord/log")
    assert serve(data, logs) == 3
    assert UNUSED_LOG not in caplog.text


async def test_a_member_without_a_vote_gives_no_advice_about_a_second_log(tmp_path, logs, caplog):
    async with embedded_ensemble(data_dir=tmp_path) as ensemble:
        async with coord.connect(ensemble.connect_string) as zk:
            await zk.create("/item")
        first, *others = ensemble.members
        for member in ensemble.members:
            await member.stop()
        (logs / "coord/log").mkdir(parents=True)  # as version 0.11.0 did when dataLogDir was added
        first.config = replace(first.config, data_log_dir=logs)
        await first.start()
        assert "does not vote" in caplog.text
        await trio.sleep(0.3)
        assert UNUSED_LOG not in caplog.text
        for member in others:
            await member.start()
        await until(lambda: UNUSED_LOG in caplog.text)


# -- incomplete copies ----------------------------------------------------------------------------------


@needs_shell
@pytest.mark.slow
@pytest.mark.parametrize("has_zoo_cfg", [False, True])
def test_the_advice_for_a_cut_log_works(data, tmp_path, has_zoo_cfg):
    serve(data, writes=3)
    cut_newest_segment(data)
    (tmp_path / "zoo.cfg").write_text(f"dataDir={data}\nclientPort=0\n")
    config = (
        load_config(tmp_path / "zoo.cfg", lambda note: None, {}) if has_zoo_cfg else Config(data_dir=data)
    )
    message = refusal(config, FilesMissing)
    assert "lost: the disk once held" in follow(message, tmp_path)
    assert "Start the server" in follow(message.removesuffix("`") + " --write`", tmp_path)
    assert serve(data) == 2


@pytest.mark.parametrize("is_cut", [False, True])
@pytest.mark.parametrize(
    "line", ["restore copy new.cfg", "salvage copy.cfg", "migrate copy.cfg --to-zookeeper back"]
)
def test_a_command_notes_a_copy_that_may_be_incomplete(
    data, tmp_path, monkeypatch, capfd, request, line, is_cut
):
    serve(data, writes=3, copy_to=tmp_path / "copy")
    request.getfixturevalue("clock")  # The embedded server needed the real one.
    monkeypatch.chdir(tmp_path)
    for name in "copy", "new":
        (tmp_path / f"{name}.cfg").write_text(f"dataDir={name}\nclientPort=0\n")
    if is_cut:
        cut_newest_segment(tmp_path / "copy")
    assert main(line.split()) == 0
    assert capfd.readouterr().err.count(INCOMPLETE) == is_cut


@pytest.mark.parametrize(("missing_bytes", "notes"), [(0, 0), (1, 1), (20, 1)])
def test_a_migration_notes_a_cut_log_of_zookeeper(tmp_path, capfd, missing_bytes, notes):
    unpacked(SAMPLE, tmp_path)
    newest = max(tmp_path.glob("version-2/log.*"), key=lambda path: int(path.suffix[1:], 16))
    if missing_bytes:
        os.truncate(newest, len(newest.read_bytes().rstrip(b"\0")) - missing_bytes)
    assert main(["migrate", str(tmp_path)]) == 0
    assert capfd.readouterr().err.count(INCOMPLETE) == notes
