"""Three schedulers elect a leader, whose late write is refused after a freeze.

The leader runs jobs in a loop and writes each result to an external store, an SQLite file. It is frozen for
longer than its session timeout, so another scheduler takes over. When it resumes, it still writes its result,
because no client can stop a thread. The store rejects the write, because its fencing token is stale.
Each leader stores its token before it reads, so a late write cannot arrive between its read and its write.

Synopsis::

    coord demo scheduler                     # or: python -m demos.scheduler
"""

from __future__ import annotations

import sqlite3
import sys
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

import trio

import coord
from coord.recipes import Election, Grant
from coord.testing import embedded_server

from ._support.runner import Runner, report, run_demo

SCHEDULERS: Final = ("anna", "bert", "carl")
ELECTION: Final = "/scheduler/leader"
SESSION_SECONDS: Final = 1.5
JOB_SECONDS: Final = 0.8


# -- the store ---------------------------------------------------------------------------------------

SCHEMA: Final = """
CREATE TABLE fence (election TEXT PRIMARY KEY, newest INTEGER NOT NULL);
CREATE TABLE results (job INTEGER, who TEXT, token INTEGER);
"""
"""For each election, the store keeps the highest fencing token that it has seen."""


class StaleToken(Exception):
    """The write of a former leader, which may not know yet that it no longer leads."""


def store_token(store: Path, token: int) -> None:
    """Make the store reject earlier leaders. A new leader must call this before it reads the results."""
    with closing(sqlite3.connect(store)) as db, db:
        _keep_newest(db, token)


def _keep_newest(db: sqlite3.Connection, token: int) -> None:
    db.execute("INSERT OR IGNORE INTO fence VALUES (?, 0)", (ELECTION,))
    db.execute("UPDATE fence SET newest = max(newest, ?) WHERE election = ?", (token, ELECTION))


def write(store: Path, job: int, who: str, token: int) -> None:
    """Add a result, unless `token` is stale. The check and the write must be in the same transaction."""
    with closing(sqlite3.connect(store, isolation_level="IMMEDIATE")) as db, db:
        _keep_newest(db, token)
        (newest,) = db.execute("SELECT newest FROM fence WHERE election = ?", (ELECTION,)).fetchone()
        if token < newest:
            raise StaleToken(f"its token {token:#x} is older than {newest:#x}")
        db.execute("INSERT INTO results VALUES (?, ?, ?)", (job, who, token))


def results(store: Path) -> list[Result]:
    """All results in the order in which they were written."""
    with closing(sqlite3.connect(store)) as db:
        return [Result(*row) for row in db.execute("SELECT job, who, token FROM results ORDER BY rowid")]


class Result(NamedTuple):
    job: int
    who: str
    token: int


# -- a scheduler, which runs in its own process ------------------------------------------------------


async def scheduler(name: str, server: str, store: str) -> None:
    async def lead(term: Grant) -> None:
        report(f"leads, with the token {term.token:#x}")
        try:
            await trio.to_thread.run_sync(store_token, Path(store), term.token)
            while True:
                term.ensure()  # raises if the term is over, so that no job is started in vain
                await run_next_job(term)
        finally:
            report("has stopped leading")

    async def run_next_job(term: Grant) -> None:
        job = len(results(Path(store))) + 1
        report(f"job {job} begins")
        try:
            # The end of the term cancels this task, but the thread continues and writes.
            await trio.to_thread.run_sync(run, Path(store), job, name, term.token)
            report(f"job {job} is done")
        except StaleToken as error:
            report(f"job {job} was refused by the store: {error}")

    async with coord.connect(server, timeout=SESSION_SECONDS) as zk:
        report("campaigns")
        await Election(zk, ELECTION, data=name.encode()).run(lead)


def run(store: Path, job: int, who: str, token: int) -> None:
    """The job, in a thread: it works, and writes its result."""
    time.sleep(JOB_SECONDS)
    write(store, job, who, token)


# -- the scenario ------------------------------------------------------------------------------------


async def scenario(runner: Runner) -> None:
    store = runner.directory / "results.db"
    with closing(sqlite3.connect(store)) as db:
        db.executescript(SCHEMA)
    async with embedded_server() as server:
        runner.step("three schedulers campaign; the leader runs the jobs")
        for name in SCHEDULERS:
            await runner.start(name, server.connect_string, str(store))
        old = (await runner.wait_for_line("job 1 is done")).who
        await runner.wait_for_line("job 2 begins")
        runner.check(f"job 1 is {old}'s, and nobody else leads", len(runner.find_lines("leads")) == 1)

        runner.step(f"{old} is frozen in the middle of job 2, for longer than its session lasts")
        await trio.sleep(JOB_SECONDS / 4)
        runner.freeze(old)
        new = (await runner.wait_for_line("job 2 is done")).who
        first, second, *_ = results(store)
        runner.check(
            f"{new} leads, has done job 2 again, and has a higher token than {old}",
            first.who == old != second.who == new and first.token < second.token,
        )

        runner.step(f"{old} wakes: it still writes what it was about to write")
        runner.resume(old)
        await runner.wait_for_line("job 2 was refused", old)
        await runner.wait_for_line("has stopped leading", old)
        await runner.wait_for_line("job . is done", new)
        written = results(store)
        runner.check(
            f"the late write was refused; all results since job 2 are {new}'s",
            [result.who for result in written] == [old, *[new] * (len(written) - 1)],
        )
        runner.check(
            "each job is there once, and the tokens never decrease",
            [result.job for result in written] == list(range(1, len(written) + 1))
            and written == sorted(written, key=lambda result: result.token),
        )


def main(argv: Sequence[str] | None = None) -> int:
    return run_demo("scheduler", __doc__, scenario, scheduler, argv)


if __name__ == "__main__":
    sys.exit(main())
