"""A soak test in which programs contend for a lock on a local server, and both are killed at random.

The recipes' checker verifies the history: no two programs hold the lock at once, and no acknowledged work is
lost. In addition, no surviving program may lose the lock, because a new server starts long before its session
expires.

Synopsis::

    python -m tests.integration.local.kills --kills 200 --seed 7
"""

from __future__ import annotations

import argparse
import os
import random
import signal
import sys
import tempfile
import time
from pathlib import Path

import trio

from tests.integration.local.local_servers import kill_servers, servers_of
from tests.robustness.recipe_soak.contender_process import Contender
from tests.robustness.recipe_soak.records import FinalState, find_violations
from tests.robustness.recipe_soak.spec import KAZOO_PATH, ContenderSpec, Workload
from tests.robustness.recipe_soak.store import Store
from tests.support.waiting import until

LIBRARIES = ("coord", "threads", "asyncio", "threads")
SERVER_KILL_SHARE = 0.7
"""Most kills hit the server, because without pidfds a killed program blocks the lock until its timeout."""


async def run(directory: Path, kills: int, *, seed: int = 0, timeout: float = 4.0) -> list[str]:
    """Kill `kills` times, with victims chosen by `seed`, and return the violations. `timeout` is the session
    timeout in seconds."""
    rng, store, data_dir = random.Random(seed), Store(), directory / "app"
    violations: list[str] = []
    async with trio.open_nursery() as nursery:
        await nursery.start(store.run)
        contenders = [
            make_contender(number, library, data_dir, timeout, store.port)
            for number, library in enumerate(LIBRARIES)
        ]
        async with trio.open_nursery() as living:
            for contender in contenders:
                living.start_soon(live, contender, violations)
            for kill in range(kills):
                await progress(contenders, 1)
                if kill == 0 or (kill > 1 and rng.random() < SERVER_KILL_SHARE):  # two kills cover both
                    for server in servers_of(data_dir):
                        os.kill(server, signal.SIGKILL)
                else:
                    rng.choice(contenders).signal(signal.SIGKILL)
            await progress(contenders, 10)
            for contender in contenders:
                contender.terminate()
        nursery.cancel_scope.cancel()
    violations += [
        f"{contender.spec.who} lost the lock: {lost}"
        for contender in contenders
        for lost in contender.output["lost"]
    ]
    return [*violations, *find_violations(contenders, store, FinalState([], []))]


def make_contender(number: int, library: str, data_dir: Path, timeout: float, port: int) -> Contender:
    who = f"{library}-{number}"
    home = data_dir.parent / who
    home.mkdir()
    return Contender(
        ContenderSpec(who, library, Workload.LOCK, KAZOO_PATH, f"local:{data_dir}", timeout, port, str(home))
    )


async def live(contender: Contender, violations: list[str]) -> None:
    if why := await contender.live():
        violations.append(why)


async def progress(contenders: list[Contender], rounds: int) -> None:
    """Wait until the contenders have completed this many more rounds."""
    before = sum(contender.rounds for contender in contenders)
    await until(
        lambda: sum(contender.rounds for contender in contenders) >= before + rounds, f"{rounds} more rounds"
    )


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests.integration.local.kills")
    parser.add_argument("--kills", type=int, default=200)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1_000_000))
    options = parser.parse_args()
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="coord-kills-") as directory:
        violations = trio.run(lambda: run(Path(directory), options.kills, seed=options.seed))
        kill_servers(Path(directory, "app"))
    print(f"{options.kills} kills, --seed {options.seed}, {time.monotonic() - began:.0f} s")
    print("\n".join(f"WRONG: {violation}" for violation in violations) or "passed")
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
