"""Commands that are interrupted by Ctrl-C, a slow reader, a closed pipe or a server outage."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pexpect
import pytest
import trio

from coord.client.connection.probes import send_four_letter_word
from coord.testing import embedded_server
from tests.integration.cli.many import create_many
from tests.integration.cli.results import Coord
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import WAIT_SECONDS, time_limit, until

pytestmark = pytest.mark.slow

COUNT = 6000
"""More than the buffers between a command and its reader can hold."""


@pytest.fixture(scope="module")
def server() -> Iterator[str]:
    """These tests share a server, because its large tree is costly to create."""
    with ThreadedServer() as shared:
        yield shared.address


@pytest.fixture(scope="module")
def large(server: str) -> str:
    """A subtree whose export is 3 MB."""
    create_many(server, "/large", COUNT, b"x" * 400)
    return "/large"


@contextmanager
def running(command: list[str], *words: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a command that has begun to print, and whose output nobody reads."""
    with subprocess.Popen([*command, *words], stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert os.read(process.stdout.fileno(), 1)
        try:
            yield process
        finally:
            process.kill()


def last_words(process: subprocess.Popen[bytes]) -> str:
    assert process.stderr is not None
    return process.stderr.read().decode()


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
@pytest.mark.parametrize("before", [[], ["shell", "-c"]])
def test_a_signal_ends_the_command_and_reports_its_progress(
    command: list[str], large: str, number: signal.Signals, code: int, before: list[str]
) -> None:
    words = [*before, f"export {large}"] if before else ["export", large]
    with running(command, *words) as process:
        process.send_signal(number)
        assert process.wait(WAIT_SECONDS) == code
        label, _, done = last_words(process).rpartition(" ")
        assert label == "coord: interrupted; exporting:"
        assert 0 < int(done) < COUNT


def test_ctrl_c_on_a_terminal(command: list[str], large: str) -> None:
    child = pexpect.spawn(command[0], [*command[1:], "export", large], timeout=WAIT_SECONDS, encoding="utf-8")
    child.expect('"path": "/large/000"')
    child.sendintr()
    child.expect("coord: interrupted; exporting: [0-9]+\r\n")
    child.expect(pexpect.EOF)
    child.close()
    assert child.exitstatus == 130
    assert "Traceback" not in (child.before or "")


def test_the_command_ends_when_head_closes_the_pipe(command: list[str], large: str) -> None:
    line = f"{' '.join(command)} ls -R {large} | head -n 2"
    ran = subprocess.run(
        ["bash", "-c", f"set -o pipefail; {line}"], capture_output=True, timeout=WAIT_SECONDS, check=False
    )
    assert (ran.returncode, ran.stdout, ran.stderr) == (0, b"/large\n/large/000\n", b"")


def test_a_progress_bar_is_shown_on_a_terminal_only(
    command: list[str], ok: Coord, server: str, tmp_path: Path
) -> None:
    create_many(server, "/barred", 1500)
    export = [*command, "export", "-o", str(tmp_path / "file"), "/barred"]
    child = pexpect.spawn(export[0], export[1:], timeout=WAIT_SECONDS, encoding="utf-8")
    child.expect(r"exporting .*/\?")
    child.expect("1500 znodes exported")
    child.expect(pexpect.EOF)
    child.close()
    assert child.exitstatus == 0
    ran = subprocess.run(export, stderr=subprocess.PIPE, stdout=subprocess.DEVNULL, check=True)
    assert ran.stderr == b""
    ok("deleteall /barred")


def test_a_pager_is_not_disturbed_by_a_bar(command: list[str], large: str) -> None:
    line = f"{' '.join(command)} ls -R {large} | (read first; echo got $first; cat >/dev/null)"
    child = pexpect.spawn("bash", ["-c", line], timeout=WAIT_SECONDS, encoding="utf-8")
    child.expect("got /large")
    child.expect(pexpect.EOF)
    assert child.before is not None
    assert child.before.strip() == ""


def test_a_tree_is_drawn_by_rich_on_a_terminal(command: list[str], ok: Coord) -> None:
    ok("create /rich")
    ok("create /rich/child x")
    child = pexpect.spawn(command[0], [*command[1:], "tree", "/rich"], timeout=WAIT_SECONDS, encoding="utf-8")
    child.expect("└── ")
    child.expect("child")
    child.expect(pexpect.EOF)
    child.close()
    assert child.exitstatus == 0


async def test_a_slow_reader_does_not_expire_the_session() -> None:
    """The command sends pings only if it has no other requests, so it is blocked then."""
    async with embedded_server(max_session_timeout=6.0) as server:
        await trio.to_thread.run_sync(create_many, server.connect_string, "/slow", COUNT, b"x" * 400)
        command = [sys.executable, "-m", "coord", "--server", server.connect_string, "export", "/slow"]
        process = await trio.lowlevel.open_process(command, stdout=subprocess.PIPE)
        assert process.stdout is not None
        with time_limit("the end of the test"):
            content = bytes(await process.stdout.receive_some(1))
            await until(lambda: has_pinged(server.port), "a ping of the command", interval=0.1)
            while more := await process.stdout.receive_some(1 << 20):
                content += bytes(more)
            assert await process.wait() == 0
        assert content.endswith(b'{"end": true, "znodes": %d}\n' % COUNT)


async def has_pinged(port: int) -> bool:
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        return "lop=PING" in await send_four_letter_word(stream, "cons")


def test_long_commands_time_out_only_while_disconnected() -> None:
    with ThreadedServer() as server:
        create_many(server.address, "/gone", COUNT, b"x" * 400)
        command = [sys.executable, "-m", "coord", "--server", server.address, "--timeout", "2"]
        with running(command, "export", "/gone") as process:
            with pytest.raises(subprocess.TimeoutExpired):
                process.wait(2)
            server.kill()
            assert process.stdout is not None
            exported = process.stdout.read()
            assert process.wait(WAIT_SECONDS) == 3
            error = last_words(process)
        assert error.startswith(f"coord: no answer from {server.address} within 2 s: ")
        assert "; exporting: " in error
        assert b'"end"' not in exported


def test_a_failure_is_reported_even_if_nobody_reads_the_output(command: list[str]) -> None:
    line = f"{' '.join(command)} multi 'check /none; delete /none' | true"
    ran = subprocess.run(
        ["bash", "-c", f"set -o pipefail; {line}"], capture_output=True, timeout=WAIT_SECONDS, check=False
    )
    assert ran.returncode == 1
    assert (
        ran.stderr
        == b"coord: the transaction was rolled back: operation 1, check /none: there is no such znode\n"
    )
