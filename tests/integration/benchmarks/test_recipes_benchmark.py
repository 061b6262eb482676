"""The benchmark of the recipes runs, and counts correctly. Speed is not tested.

The server is a process of its own, as in production, because the counts are those of the whole server.
"""

from __future__ import annotations

import json
import math

import pytest
import trio
import trio.testing

import coord
from benchmarks.harness.sample import Counts, Sample, Window
from benchmarks.harness.servers import STANDALONE_SESSION_MS_MAX, standalone_server
from benchmarks.recipes import __main__ as recipes
from benchmarks.recipes.scenarios import FULL, TINY, scenarios
from benchmarks.recipes.table import Measured, Row, show


@pytest.mark.nightly
async def test_every_scenario_is_measured_with_both_libraries(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recipes, "SESSION_SECONDS", STANDALONE_SESSION_MS_MAX / 1000)  # no ping may count
    with standalone_server() as (hosts, warm_up):
        server, rows = await recipes.measure(hosts, warm_up, TINY, 1)
        async with coord.connect(hosts) as zk:
            for name in await zk.children("/benchmark"):
                if name.startswith("lock-"):
                    assert await zk.children(f"/benchmark/{name}") == [], "placeholders are deleted"
    assert "coord" in server
    assert {row.peer_name for row in rows} == {"kazoo", "filelock"}
    expected = [(scenario.name, figure.name) for scenario in scenarios(TINY) for figure in scenario.figures]
    assert [(row.scenario, row.figure) for row in rows] == expected
    assert all(side.median for row in rows for side in (row.coord, row.peer))

    _check_counts({row.scenario: row for row in reversed(rows)})

    show(rows, {"command": "make it"})
    shown = capsys.readouterr().out
    assert "make it" in shown
    assert [row for row in rows if f"{row.scenario} {row.figure}".strip() not in shown] == []
    assert len(json.loads(json.dumps([row.as_json() for row in rows]))) == len(rows)


def _check_counts(first: dict[str, Row]) -> None:
    """The counts for each operation, from the first row of each scenario."""
    for name in (
        "lock, 2 waiters",
        "lock, 20 waiters",
        "lock, first 10 of 30 queued",
        "election, 3 candidates",
    ):
        chain = first[name]
        # One release wakes one client, however many wait. coord's also gets an event for the end of its own
        # znode, unless that comes before its watch has reached the server.
        assert chain.peer.events_each == 1, name
        assert chain.coord.events_each is not None
        assert 1 <= chain.coord.events_each <= 2, name
        # kazoo lists the contenders and deletes; coord needs no list if the event shows who is next.
        assert chain.peer.requests_each == 2, name
        assert chain.coord.requests_each is not None
        assert 1 <= chain.coord.requests_each <= 4, name
    alone = first["lock, uncontended"]
    assert alone.peer.events_each == 0
    assert alone.coord.events_each is not None
    assert alone.coord.events_each <= 1
    assert alone.peer.requests_each == 4  # find its own znode, create, list the contenders, delete
    assert alone.coord.requests_each is not None
    assert 3 <= alone.coord.requests_each <= 5
    new_paths = first["lock, new paths, threads"]
    assert new_paths.coord.requests_each is not None
    assert 4 <= new_paths.coord.requests_each < 4.5  # create the path, create, list, delete
    put = first["queue, 1 producer"]
    assert (put.coord.requests_each, put.peer.requests_each) == (1, 1)


def test_packets_beyond_the_replies_are_events() -> None:
    window = Window(Counts(received=10, sent=11, watches=0), Counts(received=14, sent=17, watches=0))
    sample = Sample.of(window, operations=2, seconds=4.0)
    assert (sample.rate, sample.requests_each, sample.events_each) == (0.5, 2, 1)
    both = Sample.sum([sample, sample])
    assert (both.rate, both.requests_each, both.events_each) == (0.5, 2, 1)


def test_if_the_server_reports_no_counts_they_are_none() -> None:
    silent = Sample.of(Window(None, None), operations=2, seconds=4.0)
    counted = Sample(2, 4.0, requests=4, events=2)
    for sample in (silent, Sample.sum([silent, counted])):
        assert (sample.rate, sample.requests_each, sample.events_each) == (0.5, None, None)


def test_percentiles_are_those_of_single_operations() -> None:
    sample = Sample(101, 1.0, latencies=tuple(number / 100 for number in range(101)))
    assert math.isclose(sample.percentile(50), 0.5)
    assert math.isclose(sample.percentile(99), 0.99)


async def test_a_scenario_that_does_not_end_is_cancelled(
    autojump_clock: trio.testing.MockClock, capsys: pytest.CaptureFixture[str]
) -> None:
    async def run() -> Sample:
        await trio.sleep_forever()
        raise AssertionError("unreachable")

    assert await recipes.take_sample("a lock", run) is None
    assert "a lock failed: it did not finish within 60 s" in capsys.readouterr().err
    ours = Measured((1234.5,), 0.0123, 3, None)
    show([Row("a lock", "", "/s", 1, ours, recipes.measured([None], lambda sample: sample.rate))], {})
    shown = next(line for line in capsys.readouterr().out.splitlines() if "a lock" in line)
    assert shown.split() == ["a", "lock", "1", "/s", "1,234", "failed", "kazoo", "12.3", "3.00"]


async def test_a_scenario_that_raises_is_reported(capsys: pytest.CaptureFixture[str]) -> None:
    async def run() -> Sample:
        raise OSError("the disk is full")

    assert await recipes.take_sample("a lock", run) is None
    assert "a lock failed: OSError('the disk is full')" in capsys.readouterr().err


def test_kazoo_skips_only_the_longest_drain(capsys: pytest.CaptureFixture[str]) -> None:
    skipped = [each.name for each in scenarios(FULL) if each.peer == "kazoo" and each.theirs is None]
    assert skipped == ["lock, 10,000 waiters"]
    nothing = recipes.measured([], lambda sample: sample.rate)
    show([Row("a lock", "", "/s", 1, Measured((1234.5,), None, None, None), nothing)], {})
    assert "1,234 not run kazoo" in " ".join(capsys.readouterr().out.split())


@pytest.mark.parametrize("arguments", [["--only", "nothing"], ["--rounds", "0"]])
def test_options_that_measure_nothing_are_rejected(arguments, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        recipes.main(arguments)
    assert f"{arguments[0]} expects" in capsys.readouterr().err
