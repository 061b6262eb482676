"""The error about data from a later version of coord names the required version."""

from __future__ import annotations

from pathlib import Path

import cbor2
import pytest

from coord.config import Config
from coord.errors import ProtocolError
from coord.server.startup.recovery import recover
from coord.storage import metadata_files, snapshots
from coord.storage.files import UnknownFormat
from coord.storage.metadata_files import add_version_hint


def test_a_snapshot_of_a_later_version(tmp_path: Path) -> None:
    """Such a file may have a format of its own, or only its contents."""
    root = tmp_path / "coord"
    snapshots.save(root / "snapshots", 1, 1, [cbor2.dumps([99, 1])])
    for version, expected in ("", "reads 5$"), ("9.1.0", "reads 5; coord 9.1.0 wrote this data: run that"):
        metadata_files.save_version(root, version)
        with pytest.raises(ProtocolError, match=expected), recover(Config(data_dir=tmp_path)):
            pass


def test_a_later_version_may_add_fields(tmp_path: Path) -> None:
    metadata_files.save_version(tmp_path, "1.0")
    assert metadata_files.load_version(tmp_path) == "1.0"
    metadata_files.save_version(tmp_path, "2.0 and=more")
    assert metadata_files.load_version(tmp_path) == "2.0"
    (tmp_path / "version").write_text("not a version")
    assert metadata_files.load_version(tmp_path) == "", "nothing depends on it"
    metadata_files.save_version(tmp_path, "1.0")
    with pytest.raises(UnknownFormat, match=r"[/\\]x: odd; coord 1\.0 wrote"), add_version_hint(tmp_path):
        raise UnknownFormat(tmp_path / "x", 0, "odd")
