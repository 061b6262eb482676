"""An offline command may fail, be killed or lose power at any file operation. A server never starts from the
partial result, and the repeated command gives the right one, or names the directory that has the data."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.robustness.file_faults import scenarios
from tests.robustness.file_faults.children import linux_only
from tests.robustness.file_faults.commands import Scenario, require_success
from tests.robustness.file_faults.hosts import Host
from tests.robustness.file_faults.sweep import find_sites, plan_faults, sweep, tiers
from tests.support.syncs import replace_syncs
from tests.unit.storage.crashes import Crashes

pytestmark = linux_only

LAYOUTS = {
    "standalone": {},
    "standalone-two-volumes": {"has_log_volume": True},
    "member": {"is_member": True},
    "member-two-volumes": {"is_member": True, "has_log_volume": True},
}
CASES: dict[str, tuple[Callable[[Host], Scenario], str]] = {
    f"{prepare.__name__}-{layout}": (prepare, layout)
    for prepare, layouts in (
        (scenarios.RestoreFromBackup, ["standalone", "member-two-volumes"]),
        (scenarios.RestoreFromDirectory, ["standalone-two-volumes"]),
        (scenarios.RestoreFromArchive, ["standalone"]),
        (scenarios.Salvage, ["standalone", "member-two-volumes"]),
        (scenarios.Migration, ["standalone", "member-two-volumes"]),
        (scenarios.Seeding, ["member", "member-two-volumes"]),
        (scenarios.LocalTakeover, ["standalone", "standalone-two-volumes", "member-two-volumes"]),
        (scenarios.MigrationToZooKeeper, ["standalone"]),
    )
    for layout in layouts
}
SLOW_CRASH_CASES = (
    "Salvage-member-two-volumes",
    "LocalTakeover-member-two-volumes",
    "MigrationToZooKeeper-standalone",
)
"""The slow tests check the crash images of these cases, and the nightly tests those of the others."""


class AtomicRenames(Crashes):
    """A directory that has moved is never in both of its parents, as on any journaling file system."""

    def _synced(self, inode: int, fd: int) -> None:
        super()._synced(inode, fd)
        children = set(self._names.get(inode, {}).values())
        for parent, names in self._names.items():
            if parent != inode:
                self._names[parent] = {name: child for name, child in names.items() if child not in children}


@pytest.fixture
def scenario(case: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Scenario:
    replace_syncs(monkeypatch, lambda fd: None)  # The checks recover thousands of disks in this process.
    prepare, layout = CASES[case]
    return prepare(Host(tmp_path / "host", **LAYOUTS[layout]))


@tiers(sample_size=6)
@pytest.mark.parametrize("case", CASES)
def test_a_command_can_be_repeated_after_a_fault(
    scenario: Scenario, sample_size: int | None, tmp_path: Path
) -> None:
    sites = find_sites(scenario.trial, tmp_path / "trace")
    assert {"create", "write", "sync", "rename", "read"} <= {site.operation for site in sites}
    sweep(scenario.trial, plan_faults(sites, sample_size))


@pytest.mark.parametrize(
    "case",
    [
        pytest.param(case, marks=pytest.mark.slow if case in SLOW_CRASH_CASES else pytest.mark.nightly)
        for case in CASES
    ],
)
def test_a_command_can_be_repeated_after_a_crash(scenario: Scenario, tmp_path: Path) -> None:
    """The images are the states that a kill or a power failure would leave."""
    directory = tmp_path / "images"

    def record_images() -> int:
        with AtomicRenames(scenario.host.root, directory):
            return scenario.command()

    scenario.reset()
    require_success(record_images)
    images = sorted(directory.iterdir(), key=lambda image: int(image.name))
    assert len(images) > 4
    for image in images:
        print(f"checking {image}")
        scenario.host.load_image(image)
        scenario.check_repetition()
