"""Checks the histories that clients observed with an independent checker: Porcupine, a Go module."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest
import trio

import coord
from coord.testing import embedded_server
from tests.robustness.histories.edn import HistoryOperation, write
from tests.robustness.histories.linearizability import check
from tests.robustness.nemesis.workload import INITIAL, Journal, Worker
from tests.support.tools import require
from tests.support.waiting import until

CHECKER = Path(__file__).with_name("porcupine")


@pytest.fixture(scope="module")
def porcupine(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """With an empty build cache this takes half a minute, so only nightly tests use it."""
    go = shutil.which("go")
    if go is None:
        require("Porcupine is a Go module, and Go is not installed")
    program = tmp_path_factory.mktemp("porcupine") / "check"
    built = subprocess.run([go, "build", "-o", program, "."], cwd=CHECKER, capture_output=True, text=True)
    if "dial tcp" in built.stderr or "lookup " in built.stderr:
        require(f"the module Porcupine cannot be fetched: {built.stderr.splitlines()[-1]}")
    assert built.returncode == 0, built.stderr
    return program


def judged(program: Path, history: Path) -> str:
    return subprocess.run([program, history], capture_output=True, text=True, check=False).stdout


def test_a_history_is_written_as_jepsen_does(tmp_path: Path) -> None:
    file = tmp_path / "histories" / "a.edn"
    seen = [
        HistoryOperation("/a", 7, "write", 'x"', 10.0),
        HistoryOperation("/a", 7, "cas", ("x", "y"), 10.5, 11.0, ok=False),
        HistoryOperation("/a", 9, "read", "", 11.0, 12.0),
        HistoryOperation("/a", 9, "read", "", 11.5, 11.75),
    ]
    assert write(file, seen) == 4
    assert file.read_text().splitlines() == [
        '{:index 0, :time 0, :process 0, :type :invoke, :f :write, :value ["/a" "x\\""]}',
        '{:index 1, :time 500000000, :process 1, :type :invoke, :f :cas, :value ["/a" ["x" "y"]]}',
        '{:index 2, :time 1000000000, :process 2, :type :invoke, :f :read, :value ["/a" nil]}',
        '{:index 3, :time 1000000000, :process 1, :type :fail, :f :cas, :value ["/a" ["x" "y"]]}',
        '{:index 4, :time 1500000000, :process 3, :type :invoke, :f :read, :value ["/a" nil]}',
        '{:index 5, :time 1750000000, :process 3, :type :ok, :f :read, :value ["/a" ""]}',
        '{:index 6, :time 2000000000, :process 2, :type :ok, :f :read, :value ["/a" ""]}',
        '{:index 7, :time 2000000000, :process 0, :type :info, :f :write, :value ["/a" "x\\""]}',
    ]


@pytest.fixture
async def journal() -> Journal:
    """What five clients saw while their connections were dropped."""
    journal = Journal()
    async with embedded_server() as server:
        async with coord.connect(server.connect_string) as zk:
            for path in ("/numbered", "/ephemeral"):
                await zk.create(path)
            await journal.renew_registers(zk)

        async def work(number: int) -> None:
            async with coord.connect(server.connect_string) as zk:
                await Worker(number, 0, journal).run(zk)

        def drop_connections_and_count() -> bool:
            server.drop_connections()
            return journal.done["writes"] >= 100

        async with trio.open_nursery() as nursery:
            for number in range(5):
                nursery.start_soon(work, number)
            await until(drop_connections_and_count, "100 writes are acknowledged", interval=0.1)
            nursery.cancel_scope.cancel()
    return journal


@pytest.mark.slow
async def test_registers_are_linearizable_while_connections_are_dropped(journal: Journal) -> None:
    check(journal.operations, INITIAL)
    assert {seen.register for seen in journal.history()} == set(journal.all_registers)


@pytest.mark.nightly
async def test_porcupine_agrees_that_registers_are_linearizable(
    porcupine: Path, journal: Journal, tmp_path: Path
) -> None:
    history = tmp_path / "history.edn"
    count = write(history, journal.history())
    assert judged(porcupine, history) == f"{count} operations on 4 registers are linearizable\n"


@pytest.mark.nightly
def test_porcupine_finds_a_lost_write(porcupine: Path, tmp_path: Path) -> None:
    history = tmp_path / "history.edn"
    seen = [
        HistoryOperation("/a", 1, "write", "x", 0, 1),
        HistoryOperation("/a", 1, "cas", ("", "y"), 2, 3),
        HistoryOperation("/b", 2, "read", "", 2, 3),
    ]
    write(history, seen)
    assert judged(porcupine, history) == 'not linearizable: "/a"\n'
