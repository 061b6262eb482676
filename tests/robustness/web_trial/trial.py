"""Deploys one application of the manual, and runs rounds against it."""

from __future__ import annotations

import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from os import environ
from pathlib import Path
from random import Random
from typing import Final

import psycopg

from coord import blocking
from tests.robustness.web_trial.database import Database, create_database
from tests.robustness.web_trial.programs import (
    DJANGO,
    SITES,
    Application,
    Edit,
    schema,
    with_option,
    write_programs,
)
from tests.robustness.web_trial.rounds import ELECTION, Rounds
from tests.robustness.web_trial.visitors import Visitors
from tests.robustness.web_trial.web_server import serve
from tests.support.servers import Implementation, ServerProcess
from tests.support.waiting import WAIT_SECONDS, wait_until
from tests.support.workers import ROOT

TIMEOUT_SECONDS: Final = 5
"""How long the manual's programs wait for a lock."""
LONG_TIMEOUT_SECONDS: Final = 30
SLACK_SECONDS: Final = 25
"""How much longer than that timeout a request may take: it also waits for a thread, or for a new worker."""
SHORT_SESSIONS: Final = {"tickTime": "500", "maxSessionTimeout": "4000"}
NUMBERED_REPORTS: Final = Edit(
    "shop/leader.py",
    '    print("sending the next report")  # one piece of work goes here\n',
    """\
    from shop.models import Order

    zk.ensure_path("/shop/last_report")
    data, _ = zk.get("/shop/last_report")
    number = int(data or 0) + 1
    print(f"mailing report {number}: {Order.objects.filter(paid=True).count()} paid orders", flush=True)
    threading.Event().wait(1)
    for _ in range(3):
        zk.exists("/shop")
    with term.transaction() as transaction:
        transaction.set("/shop/last_report", str(number))
""",
)
"""Gives the Django leader a piece of work whose repetition the trial can detect. The pause makes it likely
that a leader is stopped in the middle of that piece, before further calls."""

Round = Callable[[Rounds], None]


def repeated(rounds: Sequence[Round], seconds: float, chance: Random) -> Iterator[Round]:
    """Yield each round once, and then further ones until `seconds` have passed since the first."""
    deadline = time.monotonic() + seconds
    yield from rounds
    while True:
        for each in chance.sample(rounds, len(rounds)):
            if time.monotonic() > deadline:
                return
            yield each


def run_trial(
    application: Application,
    rounds: Iterable[Round],
    postgres: str,
    directory: Path,
    *,
    with_faults: bool,
    edits: Sequence[Edit] = (),
    long_timeout: int = LONG_TIMEOUT_SECONDS,
    end_with_process: str = "",
) -> str:
    """Return a summary. Raises AssertionError if a check fails. Only a trial `with_faults` may kill workers
    or interrupt coord, and only that one keeps the programs' fencing and timeouts."""
    if not with_faults:
        edits = (*edits, *application.without_fencing)
    if application is DJANGO:
        edits = (*edits, NUMBERED_REPORTS)
    timeout = TIMEOUT_SECONDS if with_faults else long_timeout
    count = 0
    with _deployment(
        application, postgres, directory, with_faults, edits, timeout, end_with_process
    ) as trial:
        trial.settle()
        for each in rounds:
            try:
                each(trial)
                trial.settle()
            except AssertionError as error:
                raise AssertionError(f"{each.__name__}: {error}") from error
            count += 1
    return f"{count} rounds, {len(trial.visitors.confirmed)} paid orders, {trial.visitors.summary()}"


@contextmanager
def _deployment(
    application: Application,
    postgres: str,
    directory: Path,
    with_faults: bool,
    edits: Sequence[Edit],
    timeout: int,
    end_with_process: str,
) -> Iterator[Rounds]:
    with ExitStack() as stack:
        settings = SHORT_SESSIONS if with_faults else {}
        coord = stack.enter_context(
            ServerProcess(directory / "coord", settings, implementation=Implementation.COORD)
        )
        zk = stack.enter_context(blocking.connect(coord.hosts))
        address = create_database(postgres)
        replacements = {
            **(
                with_option(application.page, f"end_with_process={end_with_process!r}")
                if end_with_process
                else {}
            ),
            "127.0.0.1:2181": coord.hosts,
            "dbname=shop": address,
            f"timeout={TIMEOUT_SECONDS})": f"timeout={timeout})",
            f"fail_after({TIMEOUT_SECONDS})": f"fail_after({timeout})",
        }
        write_programs(application.page, directory, edits, replacements)
        environment = {
            "PYTHONPATH": f"{ROOT}:{directory}",
            "COORD_SERVER": coord.hosts,
            "DATABASE": address,
            "DJANGO_SETTINGS_MODULE": f"{SITES}.django_settings",
        }
        connection = stack.enter_context(psycopg.connect(address, autocommit=True))
        if application is DJANGO:
            migrate = [sys.executable, "-m", "django", "migrate_once", "--run-syncdb", "--skip-checks", "-v0"]
            subprocess.run(migrate, env=environ | environment, check=True, timeout=WAIT_SECONDS)
        else:
            connection.execute(schema())
        database = Database(connection, application)
        pool = stack.enter_context(ThreadPoolExecutor(200))

        with serve(application, directory, environment) as server:
            statuses = {200, 409, 503} if with_faults else {200}
            visitors = Visitors(server, pool, limit_seconds=timeout + SLACK_SECONDS, statuses=statuses)
            yield Rounds(application, with_faults, coord, zk, database, server, visitors)
            if application is DJANGO:
                wait_until(lambda: "mailing report" in server.log(), "the leader's first report")
            # A download that loses its lock ends with a traceback. The shutdown must not print one.
            ignored_length = len(server.log()) if with_faults else 0

        assert "Traceback" not in server.log()[ignored_length:], "the web server's log has a traceback"
        assert not server.leaders(may_overlap=with_faults), "the leader has exited without stepping down"
        assert not blocking.Election(zk, ELECTION).contenders(), "a worker has exited as a candidate"
        database.check(visitors.confirmed)
        reports = re.findall(r"mailing report (\d+)", server.log())
        assert with_faults or len(reports) == len(set(reports)), f"a report was mailed twice: {reports}"
