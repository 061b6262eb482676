"""The server as a process: signals, a failing disk, damaged files, exit statuses and the last lines of its
log.
"""

from __future__ import annotations

import json
import os
import re
import resource
import signal
import socket
import struct
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from coord.internal.child_python import child_environment
from coord.server.disk.code_version import code_hash
from coord.server.network.client_sockets import ACCEPT_RETRY_SECONDS
from coord.wire.client_names import pack_announcement
from coord.wire.frames import pack_frame
from coord.wire.records import SHUTDOWN_NOTICE_ERROR, ChildrenReply, CreateRequest, Op, Xid
from tests.support.rawclient import OPEN, Closed, RawClient
from tests.support.servers import Implementation, ServerProcess
from tests.support.waiting import WAIT_SECONDS

pytestmark = pytest.mark.slow

needs_prlimit = pytest.mark.skipif(
    sys.platform != "linux", reason="only Linux changes the limits of a running process"
)


@pytest.fixture
def server(tmp_path: Path) -> ServerProcess:
    return ServerProcess(tmp_path / "server", implementation=Implementation.COORD, forked=False)


NOT_FOR_ALL = {
    *(
        "coord.client",
        "coord.console",
        "coord.recipes",
        "coord.security",
        "coord.operating.admin",
        "coord.web",
    ),
    *(
        "coord.operating.monitoring.audit_file",
        "coord.server.network.member_network",
        "coord.operating.takeover",
    ),
    *("difflib", "email", "importlib.metadata", "logging.handlers", "pickle", "trio_util"),
}
"""What a standalone server without TLS, passwords and HTTP does without."""


