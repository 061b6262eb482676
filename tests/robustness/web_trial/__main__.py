"""Run the manual's FastAPI, Flask and Django programs under real web servers, with Postgres.

Synopsis::

    python -m tests.robustness.web_trial --seconds 600
    python -m tests.robustness.web_trial --only django
    python -m tests.robustness.web_trial --end-with-process always
    python -m tests.robustness.web_trial --bug commit-after-release  # must fail

Each application runs twice. The first run has double clicks, bursts, aborted downloads and SIGHUP. Every
request must succeed, and coord's lock alone must prevent double charges (see `programs`). The second run adds
killed workers and outages of coord, with the programs as the manual shows them.

No order may be charged twice, no lock may stay held, and every request must get an answer in time, unless its
worker was killed. One worker must lead, and the web server must exit without a traceback. The programs and
logs of each run are kept in ``build/web-trial``.
"""

from __future__ import annotations

import argparse
import logging
import shutil
import sys
import time
from random import Random

from benchmarks.local.postgres import missing_postgres, temporary_postgres
from tests.robustness.verify.runner import SKIPPED_STATUS
from tests.robustness.web_trial.programs import APPLICATIONS, BUGS
from tests.robustness.web_trial.rounds import FAULTS, WITHOUT_FAULTS
from tests.robustness.web_trial.trial import repeated, run_trial
from tests.support.workers import ROOT

RESULTS = ROOT / "build" / "web-trial"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.robustness.web_trial", description=__doc__.splitlines()[0]
    )
    parser.add_argument("--seconds", type=float, default=0, help="in total (default: each round once)")
    parser.add_argument("--seed", type=int, default=1, help="determines the order of the rounds")
    parser.add_argument(
        "--end-with-process", choices=["always"], default="", help="pass this option to coord's clients"
    )
    selection = parser.add_mutually_exclusive_group()
    selection.add_argument("--only", choices=APPLICATIONS, action="append", help="run only this application")
    selection.add_argument("--bug", choices=BUGS, help="put this mistake into its application")
    return parser.parse_args()


def main() -> int:
    options = parse_arguments()
    if reason := missing_postgres():
        print(f"The trial needs Postgres, but {reason}")
        return SKIPPED_STATUS
    logging.getLogger("coord.client").setLevel(logging.ERROR)  # the outages are deliberate
    applications, edits = [APPLICATIONS[name] for name in dict.fromkeys(options.only or APPLICATIONS)], ()
    if options.bug:
        applications, edits = [BUGS[options.bug].application], BUGS[options.bug].edits
    runs = [(application, with_faults) for application in applications for with_faults in (False, True)]
    chance, deadline = Random(options.seed), time.monotonic() + options.seconds
    with temporary_postgres() as postgres:
        for number, (application, with_faults) in enumerate(runs):
            name = f"{application.name}-{'with' if with_faults else 'without'}-faults"
            directory = RESULTS / name
            shutil.rmtree(directory, ignore_errors=True)
            seconds = (deadline - time.monotonic()) / (len(runs) - number)
            rounds = repeated(FAULTS + WITHOUT_FAULTS if with_faults else WITHOUT_FAULTS, seconds, chance)
            try:
                summary = run_trial(
                    application,
                    rounds,
                    postgres,
                    directory,
                    with_faults=with_faults,
                    edits=edits,
                    end_with_process=options.end_with_process,
                )
            except AssertionError as error:
                print(f"{name}: FAILED: {error}\nThe web server's log is {directory / 'log'}")
                return 1
            print(f"{name}: {summary}", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
