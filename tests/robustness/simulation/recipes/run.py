"""Runs the real recipes and clients against a real ensemble of three, in virtual time.

A seed chooses one of the `scenarios`, its `faults`, and everything else that is random, including trio's
scheduling. The scenario asserts its recipe's guarantee. It must also finish, and leave no ephemeral znode,
empty container or watch on any member.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import Final
from unittest.mock import patch

import trio
from trio.testing import MockClock

from coord.client.connection import mover
from coord.internal.tasks import leaf_exceptions
from coord.testing import EmbeddedEnsemble, embedded_ensemble
from tests.robustness.simulation.recipes.faults import FAULTY_SECONDS, Faults
from tests.robustness.simulation.recipes.network import HOSTS, SESSION_SECONDS, ClientNetwork
from tests.robustness.simulation.recipes.scenarios import SCENARIOS
from tests.robustness.simulation.recipes.workload import CLIENTS, Workload
from tests.support.leftovers import leftovers
from tests.support.repeatable import repeatable

TICK_SECONDS: Final = 2.0
SCAN_MS: Final = 2000
"""The scans for empty containers are frequent, so that their deletions race with the clients."""
FINISH_SECONDS: Final = FAULTY_SECONDS + 120
SECONDS_PER_TICK: Final = 0.05
"""The unit of `now`, as in the other parts of the simulator."""
PREFERENCES: Final = [*HOSTS, None, None, None, None]
"""Each client gets one of these as its preferred server."""
QUICK_MOVES: Final = {"STABLE_SECONDS": 0.1, "PROBE_SECONDS": 0.2, "PAUSE_SECONDS_MAX": 1.0}
"""With the real periods, few connections would last until their client returns to its preferred server."""


class RecipeRun:
    """One seed. `trace` gets a line for everything that happens."""

    def __init__(self, seed: int, trace: Callable[[str], None] | None = None) -> None:
        self.scenario = list(SCENARIOS)[seed % len(SCENARIOS)]
        self.injected: Counter[str] = Counter()
        self.messages: Counter[str] = Counter()
        self._done: Counter[str] = Counter()
        self._seed = seed
        self._trace = trace
        self._clock = MockClock(autojump_threshold=0)

    @property
    def now(self) -> float:
        return self._clock.current_time() / SECONDS_PER_TICK

    def totals(self) -> Counter[str]:
        return self._done

    def run(self) -> None:
        """Raise an error, usually an AssertionError, if the recipe violates its guarantee."""
        try:
            with repeatable(self._seed, self._clock), patch.multiple(mover, **QUICK_MOVES):
                trio.run(self._main, clock=self._clock)
        except Exception as error:
            first, *_ = leaf_exceptions(ExceptionGroup("", [error]))
            first.args = (f"{self.scenario}: {first}",)
            raise first from None

    def _note(self, text: str) -> None:
        if self._trace is not None:
            self._trace(f"{self._clock.current_time():8.3f} {text}")

    async def _run_scenario(self, work: Workload) -> None:
        await SCENARIOS[self.scenario](work)

    async def _main(self) -> None:
        self._note(f"the scenario is {self.scenario}")
        async with (
            embedded_ensemble(tick_time=TICK_SECONDS, container_check_interval_ms=SCAN_MS) as ensemble,
            AsyncExitStack() as stack,
        ):
            network = ClientNetwork(ensemble, random.Random(self._seed), self._note, self.injected)
            self.messages = network.messages
            clients = []
            for number in range(CLIENTS):
                client = network.client(f"client {number}", prefer=network.random.choice(PREFERENCES))
                clients.append(await stack.enter_async_context(client))
            workload = Workload(network, clients, self._done)
            await workload.prepare()
            async with trio.open_nursery() as nursery:
                faults = await nursery.start(Faults(network).run)
                with trio.move_on_after(FINISH_SECONDS) as limit:
                    await self._run_scenario(workload)
                assert not limit.cancelled_caught, f"it is stuck, with the znodes {_ephemerals(ensemble)}"
                faults.cancel()
            self._done["voluntary moves"] = network.voluntary_moves
            await _check_nothing_is_left(ensemble)
            assert not network.abandoned_writes, f"voluntary moves have abandoned {network.abandoned_writes}"


async def _check_nothing_is_left(ensemble: EmbeddedEnsemble) -> None:
    """The clients are still open, so whatever they have leaked stays. Expired sessions go in time."""
    with trio.move_on_after(4 * SESSION_SECONDS):
        while True:
            await ensemble.wait_leader()
            if not _leftovers(ensemble):
                return
            await trio.sleep(0.5)
    raise AssertionError(f"all clients have finished, but these remain: {_leftovers(ensemble)}")


def _leftovers(ensemble: EmbeddedEnsemble) -> list[str]:
    return sorted({left for member in ensemble.members for left in leftovers(member.server.replica)})


def _ephemerals(ensemble: EmbeddedEnsemble) -> list[str]:
    assert ensemble.leader is not None, "there is no leader, although the faults have ended"
    machine = ensemble.leader.server.replica.machine
    return [path for path, node in machine.tree.nodes.items() if node.owner in machine.sessions.timeouts]
