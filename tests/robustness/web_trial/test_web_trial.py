"""A short version of the web trial, and the mistakes that it must detect."""

from __future__ import annotations

import json
from urllib.request import urlopen

import pytest

from benchmarks.local.postgres import missing_postgres, temporary_postgres
from tests.robustness.web_trial.programs import BUGS, DJANGO, FASTAPI, FLASK
from tests.robustness.web_trial.rounds import WITHOUT_FAULTS, Rounds
from tests.robustness.web_trial.trial import run_trial
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.needs(missing_postgres()), pytest.mark.timeout(400)]


@pytest.fixture
def postgres():
    with temporary_postgres() as address:
        yield address


def changed_discount(trial):
    """The Django view follows its dynamic configuration."""
    order = trial.database.new_order()

    def pay():
        with urlopen(f"http://127.0.0.1:{trial.server.port}/orders/{order}/pay", b"", WAIT_SECONDS) as answer:
            return json.load(answer)

    assert pay() == {"paid": order, "discount": 0}
    trial.zk.create("/config/shop", b'{"discount": 10}', make_parents=True)
    wait_until(lambda: pay() == {"paid": order, "discount": 10})


@pytest.mark.parametrize(
    ("application", "rounds"),
    [(FASTAPI, WITHOUT_FAULTS), (FLASK, WITHOUT_FAULTS), (DJANGO, (*WITHOUT_FAULTS, changed_discount))],
    ids=["fastapi", "flask", "django"],
)
def test_traffic_and_a_reload(application, rounds, postgres, tmp_path):
    run_trial(application, rounds, postgres, tmp_path, with_faults=False)


@pytest.mark.parametrize(
    ("application", "outage"),
    [(FASTAPI, Rounds.crash_of_coord), (FLASK, Rounds.crash_of_coord), (DJANGO, Rounds.pause_of_coord)],
    ids=["fastapi", "flask", "django"],
)
def test_a_killed_worker_and_an_outage(application, outage, postgres, tmp_path):
    run_trial(application, [Rounds.killed_worker, outage], postgres, tmp_path, with_faults=True)


@pytest.mark.parametrize(
    ("bug", "detecting_round", "message"),
    [
        ("lock-in-dependency", Rounds.burst, "refund got 409"),
        ("commit-after-release", Rounds.double_clicks, "orders were charged twice"),
    ],
    ids=["lock-in-dependency", "commit-after-release"],
)
def test_the_trial_detects(bug, detecting_round, message, postgres, tmp_path):
    application, edits = BUGS[bug]
    with pytest.raises(AssertionError, match=message):
        run_trial(
            application,
            [detecting_round],
            postgres,
            tmp_path,
            with_faults=False,
            edits=edits,
            long_timeout=10,
        )
