"""Groups of a `CyclicBarrier` on an ensemble, with the faults of `run` and with members that fail.

This is a part of its own, because the barrier needs more seeds than one of many scenarios gets.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from math import inf
from random import Random
from typing import Final

import trio

from tests.robustness.recipe_exploration.cyclic_barrier import Action, BarrierChecker, Plan
from tests.robustness.simulation.recipes.network import SESSION_SECONDS, ClientNetwork, Connection
from tests.robustness.simulation.recipes.run import RecipeRun
from tests.robustness.simulation.recipes.workload import CLIENTS, Workload

GROUPS: Final = 5
IMPATIENT_WAITS: Final = [Action.WAIT_WITH_TIMEOUT, Action.WAIT_UNTIL_CANCELLED]


class BarrierRun(RecipeRun):
    """One seed. `trace` gets a line for everything that happens."""

    def __init__(self, seed: int, trace: Callable[[str], None] | None = None) -> None:
        super().__init__(seed, trace)
        self.scenario = "cyclic barrier"

    async def _run_scenario(self, work: Workload) -> None:
        random = work.random
        members = work.network.ensemble.members
        count = random.randint(2, CLIENTS)
        plans = [draw_plan(random, count) for _ in range(GROUPS - 1)]
        checker = BarrierChecker(
            [*plans, [[Action.WAIT] * 2] * count],
            lambda: (member.server.replica.machine for member in members if member.running and member.server),
            work.pause,
        )

        def draw_timeout() -> float:
            return random.choice([inf, inf, inf, random.uniform(0, 2)])

        async with trio.open_nursery() as nursery:
            nursery.start_soon(_lose_replies, work.network)
            nursery.start_soon(_lose_sessions, work.network)
            await work.on_all_clients(partial(checker.take_part, timeout=draw_timeout))
            nursery.cancel_scope.cancel()
        work.network.stopped.clear()
        work.network.after_transaction.clear()
        checker.check_results()
        work.done.update(checker.done)


def draw_plan(random: Random, count: int) -> Plan:
    """All members pass a few steps. Then they finish, or one of them fails, or may fail."""
    wait = [Action.WAIT]
    impatient = [random.choice(IMPATIENT_WAITS)]
    failure = [random.choice([Action.RAISE, Action.CANCEL])]
    first, second, others = random.choice(
        [
            ([], [], []),
            (failure, wait, [Action.SLEEP]),
            (failure, [], []),
            ([], wait, random.choice([[], wait, [Action.SLEEP]])),
            (impatient + wait, [Action.SLEEP], wait),
            (impatient * 3, impatient * 3, wait * 3),  # the limits race with the last arrival
        ]
    )
    endings = [first, second, *[others] * (count - 2)]
    random.shuffle(endings)
    steps = wait * random.randrange(3)
    return [steps + ending for ending in endings]


async def _lose_replies(network: ClientNetwork) -> None:
    for _ in range(network.random.choice([0, 10, 30])):
        await trio.sleep(network.random.uniform(0, 1))
        network.after_transaction[network.random.choice(network.names)] = Connection.break_off
        network.faults["lost reply of a transaction"] += 1


async def _lose_sessions(network: ClientNetwork) -> None:
    """For the other members, a client that is cut off until its session has expired is a dead process."""
    for _ in range(network.random.randrange(3)):
        await trio.sleep(network.random.uniform(0, 8))
        name = network.random.choice(network.names)
        network.note(f"{name} is stopped")
        network.faults["stopped client"] += 1
        network.stopped.add(name)
        await trio.sleep(2 * SESSION_SECONDS)
        network.stopped.remove(name)
