"""Commands clean up after SIGHUP, unless the signal is ignored or forwarded."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

from coord import blocking
from recipes import CURATOR
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.slow

ADDRESS = b"host7:8080"
unlock_commands = pytest.mark.parametrize(
    "words", [["unlock", "/hangup"], ["shell", "-c", "unlock /hangup"]], ids=["command", "shell"]
)


@contextmanager
def running(command, handler=signal.SIG_DFL, **options):
    """Run a command that inherits `handler` for SIGHUP."""
    previous = signal.signal(signal.SIGHUP, handler)
    try:
        process = subprocess.Popen(command, stdout=subprocess.PIPE, **options)
    finally:
        signal.signal(signal.SIGHUP, previous)
    with process:
        try:
            yield process
        finally:
            process.kill()


@pytest.fixture
def read_leader(server):
    with (
        blocking.connect(server, timeout=30) as zk,
        blocking.Election(zk, "/hangup", ADDRESS, layout=CURATOR).lead() as term,
    ):
        yield lambda: zk.get(term.path)[0]


@unlock_commands
def test_unlock_restores_the_data(command, read_leader, words):
    with running([*command, "--timeout", "60", *words]) as process:
        wait_until(lambda: read_leader() != ADDRESS)
        process.send_signal(signal.SIGHUP)
        assert process.wait(WAIT_SECONDS) == 129
    assert read_leader() == ADDRESS


def test_repeated_hangups_do_not_interrupt_the_cleanup(command, read_leader):
    def hang_up():
        process.send_signal(signal.SIGHUP)
        return process.poll() is not None

    with running([*command, "--timeout", "60", "unlock", "/hangup"]) as process:
        wait_until(lambda: read_leader() != ADDRESS)
        wait_until(hang_up, interval=0.0002)
    assert read_leader() == ADDRESS


@unlock_commands
def test_a_command_under_nohup_finishes(command, server, words):
    with blocking.connect(server, timeout=30) as zk:
        grant = blocking.Lock(zk, "/hangup", ADDRESS, layout=CURATOR).acquire()
        with running([*command, "--timeout", "60", *words], signal.SIG_IGN) as process:
            with grant:
                wait_until(lambda: zk.get(grant.path)[0] != ADDRESS)
                process.send_signal(signal.SIGHUP)
            assert process.wait(WAIT_SECONDS) == 0


def test_a_locked_command_can_reload_on_a_hangup(command):
    script = "trap 'reloaded=1' HUP; echo ready; until [ $reloaded ]; do sleep 0.1; done; exit 7"
    with running([*command, "lock", "/reload", "sh", "-c", script]) as process:
        assert process.stdout.readline() == b"ready\n"
        process.send_signal(signal.SIGHUP)
        assert process.wait(WAIT_SECONDS) == 7


@pytest.mark.parametrize("handler", [signal.SIG_DFL, signal.SIG_IGN], ids=["default", "nohup"])
def test_an_ensemble_removes_its_temporary_directory(tmp_path, handler):
    command = [sys.executable, "-m", "coord", "ensemble", "1"]
    with running(command, handler, env={**os.environ, "TMPDIR": str(tmp_path)}) as process:
        assert any(b": pid " in line for line in process.stdout)
        assert list(tmp_path.iterdir())
        process.send_signal(signal.SIGHUP)
        if handler is signal.SIG_IGN:
            assert process.stdout.readline().startswith(b"member 1: ")
            process.terminate()
        assert process.wait(WAIT_SECONDS) == 0
    assert not list(tmp_path.iterdir())
