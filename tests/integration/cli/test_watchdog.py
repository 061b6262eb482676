"""The watchdog in isolation: its input protocol, and when it sends signals. Group 0 stands for no process."""

from __future__ import annotations

import glob
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

import coord
from coord.internal.system.posix import watchdog
from coord.internal.system.posix.watchdog import DONE, ENDED, ProcessTree, Watchdog
from tests.support.waiting import WAIT_SECONDS, wait_until

PROGRAM = [sys.executable, "-I", "-S", watchdog.__file__]
RELEASED_PATH = str(Path(coord.__file__).parent / "cli/locks/watchdog.py")
"""A command of 0.11.0 that waits for its lock during an upgrade starts this file afterwards."""


def test_the_newest_deadlines_apply_until_termination_starts() -> None:
    one = Watchdog()
    assert one.timeout(0.0) is None
    one.handle_line("until 10.0 12.0")
    one.handle_line("until 20.0 22.0")
    assert not one.enforce(19.0)
    assert one.timeout(19.0) == 1.0
    one.enforce(20.0)
    assert one.terminating
    one.handle_line("until 30.0 32.0")
    assert one.kill_at == 22.0
    one.handle_line("until 0.0 21.0")
    assert one.kill_at == 21.0
    assert not one.handle_line("done")  # once SIGTERM was sent, it continues to the end


def test_a_time_limit_in_the_past_means_sigkill_at_once() -> None:
    one = Watchdog()
    one.handle_line("until -inf -inf")
    assert one.enforce(0.0)
    assert not one.terminating


@pytest.mark.slow
def test_the_group_and_its_descendants_are_found() -> None:
    script = "import subprocess, sys; subprocess.run(['cat'], process_group=0)"
    with subprocess.Popen(
        [sys.executable, "-IS", "-c", script], stdin=subprocess.PIPE, process_group=0
    ) as parent:
        tree = ProcessTree(parent.pid)
        wait_until(lambda: len(tree.running()) >= 2 or not Path("/proc").exists())
        parent.communicate(b"")
    assert tree.running() == []


@pytest.mark.slow
@pytest.mark.skipif(not Path("/proc/self/stat").exists(), reason="start times are read from /proc")
@pytest.mark.parametrize(("age", "status"), [(0, -signal.SIGKILL), (1, 0)], ids=["same", "reused"])
def test_a_tracked_id_is_signalled_unless_it_was_reused(age: int, status: int) -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, process_group=0) as process:
        started = int(ProcessTree(process.pid).tracked[process.pid])
        orders = f"track {process.pid} {started - age}\n"
        subprocess.run(PROGRAM, input=orders, text=True, check=False, timeout=WAIT_SECONDS)
    assert process.returncode == status


@pytest.mark.slow
@pytest.mark.parametrize("file", [watchdog.__file__, RELEASED_PATH], ids=["current", "released"])
def test_the_program_ends_when_told_or_at_the_end_of_its_input(file: str) -> None:
    program = [*PROGRAM[:-1], file]
    for orders, code in ((b"until 1e9 1e9\ndone\n", DONE), (b"until 0 0\n", ENDED), (b"", ENDED)):
        assert subprocess.run(program, input=orders, check=False, timeout=WAIT_SECONDS).returncode == code


SPAWNER = """
import os, sys, time
for _ in range(40):
    if os.fork() == 0:
        os.setpgid(0, 0)
        if os.fork() == 0:
            os.setpgid(0, 0)
        time.sleep(600)
    time.sleep(0.0005)
time.sleep(600)
"""
"""Like a shell that starts several jobs, each in its own group, with a child in another one. Their number is
limited: if it reached the system's limit, the parent would die, and its orphans could not be found."""


@pytest.mark.slow
@pytest.mark.skipif(not Path("/proc/self/stat").exists(), reason="other groups are found by /proc")
def test_no_process_can_fork_while_all_are_killed(tmp_path: Path) -> None:
    program = tmp_path / "spawner.py"
    program.write_text(SPAWNER)

    def there() -> list[bytes]:
        found = []
        for path in map(Path, glob.iglob("/proc/[0-9]*/cmdline")):
            with suppress(OSError):
                found += [path.read_bytes()] if bytes(program) in path.read_bytes() else []
        return found

    for _ in range(3):
        with subprocess.Popen([sys.executable, "-IS", program], process_group=0) as spawner:
            wait_until(lambda: len(there()) >= 20, interval=0)
            ProcessTree(spawner.pid).kill()
        assert there() == []


@pytest.mark.slow
@pytest.mark.skipif(not Path("/proc/self/stat").exists(), reason="descendants are found by /proc")
def test_a_large_command_is_listed_less_often() -> None:
    script = "exec 3<&0; for _ in $(seq 49); do cat <&3 & done; echo; wait"
    with subprocess.Popen(["sh", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as command:
        command.stdout.readline()
        tree = ProcessTree(command.pid)
        tree.remember(0.0)
        first = tree.remembered
        assert len(first) == 50
        tree.remember(0.4)
        assert tree.remembered is first
        tree.remember(0.6)
        assert tree.remembered is not first
