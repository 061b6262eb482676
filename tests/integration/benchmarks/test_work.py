"""The server does no more work for a request than expected: calls, system calls, bytes and objects are
counted.

Unlike time, these counts do not depend on the machine. The expected ones are in ``benchmarks/work.txt``. A
failure shows which counts have grown, and how to update the table.
"""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from benchmarks.harness.servers import Ensemble, Implementation
from benchmarks.harness.wire import serves
from benchmarks.server import work
from benchmarks.server.work import (
    CACHES_AND_ACLS,
    EXPECTED,
    ONE_SERVER,
    SETUPS,
    THREE_MEMBERS,
    TITLES,
    Measured,
    grown,
    measure,
    read_table,
    regressions,
    write_table,
)
from tests.support.extent import nightly_only
from tests.support.waiting import wait_until


def loads_of(title: str) -> list[str]:
    return [load.name for setup in SETUPS if setup.title == title for load in setup.loads]


def measure_and_compare(title: str) -> dict[str, Measured]:
    """Measure one section of the table, and fail if a count has grown."""
    measured = measure([setup for setup in SETUPS if setup.title == title])[title]
    assert list(measured) == loads_of(title)
    table = read_table(EXPECTED.read_text(encoding="utf-8"))
    if lines := regressions(title, measured, table):
        pytest.fail("\n".join(lines), pytrace=False)
    return measured


@pytest.mark.slow
@pytest.mark.parametrize("members", [1, nightly_only(3)])
def test_the_server_does_no_more_than_expected(members: int) -> None:
    measured = measure_and_compare(ONE_SERVER if members == 1 else THREE_MEMBERS)

    # Check the counting itself: each of these is received and answered alone, after it is durable.
    alone = measured["lone writes"].work
    assert alone["receives from clients"] == alone["sends to clients"] == 1000
    assert alone["file bytes"] >= members * 1000 * 100
    assert (alone["bytes to members"] >= 2 * 1000 * 100) == (members > 1)
    assert measured["lone reads"].work["syncs"] == 0


@pytest.mark.slow
def test_caches_and_acls_cost_no_more_than_expected() -> None:
    measured = measure_and_compare(CACHES_AND_ACLS)
    for count in "Python calls", "C calls":
        assert measured["cache events"].work[count] <= 1.1 * measured["watch events"].work[count]


@pytest.mark.slow
def test_members_that_are_polled_during_startup_find_each_other(tmp_path: Path) -> None:
    """Each connection arrives before a lingering member would yield to trio, which runs its handshakes."""
    ensemble = Ensemble(Implementation.COORD, 3, tmp_path, config=work.CONFIG, command=work.COMMAND)

    def all_serve() -> bool:
        answers = [serves(member.port) for member in ensemble.members]
        return all(answers)

    with ExitStack() as stack:
        for member in ensemble.members:
            member.start()
            stack.callback(member.kill)
        wait_until(all_serve, "all members serve", interval=0.1)


def test_the_table_is_complete() -> None:
    text = EXPECTED.read_text(encoding="utf-8")
    table = read_table(text)
    assert list(table) == list(TITLES)
    assert all(list(loads) == loads_of(title) for title, loads in table.items())
    assert write_table(table) == text


def test_counts_that_have_grown_are_listed_with_advice() -> None:
    table = {"one server": {"lone reads": {"syncs": 1000.0, "waits": 2000.0, "sends to clients": 50.0}}}
    now = {"syncs": 2000.0, "waits": 2400.0, "sends to clients": 55.0}
    lines = regressions("one server", {"lone reads": Measured(now, {"flush": 7000, "poll": 3})}, table)
    assert lines[:3] == [
        "one server, lone reads:",
        "  syncs: 2,000 for 1,000 requests; expected 1,000",
        "  called most: flush 7,000, poll 3",
    ]
    assert "--update" in lines[-1]
    assert (
        regressions("one server", {"lone reads": Measured(table["one server"]["lone reads"], {})}, table)
        == []
    )


@pytest.mark.parametrize(
    ("name", "now", "expected", "too_much"),
    [
        ("syncs", 1201, 1000, True),
        ("syncs", 1200, 1000, False),
        ("syncs", 0, 1000, False),
        ("syncs", work.DEFAULT_SLACK, 0, False),
        ("syncs", work.DEFAULT_SLACK + 1, 0, True),
        ("C calls", 1000, 0, False),
        ("C calls", 1001, 0, True),
        ("objects kept", 400, -10, False),
        ("a count that is new", 1000, 0, True),
    ],
)
def test_a_fifth_more_is_too_much_unless_the_count_is_small(
    name: str, now: float, expected: float, *, too_much: bool
) -> None:
    assert grown(name, now, expected) is too_much
