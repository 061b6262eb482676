"""promtool plays failures and routine operations to the alerts for separate servers, latency, snapshots and
memory.

Each scenario lasts 30 minutes, and has the values of each series in promtool's notation.
"""

from __future__ import annotations

import json
import subprocess
from collections import defaultdict
from pathlib import Path

import pytest

from tests.support.tools import missing_program

pytestmark = [pytest.mark.nightly, pytest.mark.needs(missing_program("prometheus"))]

ALERTS = Path(__file__).parents[3] / "contrib" / "prometheus" / "alerts.yml"
SEPARATE = "the servers do not form one ensemble"
LATENCY = "avg latency is too high"
SNAPSHOTS = "snapshots are failing"
SCRAPES_PER_MINUTE = 4
SCRAPES = 30 * SCRAPES_PER_MINUTE


def check_alert(directory: Path, alert: str, series: dict[str, str], *, fires: bool) -> None:
    """Assert that the alert has fired at some time, or that it never has."""
    query = f'group(max_over_time(ALERTS{{alertname="{alert}",alertstate="firing"}}[1h]))'
    check = {"expr": query, "eval_time": "30m", "exp_samples": [{"labels": "{}", "value": 1}] * fires}
    inputs = [{"series": name, "values": values} for name, values in series.items()]
    test = {"interval": "15s", "input_series": inputs, "promql_expr_test": [check]}
    file = directory / "test.yml"
    file.write_text(json.dumps({"rule_files": [str(ALERTS)], "evaluation_interval": "15s", "tests": [test]}))
    subprocess.run(["promtool", "test", "rules", file], check=True)


METRICS_OF_ROLE = {
    "L": {"znode_count", "quorum_size", "leader_uptime"},  # a leader
    "F": {"znode_count", "quorum_size"},  # a follower, observer, read replica, or read-only or looking member
    "S": {"znode_count"},  # a standalone server
    "-": set(),  # a server that is down
}
NOT_SCRAPED = "?"
"""Prometheus is down or has lost the target in a restart, so it does not mark the series as stale."""


def roles(*phases: tuple[float, str], job: str = "coord") -> dict[str, str]:
    """Return the series for phases of so many minutes, with one letter for the role of each server."""
    scrapes = [letters for minutes, letters in phases for _ in range(int(minutes * SCRAPES_PER_MINUTE))]
    scrapes += [scrapes[-1]] * (SCRAPES + 1 - len(scrapes))
    values = defaultdict(list)
    for letters in scrapes:
        for instance, role in enumerate(letters):
            for metric in METRICS_OF_ROLE["L"]:
                if role == NOT_SCRAPED:
                    value = "_"
                else:
                    value = "1" if metric in METRICS_OF_ROLE[role] else "stale"
                values[f'{metric}{{job="{job}",instance="{instance}"}}'].append(value)
    return {name: " ".join(samples) for name, samples in values.items()}


ROLLING_RESTART = [(1, letters) for letters in ("LFF", "-LF", "FLF", "F-L", "FFL", "LF-", "LFF")]
SEPARATE_SERVERS = {
    "three standalone servers": roles((1, "SSS")),
    "two leaders": roles((10, "LFF"), (1, "LLF")),
    "a standalone server beside an ensemble": roles((1, "LFS")),
    "two leaders for six minutes": roles((10, "LFF"), (6, "LLF"), (1, "LFF")),
}
ONE_ENSEMBLE = {
    "one standalone server": roles((1, "S")),
    "observers and read replicas": roles((1, "LFFFFFF")),
    "no leader": roles((5, "LFF"), (1, "-FF")),
    "an election with overlapping scrapes": roles((5, "LFF"), (0.5, "LLF"), (1, "FLF")),
    "a rolling restart": roles(*ROLLING_RESTART),
    "a reconfig that replaces the leader": roles((5, "LFF-"), (2, "LFFF"), (0.25, "LLFF"), (1, "-LFF")),
    "an election while Prometheus restarts": roles((5, "LFF"), (1, "?LF")),
    "a standalone server with a new address": roles((5, "S-"), (1, "?S")),
    "servers of other jobs": roles((1, "LFF")) | roles((1, "LSS"), job="other"),
}


@pytest.mark.parametrize("scenario", SEPARATE_SERVERS)
def test_separate_servers_raise_an_alert(tmp_path: Path, scenario: str) -> None:
    check_alert(tmp_path, SEPARATE, SEPARATE_SERVERS[scenario], fires=True)


@pytest.mark.parametrize("scenario", ONE_ENSEMBLE)
def test_one_ensemble_is_not_reported_as_separate_servers(tmp_path: Path, scenario: str) -> None:
    check_alert(tmp_path, SEPARATE, ONE_ENSEMBLE[scenario], fires=False)


def counter(increments: dict[int, float], usual: float, start: float, restart: int | None) -> str:
    """Return a counter that grows by `usual` at each scrape, and by the `increments` at some scrapes."""
    total = start
    values = []
    for scrape in range(SCRAPES + 1):
        total = 0 if scrape == restart else total + usual + increments.get(scrape, 0)
        values.append(str(total))
    return " ".join(values)


