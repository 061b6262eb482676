"""Each rule of tests/support/windows is in force, so that Wine cannot hide what would fail on Windows."""

from __future__ import annotations

import ctypes
import errno
import os
import select
import socket
import stat
import time
from contextlib import ExitStack

import pytest
import trio
from trio.testing import MockClock

from coord.internal.child_python import child_environment, module_command
from coord.internal.system.windows import file_locks, files, sockets
from tests.windows.programs import python, run

pytestmark = pytest.mark.skipif(
    not hasattr(ctypes.WinDLL("ntdll"), "wine_get_version"), reason="only Wine needs these rules"
)

REFUSAL_SECONDS = 1.9
"""A timer may fire slightly before its two seconds have passed."""
STEP_NANOSECONDS = 15_625_000


def call_from(module, function, *arguments):
    """Call the function from a frame that belongs to the named module."""
    return eval("function(*arguments)", {"__name__": module, "function": function, "arguments": arguments})


@pytest.fixture
def nested_file(tmp_path):
    file = tmp_path / "old/inner/file"
    file.parent.mkdir(parents=True)
    file.touch()
    return file


@pytest.mark.parametrize("rename", [os.rename, os.replace], ids=["rename", "replace"])
def test_a_directory_with_an_open_file_cannot_be_renamed(tmp_path, nested_file, rename):
    with nested_file.open(), pytest.raises(PermissionError) as refusal:
        rename(tmp_path / "old", tmp_path / "new")
    assert refusal.value.winerror == 5
    rename(tmp_path / "old", tmp_path / "new")
    assert (tmp_path / "new/inner/file").exists()


def test_a_file_of_another_process_also_prevents_the_renaming(tmp_path, nested_file, start):
    start(*python("import sys; file = open(sys.argv[1]); print('open'); input()", nested_file)).expect("open")
    with pytest.raises(PermissionError):
        (tmp_path / "old").rename(tmp_path / "new")


def test_the_rules_reach_a_child_that_is_started_like_the_local_server():
    command = module_command("coord.version", no_site=True)
    imports = run(*command, env={**child_environment(), "PYTHONPROFILEIMPORTTIME": "1"}).stderr
    assert "sitecustomize" in imports


def test_a_read_only_file_cannot_be_written(nested_file):
    nested_file.chmod(stat.S_IREAD)
    with pytest.raises(PermissionError):
        nested_file.write_text("changed")


def test_a_path_has_at_most_259_characters(tmp_path):
    longest = str(tmp_path / "x").ljust(259, "x")
    os.close(os.open(longest, os.O_CREAT))
    with pytest.raises(FileNotFoundError, match="259 characters"):
        os.open(f"{longest}x", os.O_CREAT)
    with pytest.raises(FileNotFoundError, match="259 characters"), open(f"{longest}x", "w"):
        pass
    with pytest.raises(FileNotFoundError, match="259 characters"):
        ctypes.WinDLL("kernel32").CreateFileW(f"{longest}x", 0, 0, None, 0, 0, None)
    with pytest.raises(FileNotFoundError, match="247 characters"):
        os.mkdir(longest[:248])


def test_coords_own_function_cannot_open_a_longer_path(tmp_path):
    with pytest.raises(FileNotFoundError, match="259 characters"):
        files.open_file(str(tmp_path / "x").ljust(260, "x"), os.O_RDWR | os.O_CREAT)


def test_coord_may_lock_only_beyond_the_end_of_any_file(nested_file, monkeypatch):
    with nested_file.open() as file:
        file_locks.lock_file(file.fileno())
        monkeypatch.setattr(file_locks, "LOCKED_OFFSET", 2**40)
        with pytest.raises(AssertionError, match="beyond the end"):
            file_locks.lock_file(file.fileno())


@pytest.mark.parametrize("clock", ["monotonic", "time"])
def test_the_clocks_advance_in_steps(clock):
    assert getattr(time, f"{clock}_ns")() % STEP_NANOSECONDS == 0
    assert (getattr(time, clock)() * 64).is_integer()


def test_child_processes_follow_the_rules():
    assert int(run(*python("import time; print(time.time_ns())")).stdout) % STEP_NANOSECONDS == 0


def test_a_refusal_takes_two_seconds(closed_port):
    began = time.perf_counter()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", closed_port))
    assert time.perf_counter() - began > REFUSAL_SECONDS


def test_a_short_timeout_ends_before_the_refusal(closed_port):
    with pytest.raises(TimeoutError):
        socket.create_connection(("127.0.0.1", closed_port), timeout=0.1)
    with socket.socket() as sock:
        sock.settimeout(0.1)
        assert sock.connect_ex(("127.0.0.1", closed_port)) == errno.WSAEWOULDBLOCK


@pytest.mark.parametrize("clock", [None, MockClock(autojump_threshold=0)], ids=["real", "virtual"])
def test_a_refusal_takes_two_real_seconds_in_trio(closed_port, clock):
    async def connect():
        with trio.socket.socket() as sock, pytest.raises(ConnectionRefusedError):
            await sock.connect(("127.0.0.1", closed_port))

    began = time.perf_counter()
    trio.run(connect, clock=clock)
    assert time.perf_counter() - began > REFUSAL_SECONDS


async def test_a_deadline_in_virtual_time_comes_before_the_refusal(closed_port, autojump_clock):
    with trio.socket.socket() as sock, pytest.raises(trio.TooSlowError), trio.fail_after(3600):
        await sock.connect(("127.0.0.1", closed_port))


async def test_a_socket_without_retransmissions_is_refused_at_once(closed_port):
    with pytest.raises(ConnectionRefusedError), trio.fail_after(REFUSAL_SECONDS):
        await sockets.open_tcp_stream("127.0.0.1", closed_port)


def test_the_server_may_not_call_select():
    with socket.socket() as sock:
        assert call_from("coord.client.example", select.select, [sock], [], [], 0) == ([], [], [])
        with pytest.raises(AssertionError, match="must not call select"):
            call_from("coord.server.example", select.select, [sock], [], [], 0)


def test_select_takes_at_most_512_sockets():
    with ExitStack() as stack:
        too_many = [stack.enter_context(socket.socket()) for _ in range(513)]
        with pytest.raises(ValueError, match="too many"):
            select.select(too_many, [], [], 0)


def test_coord_may_not_set_so_reuseaddr():
    with socket.socket() as sock, pytest.raises(AssertionError, match="SO_REUSEADDR"):
        call_from("coord.example", sock.setsockopt, socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
