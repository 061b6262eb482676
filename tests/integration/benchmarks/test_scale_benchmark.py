"""The `scale` benchmarks run, at a very small size. Only with coord: see `--only`."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from benchmarks.harness.output import Figure, print_table
from benchmarks.harness.servers import Implementation, scale_servers
from benchmarks.harness.wire import Connection, ServerError, create, get_data
from benchmarks.scale import __main__ as scale
from benchmarks.scale import features, sizes
from benchmarks.scale.znodes import Latency, p99, worst
from tests.support.extent import nightly_only

TINY = [
    *("--only", "coord", "--znodes", "1200", "--sessions", "20", "--watches", "20", "--waiters", "5"),
    *("--copied", "100", "--members", "3", "--seconds", "0.3"),
    *("--children", "2000", "--ephemerals", "300", "--locks", "20", "--values", "2"),
]
FIGURES = {
    "znodes": {"load, multis of 100", "memory after the load", "read, p99, while one is made"},
    "sessions": {"CPU of the server, timeout 6 s", "memory"},
    "watches": {"write until the last event"},
    "line": {"the queue drains", "CPU of the server"},
    "children": {"created, the last tenth", "longest read of another client, all names in pages"},
    "ephemerals": {"longest read of another client, the session ends", "changes of the leader"},
    "locks": {"20 locks taken", "20 locks: memory"},
    "values": {"written", "read", "all values replaced"},
    "readers": {"0 readers: the server", "3 readers: each reader", "3 readers: memory of each reader"},
    "regions": {"write, client of the leader", "read, client of the observer"},
    "members": {"1: reads", "3: writes", "3: CPU of all members"},
}


@pytest.mark.slow
@pytest.mark.parametrize("part", [part if part == "watches" else nightly_only(part) for part in scale.PARTS])
def test_each_part_has_its_figures(part: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert scale.main([part, *TINY]) == 0
    captured = capsys.readouterr()
    assert captured.err == ""
    lines = captured.out.splitlines()
    assert lines[0] == " ".join(["command:  python -m benchmarks.scale", part, *TINY])
    for name in FIGURES[part]:
        found = [line for line in lines if line.startswith(name)]
        assert found, captured.out
        assert all(re.search(r"\d$", line) for line in found), captured.out


@pytest.mark.slow
@pytest.mark.nightly
def test_each_feature_is_timed_at_both_sizes(capsys: pytest.CaptureFixture[str]) -> None:
    assert features.main(["--percent", "1"]) == 0
    _, _, *lines = [line for line in capsys.readouterr().out.splitlines() if line.startswith("|")]
    rows = [[cell.strip() for cell in line.strip("|").split("|")] for line in lines]
    assert {row[1] for row in rows} == {f"{size // 100} {noun}" for _, size, noun in features.PARTS}
    assert all(row[3] and row[4] for row in rows)
    assert [row[0] for row in rows if row[5] and row[6]] == ["`delete_recursive`", "`Party.join` and leaving"]


@pytest.mark.nightly
@pytest.mark.java
def test_the_snapshots_of_zookeeper_are_noticed(capsys: pytest.CaptureFixture[str]) -> None:
    assert scale.main(["znodes", "--only", "zookeeper", "--znodes", "1200", "--seconds", "0.3"]) == 0
    captured = capsys.readouterr()
    assert [line for line in captured.err.splitlines() if not line.startswith("warm-up:")] == []
    assert "highest compiler share" in captured.out
    assert "back-to-back snapshots" in captured.out


@pytest.mark.slow
def test_failed_work_has_no_duration(tmp_path: Path) -> None:
    with scale_servers(Implementation.COORD, 1, tmp_path) as (server,):
        with Connection(server.address) as connection:
            connection.call(create("/r"))
        figures = sizes._with_reader(server, "a read", lambda connection: connection.call(get_data("/none")))
        with pytest.raises(ServerError, match="error code -101"):
            next(figures)


def test_an_unknown_part_is_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        scale.main(["everything"])
    assert "everything" in capsys.readouterr().err


def test_figures_are_printed_side_by_side_by_name_and_unit(capsys: pytest.CaptureFixture[str]) -> None:
    ours = [Figure("CPU", "us/read", 1.0), Figure("CPU", "us/write", 2.0)]
    print_table("many", {"coord": ours, "zookeeper": [Figure("CPU", "us/write", 300.0)]})
    lines = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert lines[1:3] == [["CPU", "us/read", "1.00"], ["CPU", "us/write", "2.00", "300"]]


def test_p99_and_the_worst_latency_are_computed() -> None:
    timed = [Latency(0.0, number / 100) for number in range(101)]
    assert round(p99(timed), 6) == 0.99
    assert worst(timed) == 1.0
