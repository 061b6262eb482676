"""After `coord export` and `coord import`, new sequential znodes sort after the imported ones."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest

from coord import ACL, Id, Perms, blocking
from coord.__main__ import main
from tests.integration.cli.results import Coord, Refused
from tests.support.servers import Implementation, ServerProcess

OPEN = [{"scheme": "world", "id": "anyone", "perms": "cdrwa"}]


@pytest.fixture
def zk(server: str) -> Iterator[Any]:
    with blocking.connect(server) as zk:
        yield zk


@pytest.fixture
def root() -> str:
    return f"/counters-{uuid4().hex[:8]}"


def write_export(file: Path, child: str, **fields: bool) -> None:
    records = [
        {"export": "coord", "version": 1, "path": "/q"},
        {"path": "/q", "data": "", "acl": OPEN},
        {"path": f"/q/{child}", "data": "", "acl": OPEN, **fields},
        {"end": True, "znodes": 2},
    ]
    file.write_text("".join(f"{json.dumps(record)}\n" for record in records))


def check_copy(zk: Any, hosts: str, root: str, file: Path, form: str) -> None:
    """The parent's ACL forbids deletes, which the import needs to advance the counter."""
    zk.create(root)
    names = [zk.create(f"{root}/item-", sequential=True) for _ in range(12)]
    for name in names[:10]:
        zk.delete(name)
    zk.create(f"{root}/run-1700000000")  # a timestamp, not a sequence number
    acl = [ACL(Perms.ALL & ~Perms.DELETE, Id("world", "anyone"))]
    zk.set_acl(root, acl)
    assert main(["--server", hosts, "export", "--format", form, "-o", str(file), root]) == 0
    assert main(["--server", hosts, "import", str(file), f"{root}-copy"]) == 0
    assert sorted(zk.children(f"{root}-copy")) == sorted(zk.children(root))
    assert list(zk.get_acl(f"{root}-copy")[0]) == acl
    assert zk.create(f"{root}-copy/item-", sequential=True) == f"{root}-copy/item-0000000012"


@pytest.mark.slow
@pytest.mark.parametrize("form", ["json", "cbor"])
def test_a_copy_continues_the_sequence(zk: Any, server: str, root: str, tmp_path: Path, form: str) -> None:
    check_copy(zk, server, root, tmp_path / "export", form)


@pytest.mark.java
def test_a_copy_continues_the_sequence_on_zookeeper(root: str, tmp_path: Path) -> None:
    with (
        ServerProcess(tmp_path, implementation=Implementation.ZOOKEEPER) as server,
        blocking.connect(server.hosts) as zk,
    ):
        check_copy(zk, server.hosts, root, tmp_path / "export", "json")


@pytest.mark.slow
def test_a_file_without_the_sequential_field(ok: Coord, zk: Any, root: str, tmp_path: Path) -> None:
    write_export(tmp_path / "old", "item-0000001200")
    zk.create(root)
    ok(f"import --on-conflict skip --dry-run {tmp_path}/old {root}")
    assert zk.exists(root).cversion == 0
    ok(f"import --on-conflict skip {tmp_path}/old {root}")
    assert zk.create(f"{root}/item-", sequential=True) == f"{root}/item-0000001201"


def test_a_large_number_in_such_a_file_is_a_warning(run: Any, zk: Any, root: str, tmp_path: Path) -> None:
    write_export(tmp_path / "old", "run-1700000000")
    ran = run(f"import {tmp_path}/old {root}")
    assert ran.code == 0
    assert f"the sequence counter of {root} was not advanced" in ran.err
    assert zk.children(root) == ["run-1700000000"]


def test_a_gap_that_is_too_large_is_refused(
    ok: Coord, refused: Refused, zk: Any, root: str, tmp_path: Path
) -> None:
    write_export(tmp_path / "new", "item-0005000000", sequential=True)
    _, message = refused(f"import {tmp_path}/new {root}")
    assert "5,000,000" in message
    assert "--reset-counters" in message
    assert zk.exists(root) is None
    ok(f"import --reset-counters {tmp_path}/new {root}")
    assert zk.create(f"{root}/item-", sequential=True) == f"{root}/item-0000000001"
