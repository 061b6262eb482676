"""A standalone server may fail or be killed at any file operation. It keeps serving or exits with an error
that names a file, and its next start serves every acknowledged write."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

import pytest

from tests.robustness.file_faults.children import linux_only
from tests.robustness.file_faults.faults import Fault
from tests.robustness.file_faults.hosts import Host, Znodes
from tests.robustness.file_faults.interception import Observer, Site
from tests.robustness.file_faults.servers import SNAP_COUNT, Server, configure_server, write_history
from tests.robustness.file_faults.sweep import Trial, check_exit, find_sites, plan_faults, sweep, tiers

pytestmark = [linux_only, tiers(sample_size=8)]

OCCURRENCE_MAX = 2
"""How often a server repeats an operation depends on timing, so a fault strikes an early occurrence."""
MISSED_SHARE_MAX = 0.25
"""A few sites are reached only in some runs, such as those of periodic checks."""
PURGED_FILES_MAX = 60
"""A trial whose fault has not struck ends after this many purged files, which take dozens of segments."""

Workload = Callable[[Server, Observer], None]


def write_a_little(server: Server, observer: Observer) -> None:
    server.write_until(lambda: len(server.acknowledged) >= OCCURRENCE_MAX)


def write_until_purge(server: Server, observer: Observer) -> None:
    """The number of segments before the first purge depends on timing, so a fault may need further purges to
    reach its occurrence. It may also prevent the purge. The server then gets enough writes to try another
    snapshot."""
    if isinstance(observer, Fault):
        server.write_until(lambda: observer.has_struck or server.count_purged_files() >= PURGED_FILES_MAX)
    else:
        server.write_until(server.has_purged)
    goal = len(server.acknowledged) + 2 * SNAP_COUNT
    server.write_until(lambda: server.has_purged() or len(server.acknowledged) >= goal)


def run_trial(host: Host, image: Path, earlier: Znodes, workload: Workload, observer: Observer) -> None:
    host.load_image(image)
    with Server(host, observer) as server:
        workload(server, observer)
        server.stop()
    check_exit(server, observer, host.root)
    check_next_start(host, earlier | server.acknowledged)


def check_next_start(host: Host, acknowledged: Znodes) -> None:
    with Server(host) as server:
        server.write_until(lambda: True)
        assert server.status is None, f"expected the next start to serve, but it has ended:\n{server.stderr}"
        lost = server.find_missing(acknowledged)
        server.stop()
    assert not lost, f"expected all acknowledged writes, but these are lost: {lost}"


def sweep_server(trial: Trial, sites: Mapping[Site, int], sample_size: int | None) -> None:
    early = {site: min(occurrences, OCCURRENCE_MAX) for site, occurrences in sites.items()}
    sweep(trial, plan_faults(early, sample_size), missed_share_max=MISSED_SHARE_MAX)


@pytest.fixture
def host(tmp_path: Path) -> Host:
    host = Host(tmp_path / "host", has_log_volume=True)
    configure_server(host)
    return host


@pytest.fixture
def earlier(host: Host) -> Znodes:
    """The acknowledged writes of a server that has left snapshots and logs on the host, and was killed."""
    return write_history(host).acknowledged


def test_first_start(host: Host, sample_size: int | None, tmp_path: Path) -> None:
    trial = partial(run_trial, host, host.save_image("initial"), {}, write_a_little)
    sweep_server(trial, find_sites(trial, tmp_path / "trace"), sample_size)


def test_restart(host: Host, earlier: Znodes, sample_size: int | None, tmp_path: Path) -> None:
    host.configure("snapCount=100000")
    trial = partial(run_trial, host, host.save_image("initial"), earlier, write_a_little)
    sweep_server(trial, find_sites(trial, tmp_path / "trace"), sample_size)


def test_snapshot_and_purge(host: Host, earlier: Znodes, sample_size: int | None, tmp_path: Path) -> None:
    """The archive is new, so the server must fill it before it can purge anything."""
    host.configure("snapCount=100000")
    restart = partial(run_trial, host, host.save_image("restart"), earlier, write_a_little)
    host.configure(f"snapCount={SNAP_COUNT}", f"archiveDir={host.root}/archive")
    trial = partial(run_trial, host, host.save_image("initial"), earlier, write_until_purge)
    sites = find_sites(trial, tmp_path / "trace")
    for site in find_sites(restart, tmp_path / "trace"):  # `test_restart` strikes these.
        del sites[site]
    assert {"link", "unlink"} <= {site.operation for site in sites}
    sweep_server(trial, sites, sample_size)
