"""Finds and unpacks the sample data directories that Apache ZooKeeper has written."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from tests.support.archives import unpack

SAMPLES = sorted(Path(__file__).with_name("samples").glob("*.tar.xz"))
SAMPLE = next(path for path in SAMPLES if path.name == "3.9.6.tar.xz")


def unpacked(sample: Path, directory: Path) -> dict[str, Any]:
    unpack(sample, directory)
    contents: dict[str, Any] = json.loads((directory / "contents.json").read_text())
    return contents
