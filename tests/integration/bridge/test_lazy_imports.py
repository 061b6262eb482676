"""Programs and commands work with Python 3.15's ``-X lazy_imports=all``."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from coord.internal.local_directory import AUTOSTART_MARKER
from tests.repository.docs.documents import ROOT, blocks
from tests.support.waiting import WAIT_SECONDS

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.version_info < (3, 15), reason="lazy imports exist from Python 3.15 on"),
]
README = [
    block.text for block in blocks((ROOT / "README.md").read_text("utf-8")) if block.language == "python"
]

MODES = """
import sys
set_mode = sys.set_lazy_imports
changes = []
sys.set_lazy_imports = lambda mode: (changes.append(mode), set_mode(mode))
import coord
from coord.blocking import Lock
assert callable(coord.connect) and callable(Lock)
print(*changes, sys.get_lazy_imports())
"""

FORKS = """
import multiprocessing, signal, sys, threading
from coord.blocking import Counter, LazyClient, Lock, Queue, Semaphore

zk = LazyClient(sys.argv[1])

def work():
    signal.alarm(100)  # so that a worker that hangs does not outlive the test
    with Lock(zk, "/lock"), Semaphore(zk, "/permits", 2):
        Counter(zk, "/count").add(1)
        Queue(zk, "/queue").put(b"")

if __name__ == "__main__":
    multiprocessing.get_context("fork").Process  # only coord is still to be imported
    first = threading.Thread(target=work)
    first.start()
    workers = [multiprocessing.get_context("fork").Process(target=work, daemon=True) for _ in range(20)]
    for worker in workers:  # some begin while that thread and coord's own are importing
        worker.start()
        first.join(0.01)
    for worker in (first, *workers):
        worker.join()
    print(Counter(zk, "/count").value())
"""


def run(*arguments, mode="all"):
    """The variable also reaches the processes that coord starts, such as a local server."""
    environment = os.environ | {"PYTHON_LAZY_IMPORTS": mode, "PYTHONPATH": str(ROOT)}
    command = [sys.executable, *map(str, arguments)]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    return done.stdout


@pytest.fixture
def local(tmp_path):
    yield f"local:{tmp_path}"
    (tmp_path / "coord" / AUTOSTART_MARKER).unlink(missing_ok=True)  # which ends the server


@pytest.mark.parametrize("number", range(len(README)))
def test_the_examples_of_the_readme_run(number, local):
    assert run("-c", README[number].replace("local:", local))


def test_the_commands_run(local, tmp_path):
    coord = ("-m", "coord", "--server", local)
    run(*coord, "create", "/message", "hello")
    assert run(*coord, "get", "/message").strip() == "hello"
    assert run(*coord, "lock", "/job", "--", sys.executable, "-c", "print('held')") == "held\n"
    run(*coord, "backup", tmp_path / "state.backup")
    assert "znodes" in run("-m", "coord", "inspect", tmp_path / "state.backup")


@pytest.mark.parametrize(("mode", "expected"), [("all", "normal all all"), ("normal", "normal")])
def test_the_mode_changes_only_if_it_is_all_and_is_restored(mode, expected):
    assert run("-c", MODES, mode=mode).strip() == expected


@pytest.mark.skipif(not hasattr(os, "fork"), reason="Windows has no fork")
def test_forked_workers_run(coord_server):
    assert run("-c", FORKS, coord_server.connect_string) == "21\n"
