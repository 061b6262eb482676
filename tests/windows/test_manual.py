"""The examples of the README and of the guide to testing run on Windows, as do those that handle signals."""

from __future__ import annotations

import os
import re
import sys
import uuid
from pathlib import Path

import pytest

from coord.blocking import connect
from tests.windows.local_servers import clients_file, remove_directory
from tests.windows.programs import python, run
from tests.windows.servers import free_port, stop
from tests.windows.variables import DISPOSABLE_PROFILE

ROOT = Path(__file__).parents[2]


def examples_of(page):
    return re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(encoding="utf-8"), re.DOTALL)


def run_readme(hosts):
    examples = examples_of("README.md")
    assert examples
    for example in examples:
        assert '"local:"' in example
        done = run(*python(example.replace('"local:"', repr(hosts))))
        assert done.stdout.strip()
        assert "Traceback" not in done.stderr


def test_the_readme_works_with_a_server(shared_server):
    run_readme(shared_server)


def test_the_readme_works_with_a_local_directory(local_directory):
    run_readme(f"local:{local_directory}")


@pytest.mark.skipif(
    DISPOSABLE_PROFILE not in os.environ, reason="it would use the user's own `local:` server"
)
def test_the_readme_works_as_written():
    directory = Path.home() / ".local/share/coord"
    assert not directory.exists()
    try:
        run_readme("local:")
        assert clients_file(directory).exists()
    finally:
        remove_directory(directory)


def test_the_guide_to_testing_works_in_another_project(tmp_path):
    """pytest must find the plugin by its entry point."""
    examples = examples_of("docs/howto/testing.md")
    for number, example in enumerate(examples):
        (tmp_path / f"test_example_{number}.py").write_text(example, encoding="utf-8")
    count = "".join(examples).count("def test_")
    assert f"{count} passed" in run(sys.executable, "-m", "pytest", "--quiet", cwd=tmp_path).stdout


# -- programs that handle signals -----------------------------------------------------------------------

SIGTERM_ON_ENTER = """
import signal, sys, threading

def raise_sigterm():
    if sys.stdin.readline():
        signal.raise_signal(signal.SIGTERM)

threading.Thread(target=raise_sigterm, daemon=True).start()
"""
"""On Windows, only the process itself can run its handler for SIGTERM."""


@pytest.fixture
def start_example(start, shared_server, tmp_path):
    """A function that saves the programs of a how-to page, and starts one of them in its own chroot."""
    chroot = f"/{uuid.uuid4()}"
    with connect(shared_server) as zk:
        zk.create(chroot)

    def start_program(page, name, *arguments, preparation=""):
        text = (ROOT / "docs/howto" / page).read_text(encoding="utf-8")
        for file, code in re.findall(r"\*\*`(\w+\.py)`\*\*\n\n```python\n(.*?)```", text, re.DOTALL):
            code = code.replace("127.0.0.1:2181", shared_server + chroot)
            (tmp_path / file).write_text(preparation + code, encoding="utf-8")
        return start(sys.executable, "-u", name, *arguments)

    return start_program


def test_a_leader_steps_down_on_ctrl_c(start_example):
    leader = start_example("elections.md", "leader_threads.py")
    leader.expect("leading")
    stop(leader)
    assert leader.stdout == ["leading\n", "stepping down\n"]


@pytest.mark.parametrize("name", ["service_with_threads.py", "service_with_asyncio.py"])
def test_the_complete_service_stops_on_ctrl_c(start_example, name):
    service = start_example("shutdown.md", name, free_port())
    service.expect("building report 2")
    stop(service)


def test_the_consumer_stops_on_ctrl_c(start_example):
    consumer = start_example("queues.md", "consumer.py")
    consumer.expect("waiting for items")
    stop(consumer)
    consumer.expect("stopped")


def test_the_partitioner_stops_on_ctrl_c(start_example):
    worker = start_example("partitioning.md", "shards.py", "worker-1")
    worker.expect("started shard")
    stop(worker)
    worker.expect("stopped shard")


@pytest.mark.parametrize(
    ("page", "name", "line"),
    [("brokers.md", "broker_threads.py", "registered"), ("timetable.md", "worker.py", "building")],
)
class TestProgramsThatHandleOnlySigterm:
    def test_ctrl_c_interrupts_the_program(self, start_example, page, name, line):
        program = start_example(page, name, 1)
        program.expect(line)
        program.press_ctrl_c()
        assert program.wait() != 0
        assert "KeyboardInterrupt" in program.output

    def test_the_handler_stops_the_program(self, start_example, page, name, line):
        program = start_example(page, name, 1, preparation=SIGTERM_ON_ENTER)
        program.expect(line)
        program.press_enter()
        assert program.wait() == 0, program.output
        assert "Traceback" not in program.output
