"""The table of `coord top`: its cells, rates, headline, order and width."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from coord.tools.server_table import (
    COLUMNS,
    SORT_KEYS,
    Overview,
    Rates,
    Row,
    Sample,
    aligned,
    cells,
    columns_that_fit,
    ensemble_summary,
    rates,
    split_ensemble_warning,
)
from coord.wire.server_status import ServerStatus

STATUS = ServerStatus(
    "leader", zxid=0x500000007, znodes=42, received=120, sent=121, version="3.8.0-1, built on 2022-02-25"
)
SAMPLE = Sample("zk1:2181", 10.0, STATUS)


def of_mode(server: str, mode: str) -> Sample:
    return Sample(server, 0.0, ServerStatus(mode))


def test_unreported_values_are_shown_as_dashes() -> None:
    shown = dict(zip(COLUMNS, cells(SAMPLE, Rates()), strict=True))
    assert (shown["sessions"], shown["watches"], shown["in/s"], shown["znodes"]) == ("-", "-", "-", "42")
    found = Row(SAMPLE, Rates(), (0,) * len(COLUMNS)).json()
    assert (found["sessions"], found["znodes"], found["version"]) == (None, 42, "3.8.0-1")
    json.dumps(Row(of_mode("a:1", "silent"), Rates(), ()).json(), allow_nan=False)


def test_rates_are_computed_from_two_samples() -> None:
    def later(seconds: float, received: int) -> Sample:
        return Sample("zk1:2181", 10.0 + seconds, replace(STATUS, received=received))

    assert rates(later(0.5, 170), SAMPLE) == Rates(received=100.0, sent=0.0)
    assert rates(SAMPLE, None) == Rates()
    assert rates(later(1, 3), SAMPLE).received is None  # the server was restarted
    assert rates(SAMPLE, SAMPLE) == Rates()


def test_the_headline_names_the_leader() -> None:
    def headline(*modes: str) -> str:
        return Overview(tuple((of_mode(f"s{n}", mode), Rates()) for n, mode in enumerate(modes))).headline()

    assert headline("follower", "leader", "silent") == "3 servers, 1 unreachable; leader: s1"
    assert headline("waiting", "waiting") == "2 servers, 2 waiting; no leader"
    assert headline("leader", "leader") == "2 servers; leaders: s0 and s1"
    assert headline("standalone") == "1 server"


def test_the_ensemble_summary() -> None:
    leader = ServerStatus("leader", ensemble="5f0c", voters=3, spare_voters=1)
    follower, silent = ServerStatus("follower", voters=3), ServerStatus("silent", reason="Connection refused")
    assert ensemble_summary([silent, follower, leader]) == "3 voters, tolerates 1 failure; ensemble 5f0c"
    assert (
        ensemble_summary([replace(leader, spare_voters=0)]) == "3 voters, tolerates 0 failures; ensemble 5f0c"
    )
    assert ensemble_summary([follower, silent]) == "3 voters"
    assert ensemble_summary([silent]) == ""
    overview = Overview(((Sample("a:1", 0, silent), Rates()), (Sample("b:1", 0, leader), Rates())))
    assert (
        overview.headline()
        == "2 servers, 1 unreachable; leader: b:1; 3 voters, tolerates 1 failure; ensemble 5f0c"
    )
    assert overview.warnings() == ["a:1: Connection refused"]


def test_two_ensembles_are_pointed_out() -> None:
    one, other = ServerStatus("leader", ensemble="aa", voters=3), ServerStatus("follower", ensemble="bb")
    unknown = ServerStatus("follower")
    assert split_ensemble_warning({"a:1": one, "b:1": one, "c:1": unknown}) == ""
    assert ensemble_summary([one, other]) == ""
    warning = split_ensemble_warning({"a:1": one, "b:1": other, "c:1": one})
    assert warning == (
        "WARNING: these servers form 2 separate ensembles, each with its own data: "
        "aa has a:1, c:1; bb has b:1"
    )


@pytest.mark.parametrize(
    ("modes", "subject"),
    [
        (["standalone", "standalone", "silent"], "a:1, b:1 are standalone servers"),
        (["leader", "follower", "standalone"], "c:1 is a standalone server"),
    ],
)
def test_standalone_servers_among_others_are_pointed_out(modes: list[str], subject: str) -> None:
    statuses = dict(zip(("a:1", "b:1", "c:1"), map(ServerStatus, modes), strict=True))
    assert split_ensemble_warning(statuses).startswith(f"WARNING: {subject}.")


def test_the_only_server_that_responds_may_be_standalone() -> None:
    assert split_ensemble_warning({"a:1": ServerStatus("standalone")}) == ""
    assert split_ensemble_warning({"a:1": ServerStatus("standalone"), "b:1": ServerStatus("silent")}) == ""


def test_separate_ensembles_and_a_standalone_server_are_both_pointed_out() -> None:
    one = ServerStatus("leader", ensemble="aa")
    other = ServerStatus("leader", ensemble="bb")
    warning = split_ensemble_warning({"a:1": one, "b:1": other, "c:1": ServerStatus("standalone")})
    assert "2 separate ensembles" in warning
    assert "c:1 is a standalone server" in warning


def test_sorting_puts_those_without_a_value_last() -> None:
    busy, idle, dead = (
        of_mode("a", "follower"),
        of_mode("b", "leader"),
        of_mode("c", "silent"),
    )
    all_of_them = Overview(((dead, Rates()), (idle, Rates(1.0)), (busy, Rates(2.0))))
    assert [sample.server for sample, _ in all_of_them.sorted("requests")] == ["a", "b", "c"]
    assert [sample.server for sample, _ in all_of_them.sorted("mode")] == ["b", "a", "c"]
    assert [sample.server for sample, _ in all_of_them.sorted("server")] == ["c", "b", "a"]
    assert all(len(all_of_them.sorted(order)) == 3 for order in SORT_KEYS)


def test_a_narrow_terminal_shows_the_first_columns() -> None:
    rows = [("server", "mode", "zxid"), ("host1:2181", "leader", "0x1")]
    assert [columns_that_fit(rows, width) for width in (3, 17, 18, 23, 24, 200)] == [1, 1, 2, 2, 3, 3]
    row = cells(SAMPLE, Rates(5.0, 12.4))
    assert aligned(row, [len(cell) for cell in row]).startswith("zk1:2181  leader  0x500000007  5  5.0  12")
