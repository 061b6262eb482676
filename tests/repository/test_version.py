"""The version orders builds by the data that they can read, which `local:` and upgrade messages rely on."""

from __future__ import annotations

from pathlib import Path

import pytest

import coord
from coord.limits import FEATURE_LEVEL_MAX
from coord.state.feature_levels import FIRST_VERSIONS, first_release
from coord.storage import metadata_files

FEATURE_LEVELS = {
    "0.1.0": 1,
    "0.1.1.dev1658+g9dbd3dc9f": 7,
    "0.2.0": 7,
    "0.3.0": 7,
    "0.4.0": 8,
    "0.5.0": 8,
    "0.6.0": 8,
    "0.7.0": 8,
    "0.8.0": 8,
    "0.9.0": 8,
    "0.10.0": 8,
    "0.11.0": 8,
    "0.12.0": 8,
    "0.13.0": 8,
    "0.14.0": 8,
    "0.15.0": 8,
    "0.16.0": 9,
}
"""The highest feature level of each released version."""


def is_newer(version: str, other: str, directory: Path) -> bool:
    """Whether a `local:` client of version `other` would start the server of `version`."""
    (directory / metadata_files.NEWEST).unlink(missing_ok=True)
    metadata_files.record_newest_version(directory, version, "python")
    return metadata_files.find_newer_version(directory, other) == (version, "python")


def test_the_version_is_newer_than_every_earlier_release(tmp_path: Path) -> None:
    earlier = FEATURE_LEVELS.keys() - {coord.__version__}
    assert {version for version in earlier if is_newer(coord.__version__, version, tmp_path)} == earlier


@pytest.mark.parametrize(
    ("version", "highest"), [*FEATURE_LEVELS.items(), (coord.__version__, FEATURE_LEVEL_MAX)]
)
def test_a_new_feature_level_has_a_new_version(version: str, highest: int, tmp_path: Path) -> None:
    """If this fails, increase the version in coord/version.py, and add it to `FIRST_VERSIONS`."""
    known = [level for level, since in FIRST_VERSIONS.items() if not is_newer(since, version, tmp_path)]
    assert known == [*range(1, highest + 1)]


@pytest.mark.parametrize("level", range(1, max(FEATURE_LEVELS.values()) + 1))
def test_the_first_release_of_a_feature_level_is_the_oldest_that_supports_it(level: int) -> None:
    releases = [name for name, highest in FEATURE_LEVELS.items() if highest >= level and ".dev" not in name]
    assert first_release(level) == releases[0]
