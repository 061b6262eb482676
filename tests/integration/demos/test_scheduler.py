"""The scheduler demo, and its store."""

from __future__ import annotations

import sqlite3
from contextlib import closing, suppress
from pathlib import Path

import pytest
import trio

from coord.testing import embedded_server
from demos import scheduler
from demos.scheduler import SCHEMA, Result, StaleToken, results, write
from tests.integration.demos.playing import confirmed_claims, play


@pytest.mark.nightly
def test_the_late_write_is_refused() -> None:
    lines = play("scheduler")
    claims = confirmed_claims(lines)
    assert "nobody else leads" in claims
    assert "has a higher token" in claims
    assert "the late write was refused" in claims
    assert "each job is there once, and the tokens never decrease" in claims
    assert any("job 2 was refused by the store" in line for line in lines)
    assert any("has stopped leading" in line for line in lines)


@pytest.mark.slow
def test_a_former_leader_cannot_write_after_its_successor_has_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = tmp_path / "results.db"
    with closing(sqlite3.connect(store)) as db:
        db.executescript(SCHEMA)
    run = scheduler.run
    scope = trio.CancelScope()

    def run_after_a_late_write(store: Path, job: int, who: str, token: int) -> None:
        with suppress(StaleToken):
            write(store, job, "anna", token - 1)
        run(store, job, who, token)
        trio.from_thread.run_sync(scope.cancel)

    async def lead_for_one_job() -> None:
        async with embedded_server() as server:
            with scope:
                await scheduler.scheduler("bert", server.connect_string, str(store))

    monkeypatch.setattr(scheduler, "run", run_after_a_late_write)
    trio.run(lead_for_one_job)
    assert [(result.job, result.who) for result in results(store)] == [(1, "bert")]


def test_the_store_accepts_equal_and_newer_tokens_but_no_older_ones(tmp_path: Path) -> None:
    store = tmp_path / "results.db"
    db = sqlite3.connect(store)
    db.executescript(SCHEMA)
    db.close()
    write(store, 1, "anna", 5)
    write(store, 2, "anna", 5)
    write(store, 3, "bert", 1 << 62)
    with pytest.raises(StaleToken, match="0x5 is older than 0x4000000000000000"):
        write(store, 4, "anna", 5)
    write(store, 5, "bert", 1 << 62)
    assert [result.job for result in results(store)] == [1, 2, 3, 5]
    assert results(store)[2] == Result(3, "bert", 1 << 62)