def requests(
    slow: dict[int, tuple[int, float]],
    *,
    fast: int = 0,
    kind: str = "write",
    elections: tuple[int, ...] = (),
    restart: int | None = None,
    instance: int = 1,
) -> dict[str, str]:
    """Return the series of a server that has answered a million requests of 1 ms, and answers `fast` more
    between two scrapes. `slow` has the number and the seconds of the other requests, by scrape."""
    target = f'job="coord",instance="{instance}"'
    labels = f'{{{target},kind="{kind}"}}'
    counts = {scrape: count for scrape, (count, _) in slow.items()}
    sums = {scrape: count * seconds for scrape, (count, seconds) in slow.items()}
    return {
        f"request_duration_seconds_count{labels}": counter(counts, fast, 1_000_000, restart),
        f"request_duration_seconds_sum{labels}": counter(sums, fast / 1000, 1000, restart),
        f"election_time_count{{{target}}}": counter(dict.fromkeys(elections, 1), 0, 1, restart),
    }


SLOWDOWN = dict.fromkeys(range(40, 72), (50, 0.3))
"""Requests take 300 ms for eight minutes."""
ELECTIONS = (40, 46, 52, 58, 64)
SLOW_SERVERS = {
    "slow writes among many fast reads": requests(SLOWDOWN) | requests({}, fast=100_000, kind="read"),
    "slow reads": requests(SLOWDOWN, fast=50, kind="read"),
    "one slow write each minute": requests(dict.fromkeys(range(40, 72, 4), (1, 0.3))),
    "slow writes after an election": requests(SLOWDOWN, elections=(38,)),
    "slow writes while another server rejoins": requests(SLOWDOWN)
    | requests({}, elections=ELECTIONS, instance=2),
}
HEALTHY_SERVERS = {
    "no requests": requests({}),
    "requests of 90 ms": requests(dict.fromkeys(range(SCRAPES), (50, 0.09))),
    "one slow request on an idle server": requests({40: (1, 30)}),
    "one slow request among a few fast ones": requests({40: (1, 30)}, fast=1),
    "an election": requests({40: (1000, 5)}, fast=10, elections=(40,)),
    "a rolling restart in which each server leads": requests(
        dict.fromkeys(ELECTIONS, (1, 2)), elections=ELECTIONS
    ),
    "a restart of this server": requests({41: (10, 2)}, fast=10, restart=40),
    "a reconfig that adds and then removes a member": requests({40: (100, 1), 44: (100, 1)}),
}


@pytest.mark.parametrize("scenario", SLOW_SERVERS)
def test_a_recent_rise_of_latency_raises_an_alert(tmp_path: Path, scenario: str) -> None:
    check_alert(tmp_path, LATENCY, SLOW_SERVERS[scenario], fires=True)


@pytest.mark.parametrize("scenario", HEALTHY_SERVERS)
def test_a_brief_delay_raises_no_latency_alert(tmp_path: Path, scenario: str) -> None:
    check_alert(tmp_path, LATENCY, HEALTHY_SERVERS[scenario], fires=False)


def snapshot_errors(
    *scrapes: int, earlier: int = 0, restart: int | None = None, job: str = "coord"
) -> dict[str, str]:
    """Return the series of a server whose snapshots fail at these scrapes, after `earlier` failures."""
    values = counter(dict.fromkeys(scrapes, 1), 0, earlier, restart)
    return {f'snapshot_error_count{{job="{job}",instance="1"}}': values}


FAILING_SNAPSHOTS = {
    "one failure": snapshot_errors(40),
    "a failure each minute": snapshot_errors(*range(40, SCRAPES, 4)),
    "a failure after a restart": snapshot_errors(60, earlier=5, restart=40),
}
WORKING_SNAPSHOTS = {
    "no failure": snapshot_errors(),
    "failures long ago": snapshot_errors(earlier=5),
    "a restart after failures long ago": snapshot_errors(earlier=5, restart=40),
    "a failure in another job": snapshot_errors(40, job="other"),
}


@pytest.mark.parametrize("scenario", FAILING_SNAPSHOTS)
def test_a_failed_snapshot_raises_an_alert(tmp_path: Path, scenario: str) -> None:
    check_alert(tmp_path, SNAPSHOTS, FAILING_SNAPSHOTS[scenario], fires=True)


@pytest.mark.parametrize("scenario", WORKING_SNAPSHOTS)
def test_working_snapshots_raise_no_alert(tmp_path: Path, scenario: str) -> None:
    check_alert(tmp_path, SNAPSHOTS, WORKING_SNAPSHOTS[scenario], fires=False)


@pytest.mark.parametrize(
    ("values", "fires"),
    [("0x120", False), ("0x40 1x80", True), ("0x40 2x80", True), ("0 0 1 " * 40, True)],
    ids=["available", "full", "exhausted", "alternating"],
)
def test_a_full_memory_raises_an_alert(tmp_path: Path, values: str, fires: bool) -> None:
    series = {'memory_full{job="coord",instance="1"}': values}
    check_alert(tmp_path, "the memory is full", series, fires=fires)


@pytest.mark.parametrize(
    ("used", "resident", "fires"),
    [(75, 80, False), (76, 38, True), (None, 76, True), (None, 75, False)],
    ids=["safe", "with a read replica", "not measured", "safe and not measured"],
)
def test_a_warning_precedes_the_refusals(
    tmp_path: Path, used: int | None, resident: int, fires: bool
) -> None:
    sizes = {"memory_used": used, "process_resident_memory": resident, "process_memory_limit": 100}
    series = {
        f'{name}_bytes{{job="coord",instance="1"}}': f"{size}x{SCRAPES}"
        for name, size in sizes.items()
        if size
    }
    check_alert(tmp_path, "MemoryFillingUp", series, fires=fires)
