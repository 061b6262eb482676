"""Plays sequences of ordinary operator actions on the real files of a standalone server.

Synopsis::

    python -m tests.robustness.operators --seeds 200
    python -m tests.robustness.operators --replay "write link:log:absolute unmount:log:empty start"

The first sequence with each kind of violation is shrunk. The exit status is 1 if a rule was violated.
"""

from __future__ import annotations

import argparse
import sys
from collections import defaultdict

from tests.robustness.operators.indistinguishable import unexpected_violations
from tests.robustness.operators.sequences import generate, play, replay_command, shrink


def replay(actions: list[str]) -> int:
    violations = play(actions, print)
    print("\n".join(map(str, violations.values())) or "No rule was violated.")
    return 1 if violations else 0


def search(seeds: range, *, shrinks: bool) -> int:
    seeds_by_kind = defaultdict(list)
    for seed in seeds:
        for violation in unexpected_violations(seed):
            actions = generate(seed)
            if shrinks and violation.kind not in seeds_by_kind:
                actions = shrink(actions, violation.kind)
            seeds_by_kind[violation.kind].append(seed)
            print(f"seed {seed}: {violation}\n    {replay_command(actions)}\n", flush=True)
    for kind, failed in seeds_by_kind.items():
        print(f"{kind}: seeds {', '.join(map(str, failed))}")
    failures = len(set().union(*seeds_by_kind.values()))
    print(f"{failures} of {len(seeds)} sequences violate a rule.")
    return 1 if failures else 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seeds", type=int, default=200, help="the number of sequences")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--no-shrink", action="store_true", help="report failed sequences at full length")
    parser.add_argument("--replay", metavar="ACTIONS", help="play these actions, and show every message")
    options = parser.parse_args()
    if options.replay:
        return replay(options.replay.split())
    return search(range(options.first, options.first + options.seeds), shrinks=not options.no_shrink)


if __name__ == "__main__":
    sys.exit(main())