def test_nothing_unneeded_is_imported_before_clients_are_served(
    server: ServerProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If this fails, import the module in the function that needs it; but at the start, since an upgrade may
    replace the files of a running server."""
    monkeypatch.setenv("PYTHONPROFILEIMPORTTIME", "1")
    with server:
        before, serves, _ = server.log.read_text().partition("serving clients")
    loaded = set(re.findall(r"^import time:.*\| +([\w.]+)$", before, re.MULTILINE))
    assert serves
    assert {"coord.server.server", "trio"} <= loaded
    assert loaded & NOT_FOR_ALL == set()


def test_sigterm_ends_it_cleanly(server: ServerProcess) -> None:
    with server:
        with RawClient.open(server.port) as zk:
            assert zk.create("/a", b"x").err == 0
        assert server.stop() == 0
        assert "shutting down on SIGTERM" in server.tail()
        server.start()
        with RawClient.open(server.port) as zk:
            assert zk.exists("/a").err == 0


def test_sighup_ends_it_cleanly_unless_it_is_ignored(server: ServerProcess) -> None:
    """As Java does: a terminal was closed, or a program has to be told to read its files again."""
    with server:
        os.kill(server.pid, signal.SIGHUP)
        assert server.process is not None
        assert server.process.wait(WAIT_SECONDS) == 0
        assert "shutting down on SIGHUP" in server.tail()
        server.kill()
        before = signal.signal(signal.SIGHUP, signal.SIG_IGN)  # as `nohup` does
        try:
            server.start()
        finally:
            signal.signal(signal.SIGHUP, before)
        os.kill(server.pid, signal.SIGHUP)
        with RawClient.open(server.port) as zk:
            assert zk.create("/a", b"x").err == 0
        assert server.stop() == 0
        assert "shutting down on SIGTERM" in server.tail()


@pytest.mark.parametrize("is_coord", [True, False])
def test_sigterm_answers_the_requests_that_were_read(server: ServerProcess, is_coord: bool) -> None:
    """The first part of a pipeline is done and answered; the rest was never read."""
    count = 30_000
    with server, RawClient.open(server.port) as zk:
        if is_coord:
            zk.send_bytes(pack_frame(struct.pack(">ii", 1, Op.EXISTS), pack_announcement(b"host:1")))
            assert zk.receive().xid == 1
        assert zk.create("/log").err == 0
        body = CreateRequest("/log/", b"", [*OPEN], 2).encode()
        frames = b"".join(pack_frame(struct.pack(">ii", xid, Op.CREATE), body) for xid in range(count))
        with ThreadPoolExecutor(1) as pool:
            sending = pool.submit(send_all, zk, frames)
            answered = 0
            reply = zk.receive()
            os.kill(server.pid, signal.SIGTERM)
            with suppress(Closed):
                while reply.xid != Xid.PING:
                    assert (reply.xid, reply.err) == (answered, 0)
                    answered += 1
                    reply = zk.receive()
            sending.result()
        assert reply.err == (SHUTDOWN_NOTICE_ERROR if is_coord else 0)
        assert zk.expect_end() == b""
        zk.close()
        assert 0 < answered < count, "the end comes too early, or too late, to be seen"
        assert server.process is not None
        assert server.process.wait(WAIT_SECONDS) == 0
        server.kill()
        server.start()
        with RawClient.open(server.port) as again:
            assert len(ChildrenReply.from_bytes(again.children("/log").body).children) == answered


def send_all(zk: RawClient, data: bytes) -> None:
    try:
        zk.send_bytes(data)
    except OSError:
        pass  # the server is gone


def create_forever(zk: RawClient, acknowledged: list[str]) -> None:
    while True:
        path = f"/n{len(acknowledged)}"
        assert zk.create(path, bytes(5000)).err == 0
        acknowledged.append(path)


@needs_prlimit
def test_a_full_disk_ends_the_server_and_nothing_is_acknowledged_after(server: ServerProcess) -> None:
    """A limit of the file size stands for the full disk: the write fails halfway in the same way."""
    acknowledged: list[str] = []
    with server:
        with RawClient.open(server.port) as zk:
            resource.prlimit(server.pid, resource.RLIMIT_FSIZE, (200_000, 200_000))
            with pytest.raises((Closed, OSError)):
                create_forever(zk, acknowledged)
        assert server.process is not None
        assert server.process.wait(WAIT_SECONDS) == 1
        last = server.tail(3)
        assert "server failed" in last
        assert "log." in last, "the message names the file"
        assert "Traceback" not in server.tail(100)
        server.kill()
        assert 10 < len(acknowledged) < 60
        server.start()
        with RawClient.open(server.port) as zk:
            for path in acknowledged:
                assert zk.exists(path).err == 0, f"{path} was acknowledged and is lost"


def allow_files(server: ServerProcess, count: int) -> None:
    resource.prlimit(server.pid, resource.RLIMIT_NOFILE, (count, count))


@needs_prlimit
def test_clients_leave_file_descriptors_for_the_log_and_its_snapshots(tmp_path: Path) -> None:
    with (
        ServerProcess(
            tmp_path, {"snapCount": "50"}, implementation=Implementation.COORD, forked=False
        ) as server,
        ExitStack() as stack,
    ):
        zk = stack.enter_context(RawClient.open(server.port))
        allow_files(server, 100)
        for _ in range(100):
            stack.enter_context(socket.create_connection(("127.0.0.1", server.port)))
        server.wait_for_log("too many connections")
        for number in range(120):
            assert zk.create(f"/n{number}").err == 0
        server.wait_for_log("snapshot written")


@needs_prlimit
def test_the_server_continues_without_file_descriptors(tmp_path: Path) -> None:
    with (
        ServerProcess(tmp_path, implementation=Implementation.COORD, forked=False) as server,
        ExitStack() as stack,
    ):
        zk = stack.enter_context(RawClient.open(server.port))
        allow_files(server, len(os.listdir(f"/proc/{server.pid}/fd")) + 2)
        began = time.monotonic()
        clients = [socket.create_connection(("127.0.0.1", server.port)) for _ in range(4)]
        for client in clients:
            stack.enter_context(client)
        server.wait_for_log("cannot accept")
        for _ in range(200):
            assert zk.exists("/").err == 0
        tries = server.tail(1000).count("cannot accept")
        assert tries <= 1 + (time.monotonic() - began) / ACCEPT_RETRY_SECONDS
        clients[0].close()
        clients[1].close()
        clients[3].sendall(b"ruok")
        assert clients[3].recv(4) == b"imok", "those that waited are served once there is room"


@needs_prlimit
def test_a_snapshot_whose_process_cannot_start_ends_nothing(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path, {"snapCount": "50"}, implementation=Implementation.COORD, forked=False)
    with server, RawClient.open(server.port) as zk:
        # Enough for the log's next segment, not for the pipes to another process.
        allow_files(server, len(os.listdir(f"/proc/{server.pid}/fd")) + 2)
        for number in range(60):
            assert zk.create(f"/n{number}").err == 0
        server.wait_for_log("the snapshot failed")
        assert zk.exists("/n59").err == 0


@pytest.mark.skipif(sys.platform != "linux", reason="macOS refuses names that are not UTF-8")
def test_four_letter_words_are_answered_in_any_working_directory(tmp_path: Path) -> None:
    """One has a name that is not Unicode; the second server's was deleted."""
    here = Path.cwd()
    odd = Path(os.fsdecode(os.fsencode(tmp_path) + b"/\xff"))
    odd.mkdir()
    for gone in (False, True):
        server = ServerProcess(tmp_path / f"server-{gone}", implementation=Implementation.COORD, forked=False)
        os.chdir(odd)
        try:
            server.spawn()
        finally:
            os.chdir(here)
        if gone:
            odd.rmdir()
        server.wait_for_log("serving clients")
        try:
            with socket.create_connection(("127.0.0.1", server.port)) as sock:
                sock.sendall(b"envi")
                assert b"zookeeper.version=3.8" in sock.recv(4096)
        finally:
            server.kill()


def test_damage_in_the_middle_of_the_log_is_reported_with_file_and_offset(server: ServerProcess) -> None:
    with server:
        with RawClient.open(server.port) as zk:
            for number in range(50):
                assert zk.create(f"/n{number}", bytes(500)).err == 0
        server.kill()
        [segment] = (server.directory / "data" / "coord" / "log").iterdir()
        content = bytearray(segment.read_bytes())
        content[5000] ^= 1
        segment.write_bytes(content)
        with pytest.raises(RuntimeError, match="did not start"):
            server.start()
        assert f"{segment} is damaged at byte" in server.tail()


def test_a_torn_end_of_the_log_is_dropped_and_logged(server: ServerProcess) -> None:
    with server:
        with RawClient.open(server.port) as zk:
            assert zk.create("/a").err == 0
        server.kill()
        [segment] = (server.directory / "data" / "coord" / "log").iterdir()
        with segment.open("ab") as log:
            log.write(b"half a rec")
        server.start()
        assert "discarding an unsynced write" in server.tail()
        with RawClient.open(server.port) as zk:
            assert zk.exists("/a").err == 0


def test_zookeepers_own_files_in_the_directory_are_left_alone(server: ServerProcess) -> None:
    theirs = server.directory / "data" / "version-2"
    theirs.mkdir(parents=True)
    (theirs / "log.1").write_bytes(b"ZKLG")
    with pytest.raises(RuntimeError, match="start with --take-over to migrate it"):
        server.start()
    theirs.rename(theirs.with_name("elsewhere"))
    with server:  # from now on it has data of its own
        pass
    theirs.with_name("elsewhere").rename(theirs)
    with server, RawClient.open(server.port) as zk:
        assert zk.create("/a").err == 0
    assert [path.name for path in theirs.iterdir()] == ["log.1"]
    assert (theirs / "log.1").read_bytes() == b"ZKLG"


def test_the_log_can_be_json_and_never_holds_data_or_passwords(server: ServerProcess, tmp_path: Path) -> None:
    with server:
        server.stop()
        command = [sys.executable, "-m", "coord", "serve", "--log-format", "json", "--log-level", "debug"]
        command.append(str(server.directory / "zoo.cfg"))
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
            assert process.stderr is not None
            lines = []
            for line in process.stderr:
                lines.append(json.loads(line))
                if lines[-1]["message"].startswith("serving"):
                    break
            with RawClient.open(server.port) as zk:
                zk.create("/a", b"very-private")
            process.terminate()
            rest = process.stderr.read()
        assert process.returncode == 0
    lines += [json.loads(line) for line in rest.splitlines()]
    assert all({"time", "level", "logger", "message"} <= line.keys() for line in lines)
    assert "very-private" not in rest


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("tickTime=x\n", "zoo.cfg:1: tickTime"),
        ("dataDir=/dev/null/data\nclientPort=0\ndataLogDri=log\n", "zoo.cfg:3"),
    ],
)
def test_a_bad_configuration_is_explained_in_one_line(tmp_path: Path, text: str, complaint: str) -> None:
    (tmp_path / "zoo.cfg").write_text(text)
    command = [sys.executable, "-m", "coord", "serve", str(tmp_path / "zoo.cfg")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert done.returncode == 2
    assert complaint in done.stderr
    assert "Traceback" not in done.stderr


def test_help_explains_the_smallest_configuration() -> None:
    done = subprocess.run(
        [sys.executable, "-m", "coord", "serve", "--help"],
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
    )
    assert done.returncode == 0
    assert "dataDir=" in done.stdout


def test_the_snapshot_s_process_runs_nothing_from_the_directory_the_server_is_in(tmp_path: Path) -> None:
    (tmp_path / "json.py").write_text("raise SystemExit('not this one')")
    done = subprocess.run(
        [sys.executable, "-P", "-m", "coord.server.disk.snapshot_from_log"],
        env=child_environment(),
        cwd=tmp_path,
        input=json.dumps(
            {
                "code": code_hash(),
                "server": os.getpid(),
                "directory": str(tmp_path / "snapshots"),
                "segments": [],
                "expected": [0, 0],
                "keep": 1,
            }
        ),
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
    )
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout)["zxid"] == 0
