"""The manual's broker ends on SIGTERM while it waits for its first connection, and afterwards."""

import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from coord.blocking import Topics, connect
from coord.testing import server_in_thread
from tests.repository.docs.documents import blocks
from tests.support.waiting import WAIT_SECONDS

PAGE = (Path(__file__).parents[3] / "docs" / "howto" / "brokers.md").read_text()
[PROGRAM] = [block.text for block in blocks(PAGE) if block.caption == "broker_threads.py"]


@pytest.mark.slow
def test_a_broker_ends_on_sigterm_before_it_has_connected(tmp_path: Path) -> None:
    assert "127.0.0.1:2181" in PROGRAM
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(WAIT_SECONDS)
        program = tmp_path / "broker_threads.py"
        program.write_text(PROGRAM.replace(":2181", f":{silent.getsockname()[1]}"))
        with subprocess.Popen([sys.executable, program, "1"]) as broker:
            try:
                silent.accept()[0].close()
                broker.terminate()
                assert broker.wait(WAIT_SECONDS) == -signal.SIGTERM
            finally:
                broker.kill()


SIGTERM_IN_A_THREAD = """
import signal, sys, threading, time
def raise_sigterm():
    sys.stdin.readline()
    time.sleep(1)  # The test passes without this, but can fail only if the broker has become idle.
    signal.raise_signal(signal.SIGTERM)
threading.Thread(target=raise_sigterm, daemon=True).start()
"""


@pytest.mark.slow
def test_an_idle_broker_ends_on_a_sigterm_that_another_thread_receives(tmp_path: Path) -> None:
    """The kernel may choose any thread, and the main thread must then be woken."""
    with server_in_thread() as server:
        program = tmp_path / "broker_threads.py"
        program.write_text(SIGTERM_IN_A_THREAD + PROGRAM.replace("127.0.0.1:2181", server.connect_string))
        with subprocess.Popen(
            [sys.executable, "-u", program, "1"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        ) as broker:
            try:
                assert b"registered\n" in broker.stdout
                broker.communicate(b"\n", WAIT_SECONDS)
                assert broker.returncode == 0
            finally:
                broker.kill()


DOCKER_STOP_SECONDS = 10


@pytest.mark.slow
def test_the_last_broker_stops_in_time_without_a_traceback(tmp_path: Path) -> None:
    """The partition's other replica is down, so no broker can take over."""
    with server_in_thread() as server, connect(server.connect_string) as zk:
        Topics(zk, chroot="/shop").create("orders", {0: [1, 2]})
        program = tmp_path / "broker_threads.py"
        program.write_text(PROGRAM.replace("127.0.0.1:2181", server.connect_string))
        with subprocess.Popen(
            [sys.executable, "-u", program, "1"], stdout=subprocess.PIPE, stderr=subprocess.PIPE
        ) as broker:
            try:
                assert any(line.startswith(b"leading orders-0") for line in broker.stdout)
                broker.terminate()
                output, errors = broker.communicate(timeout=DOCKER_STOP_SECONDS)
            finally:
                broker.kill()
    assert broker.returncode == 0, errors
    assert b"Traceback" not in errors
    assert b"stopping without a handover" in output
