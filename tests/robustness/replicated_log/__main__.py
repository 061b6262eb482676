"""Run seeds of the replicated log's model, and stop at the first one that fails.

A seed repeats exactly if the hash seed is fixed.

Synopsis::

    PYTHONHASHSEED=0 python -m tests.robustness.replicated_log --seeds 100
    PYTHONHASHSEED=0 python -m tests.robustness.replicated_log --first 7 --seeds 1 --trace
    PYTHONHASHSEED=0 python -m tests.robustness.replicated_log --bug no-caught-up
    PYTHONHASHSEED=0 python -m tests.robustness.replicated_log --metadata
    PYTHONHASHSEED=0 python -m tests.robustness.replicated_log --disks
    PYTHONHASHSEED=0 python -m tests.robustness.replicated_log --eligible
"""

from __future__ import annotations

import argparse
import logging
import sys
from collections import Counter

from demos._support.runner import CheckFailed
from tests.robustness.replicated_log.disk_model import DiskRun, UnprotectedRun
from tests.robustness.replicated_log.eligible_model import EligibleRun, MixedRun
from tests.robustness.replicated_log.metadata_model import MetadataRun
from tests.robustness.replicated_log.model import ModelRun, Program
from tests.robustness.replicated_log.planted_bugs import BUGS, CLEANUP_BUGS, program_with


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.robustness.replicated_log", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--seeds", type=int, default=100, help="the number of seeds (default 100)")
    parser.add_argument("--first", type=int, default=0, help="the first seed (default 0)")
    parser.add_argument("--bug", choices=BUGS | CLEANUP_BUGS, help="plant this bug in the brokers")
    models = parser.add_mutually_exclusive_group()
    for option, run_class, description in [
        ("--metadata", MetadataRun, "lose, restore and damage the metadata"),
        ("--disks", DiskRun, "replace disks"),
        ("--eligible", EligibleRun, "like --disks, but all brokers register min_in_sync=2"),
        ("--mixed-minimums", MixedRun, "like --eligible, but each start chooses a min_in_sync from 1 to 3"),
        (
            "--reused-disk-ids",
            UnprotectedRun,
            "replace disks without changing their IDs, which loses messages",
        ),
    ]:
        models.add_argument(option, dest="run_class", action="store_const", const=run_class, help=description)
    parser.add_argument(
        "--limit", type=int, default=ModelRun.request_bytes_max, help="the server's jute.maxbuffer, in bytes"
    )
    parser.add_argument("--trace", action="store_true", help="print the faults and the recipes' log")
    options = parser.parse_args()
    logging.getLogger().addHandler(
        logging.StreamHandler(sys.stdout) if options.trace else logging.NullHandler()
    )
    logging.getLogger("recipes").setLevel(logging.INFO)
    program = program_with(options.bug) if options.bug else Program()
    run_class = options.run_class or ModelRun
    counts = Counter()
    for seed in range(options.first, options.first + options.seeds):
        run = run_class(seed, program, print) if options.trace else run_class(seed, program)
        run.request_bytes_max = options.limit
        try:
            run.run()
        except CheckFailed as failure:
            print(f"seed {seed}: {failure}")
            return 1
        except Exception as error:
            if options.bug == "no-fencing" and "must be at most the leader's" in str(error):
                # The tracker has rejected a length from another leader's log before any message was lost.
                print(f"seed {seed} ended early: {error}", file=sys.stderr)
                continue
            error.add_note(f"seed {seed}")
            raise
        counts += run.counts
    print(
        f"{options.seeds} seeds passed:",
        ", ".join(f"{count} {what}" for what, count in sorted(counts.items())),
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
