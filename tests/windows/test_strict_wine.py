"""Each rule of tests/support/windows is in force, so that Wine cannot hide what would fail on Windows."""

from __future__ import annotations

import ctypes
import errno
import msvcrt
import os
import select
import socket
import stat
import time
from contextlib import ExitStack
from ctypes import wintypes

import pytest
import trio
from trio.testing import MockClock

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


def test_coord_may_lock_only_beyond_the_end_of_any_file(nested_file):
    lock = ctypes.WinDLL("kernel32").LockFileEx
    lock.argtypes = [wintypes.HANDLE, *[wintypes.DWORD] * 4, wintypes.LPVOID]
    with nested_file.open() as file:

        def lock_at(offset):
            overlapped = (ctypes.c_uint64 * 4)(0, 0, offset, 0)
            handle = msvcrt.get_osfhandle(file.fileno())
            return call_from("coord.example", lock, handle, 1, 0, 1, 0, ctypes.byref(overlapped))

        assert lock_at(2**62)
        with pytest.raises(AssertionError, match="beyond the end"):
            lock_at(2**40)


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


def test_the_server_may_not_call_select():
    with socket.socket() as sock:
        assert call_from("coord.client.example", select.select, [sock], [], [], 0) == ([], [], [])
        with pytest.raises(AssertionError, match="must not call select"):
            call_from("coord.server.example", select.select, [sock], [], [], 0)


def test_select_takes_at_most_512_sockets():
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in range(513)]
        with pytest.raises(ValueError, match="too many"):
            select.select(sockets, [], [], 0)


def test_coord_may_not_set_so_reuseaddr():
    with socket.socket() as sock, pytest.raises(AssertionError, match="SO_REUSEADDR"):
        call_from("coord.example", sock.setsockopt, socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
