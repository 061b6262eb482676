"""This version, and every later one, can read what released versions have written.

``formats/format-N.tar.xz`` has the folders of servers that used format N, as they were when the servers ended
(some were killed while they wrote), and ``contents.json`` with the expected contents.
"""

from __future__ import annotations

import base64
import json
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from coord.config import Config
from coord.config.membership import Membership
from coord.server.disk.recovery import Recovered, recover
from coord.state.machine import Machine

FORMATS = Path(__file__).with_name("formats")
SAMPLES = [
    ("one", 1),
    ("one-killed", 1),
    *((name, one) for name in ("three", "three-killed") for one in (1, 2, 3)),
]


@pytest.fixture(scope="module")
def format_1(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("format-1")
    with tarfile.open(FORMATS / "format-1.tar.xz") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Python 3.11.2 has none
        archive.extractall(folder)
    return folder


def config_of(folder: Path, one: int) -> Config:
    names = {"folder": str(folder)}
    for place, what in enumerate(("client", "peer", "vote"), 1):
        names |= {f"{what}{member}": str(1000 * place + member) for member in (1, 2, 3)}
    file = folder / "zoo.cfg"
    text = file.read_text()
    if "{folder}" in text:
        file.write_text(text.format(**names))
    return Config.from_file(file)


def state_of(recovered: Recovered) -> Machine:
    """The state, with the whole log applied."""
    machine = recovered.machine
    for batch in recovered.history:
        for zxid, session_id, _, op, identities, body in batch.entries():
            machine.apply(zxid, batch.time_ms, session_id, op, identities, body)
    return machine


def znodes(machine: Machine) -> Iterator[tuple[str, dict[str, Any]]]:
    for path, node in machine.tree.nodes.items():
        yield (
            path,
            {
                "data": base64.b64encode(node.data or b"").decode(),
                "stat": node.stat()._asdict(),
                "acl": [[int(one.perms), one.id.scheme, one.id.id] for one in node.acl.entries],
            },
        )


@pytest.mark.parametrize(("sample", "one"), SAMPLES)
def test_format_1_opens_whole(format_1: Path, sample: str, one: int) -> None:
    said = json.loads((format_1 / "contents.json").read_text())["samples"][sample]
    with recover(config_of(format_1 / sample / str(one), one)) as recovered:
        machine = state_of(recovered)
        assert recovered.ensemble == machine.ensemble != ""
        assert not recovered.peer.epochs.blank
    found = dict(znodes(machine))
    for path, znode in said["znodes"].items():
        if path != "/load":
            assert found[path] == znode
    load = said.get("load") or {"asked": 0, "unanswered": []}
    for number in set(range(load["asked"])) - set(load["unanswered"]):
        data = base64.b64decode(found[f"/load/{number}"]["data"])
        assert data == str(number).encode() * 20
    for session in said["sessions"]:
        assert session["id"] in machine.sessions
    assert Membership.from_text(machine.members or "").version == 0, "zoo.cfg still says who the members are"


def test_what_is_written_before_the_rules_are_raised_is_of_format_1(format_1: Path) -> None:
    """So one can return to the older version."""
    with recover(config_of(format_1 / "one" / "1", 1)) as recovered:
        machine = state_of(recovered)
        snapshot = format_1 / "one" / "1" / "data" / "coord" / "snapshots"
        (file,) = snapshot.iterdir()
        assert file.read_bytes()[8:10] == b"\0\1"
    head = next(machine.snapshot())
    assert head[:2] == b"\x86\1", "an array of six, and the format's number"
    machine.rules = 2
    assert next(machine.snapshot())[:2] == b"\x87\2"
