"""`QueuedOutput` loses nothing while its reader works, and neither blocks nor grows while it does not."""

from __future__ import annotations

import os
import pty
import socket
import time
import tracemalloc
import tty
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from coord.internal import log_output
from coord.internal.log_output import QueuedOutput, wait_while_progressing
from tests.support.waiting import WAIT_SECONDS, wait_until

CAPACITY = 100_000


def queued(fd: int) -> QueuedOutput:
    return QueuedOutput(fd, "dropped {}".format, CAPACITY)


def read_all(fd: int) -> bytes:
    data = bytearray()
    with suppress(OSError):  # on Linux, a terminal ends with EIO
        while piece := os.read(fd, 65536):
            data += piece
    os.close(fd)
    return bytes(data)


def numbered_lines(count: int, prefix: bytes = b"") -> list[bytes]:
    return [b"%s%d %s\n" % (prefix, number, b"x" * (number % 400)) for number in range(count)]


def non_blocking_pipe() -> tuple[int, int]:
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    return reading, writing


def socket_pair() -> tuple[int, int]:
    one, other = socket.socketpair()
    return one.detach(), other.detach()


def terminal() -> tuple[int, int]:
    reading, writing = pty.openpty()
    tty.setraw(writing)
    return reading, writing


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy machine, a reader must not be taken for a blocked one."""
    for name in ("FULL_WAIT_SECONDS", "EXIT_STALL_SECONDS", "EXIT_SECONDS_MAX"):
        monkeypatch.setattr(log_output, name, WAIT_SECONDS)


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("connect", [os.pipe, non_blocking_pipe, socket_pair, terminal])
def test_a_burst_that_exceeds_the_buffer_arrives_complete_and_in_order(connect) -> None:
    reading, writing = connect()
    lines = [*numbered_lines(3000), b"y" * 3 * CAPACITY + b"\n", b"last\n"]
    with ThreadPoolExecutor() as pool:
        received = pool.submit(read_all, reading)
        output = queued(writing)
        for line in lines:
            output.write(line)
        is_complete = output.finish()
        os.close(writing)
    assert is_complete
    assert received.result() == b"".join(lines)
    assert output.dropped_lines == 0


@pytest.mark.usefixtures("patient")
def test_the_lines_of_two_writers_on_one_pipe_do_not_mix() -> None:
    reading, writing = os.pipe()
    outputs = {b"a": queued(writing), b"b": queued(writing)}

    def write_lines(name: bytes) -> None:
        for line in numbered_lines(2000, name):
            outputs[name].write(line)
        outputs[name].finish()

    with ThreadPoolExecutor() as pool:
        received = pool.submit(read_all, reading)
        list(pool.map(write_lines, outputs))
        os.close(writing)
    lines = received.result().splitlines(keepends=True)
    for name in outputs:
        assert [line for line in lines if line.startswith(name)] == numbered_lines(2000, name)


def test_dropped_lines_take_no_memory_and_are_reported_in_their_place(monkeypatch) -> None:
    monkeypatch.setattr(log_output, "FULL_WAIT_SECONDS", 0.01)
    monkeypatch.setattr(log_output, "EXIT_STALL_SECONDS", WAIT_SECONDS)
    monkeypatch.setattr(log_output, "EXIT_SECONDS_MAX", WAIT_SECONDS)
    reading, writing = os.pipe()
    output = queued(writing)
    tracemalloc.start()
    try:
        for number in range(2000):
            output.write(b"%d %s\n" % (number, b"x" * 3000))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    with ThreadPoolExecutor() as pool:
        received = pool.submit(read_all, reading)
        output.finish()
        os.close(writing)
    assert peak < 10 * CAPACITY
    expected = reported = 0
    for first, second in map(bytes.split, received.result().splitlines()):
        if first == b"dropped":
            expected += int(second)
            reported += int(second)
        else:
            assert int(first) == expected
            expected += 1
    assert expected == 2000
    assert reported == output.dropped_lines > 1000


@pytest.mark.usefixtures("patient")
def test_a_pipe_without_a_reader_does_not_delay_the_exit() -> None:
    reading, writing = os.pipe()
    os.close(reading)
    output = queued(writing)
    output.write(b"line\n")
    assert not output.finish()
    os.close(writing)


def test_a_blocked_reader_delays_the_exit_only_once(monkeypatch: pytest.MonkeyPatch) -> None:
    reading, writing = os.pipe()
    output = queued(writing)
    output.write(b"x" * (CAPACITY - 1) + b"\n")  # more than the pipe holds
    monkeypatch.setattr(log_output, "EXIT_STALL_SECONDS", 0.01)
    assert not output.finish()
    monkeypatch.setattr(log_output, "EXIT_STALL_SECONDS", 10.0)
    began = time.monotonic()
    assert not output.finish()
    assert time.monotonic() - began < 10
    os.close(reading)
    os.close(writing)


def test_a_named_pipe_gets_the_lines_when_it_has_a_new_reader(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    first_reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)
    writing = os.open(tmp_path / "pipe", os.O_WRONLY)
    os.close(first_reader)
    output = queued(writing)
    output.write(b"line\n")
    wait_until(lambda: output._is_broken)
    with open(tmp_path / "pipe", "rb") as second_reader:
        assert second_reader.readline() == b"line\n"
    output.finish()
    os.close(writing)


def test_a_reader_that_never_catches_up_delays_the_exit_for_a_limited_time() -> None:
    waits: list[float] = []
    assert not wait_while_progressing(waits.append, lambda: len(waits))
    assert sum(waits) == log_output.EXIT_SECONDS_MAX
