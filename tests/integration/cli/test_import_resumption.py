"""`coord import --on-conflict skip` resumes an import below parents whose ACL forbids creating children."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from uuid import uuid4

import pytest

from tests.integration.cli.results import Coord, Ran
from tests.support.exports import PRIVATE, READ_ONLY, export_with_one_child

Run = Callable[[str], Ran]

NO_PERMISSION = 4
"""The exit status."""


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return tmp_path / "state"


@pytest.fixture
def root() -> str:
    return f"/import-{uuid4().hex}"


def stop_halfway(run: Run, file: Path, root: str, acl: dict[str, str] = READ_ONLY) -> Ran:
    """Import the parent but not its child, and leave a valid export in `file`."""
    file.write_text(export_with_one_child(acl, is_valid=False))
    stopped = run(f"import {file} {root}")
    assert stopped.err.endswith("importing: 1 of 2\n")
    file.write_text(export_with_one_child(acl))
    return stopped


@pytest.mark.slow
@pytest.mark.parametrize("acl", [READ_ONLY, PRIVATE], ids=["read-only", "private"])
def test_the_same_user_resumes_an_import(
    run: Run, ok: Coord, tmp_path: Path, state: Path, root: str, acl: dict[str, str]
) -> None:
    file = tmp_path / "export"
    stopped = stop_halfway(run, file, root, acl)
    assert ok(f"import --on-conflict skip {file} {root}") == f"{root}: 1 created, 1 skipped\n"
    assert "coord-import" in stopped.err
    assert (state / "coord" / "import_secret").stat().st_mode & 0o777 == 0o600
    owner = "--auth digest:ann:secret"
    assert ok(f"{owner} getAcl {root}") == ok(f"{owner} getAcl {root}/child")


@pytest.mark.slow
@pytest.mark.parametrize(("first", "advised"), [("fail", "skip"), ("skip", "skip"), ("replace", "replace")])
def test_the_advised_mode_completes_the_import(
    run: Run, ok: Coord, tmp_path: Path, root: str, first: str, advised: str
) -> None:
    file = tmp_path / "export"
    file.write_text(export_with_one_child(READ_ONLY, is_valid=False))
    stopped = run(f"import --on-conflict {first} {file} {root}")
    assert f"resume the import with --on-conflict {advised}:" in stopped.err
    file.write_text(export_with_one_child(READ_ONLY))
    assert "1 created" in ok(f"import --on-conflict {advised} {file} {root}")
    assert "coord-import" not in ok(f"getAcl {root}")


def test_another_user_cannot_resume_an_import(
    run: Run, tmp_path: Path, root: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "export"
    stop_halfway(run, file, root)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "other"))
    assert run(f"import --on-conflict skip {file} {root}").code == NO_PERMISSION
    assert run(f"create {root}/child").code == NO_PERMISSION


@pytest.mark.slow
def test_a_skipped_parent_keeps_its_own_acl(ok: Coord, tmp_path: Path, root: str) -> None:
    file = tmp_path / "export"
    file.write_text(export_with_one_child(READ_ONLY))
    ok(f"create {root}")
    before = ok(f"getAcl {root}")
    ok(f"import --on-conflict skip {file} {root}")
    assert ok(f"getAcl {root}") == before


@pytest.mark.slow
def test_an_import_works_without_a_directory_for_the_secret(
    run: Run, ok: Coord, tmp_path: Path, state: Path, root: str
) -> None:
    state.write_text("not a directory")
    file = tmp_path / "export"
    stop_halfway(run, file, root)
    assert "coord-import" not in ok(f"getAcl {root}")
    assert ok(f"import {file} {root}-2") == f"{root}-2: 2 created\n"


@pytest.mark.slow
@pytest.mark.parametrize("permissions", ["cdrwa", "cr"])
def test_a_resumption_from_another_machine_removes_or_reports_the_entry(
    run: Run, ok: Coord, tmp_path: Path, root: str, monkeypatch: pytest.MonkeyPatch, permissions: str
) -> None:
    file = tmp_path / "export"
    stop_halfway(run, file, root, {**PRIVATE, "perms": permissions})
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "other"))
    owner = "--auth digest:ann:secret"
    resumed = run(f"{owner} import --on-conflict skip {file} {root}")
    assert resumed.code == 0
    is_kept = "a" not in permissions
    assert ("coord-import" in ok(f"{owner} getAcl {root}")) == is_kept
    assert ("coord-import" in resumed.err) == is_kept
