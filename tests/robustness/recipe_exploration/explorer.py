"""Runs a recipe's contenders in virtual time: `run_schedule` under one schedule, and `explore` under many.

A step is the arrival of a request at the server, together with its reply. A contender's actions between two
requests are invisible to the others, so these steps cover all orders that matter.
"""

from __future__ import annotations

import time
from contextlib import AsyncExitStack
from math import inf
from typing import Final, NamedTuple

import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from coord import Client, SessionExpired
from coord.internal.tasks import leaf_exceptions
from coord.recipes.errors import GrantLost
from coord.wire.records import WRITES, Op
from tests.robustness.recipe_exploration.contenders import (
    CONTENDERS,
    BarrierScenario,
    Contend,
    CriticalSection,
    Scenario,
)
from tests.robustness.recipe_exploration.cyclic_barrier import BarrierChecker
from tests.robustness.recipe_exploration.schedules import Schedule, all_schedules
from tests.robustness.recipe_exploration.server import (
    EXPIRY_TICK_SECONDS,
    FIRST_CLIENT,
    HANDSHAKE,
    NO_REPLY,
    NO_REQUEST,
    NO_SESSION,
    MemoryServer,
    ScheduledNetwork,
)
from tests.support.seeds import seeded_choices

TIMEOUT_SECONDS: Final = 600.0
"""Long enough for several consecutive session expiries."""
EXPIRED_SECONDS: Final = 30.0
"""The time after which a lost session must have expired."""


def run_schedule(recipe: str, contenders: int, schedule: Schedule) -> CriticalSection:
    """Raise an error, usually an AssertionError in a group, if the recipe violates its guarantee."""
    trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING = True
    trio._core._run._r.seed(0)
    section = CriticalSection()
    clock = MockClock(autojump_threshold=0)
    with seeded_choices(0):
        trio.run(_run_contenders, recipe, contenders, schedule, section, clock=clock)
    return section


async def _run_contenders(recipe: str, contenders: int, schedule: Schedule, section: CriticalSection) -> None:
    scenario = CONTENDERS[recipe]
    network = ScheduledNetwork(contenders, MemoryServer())
    async with trio.open_nursery() as serving, AsyncExitStack() as stack:
        serving.start_soon(_run_expiry_ticks, network)
        serving.start_soon(_deliver_requests, network)
        clients = [
            await stack.enter_async_context(network.client(client_id)) for client_id in network.numbers
        ]
        if isinstance(scenario, Scenario):
            await scenario.prepare(clients[0])
        network.schedule = schedule
        with trio.fail_after(TIMEOUT_SECONDS):
            if isinstance(scenario, Scenario):
                async with trio.open_nursery() as nursery:
                    for number, client in enumerate(clients):
                        nursery.start_soon(_contend, scenario.contend, client, number, section)
            else:
                await _run_barrier(scenario, clients, network)
        network.schedule = None
        for client in clients:
            await client.janitor.idle()
        with trio.move_on_after(EXPIRED_SECONDS):
            while network.ephemerals:
                await trio.sleep(EXPIRY_TICK_SECONDS)
        assert not network.ephemerals, f"all contenders have finished, but {network.ephemerals} still exist"
        await stack.aclose()
        serving.cancel_scope.cancel()


async def _contend(contend: Contend, client: Client, number: int, section: CriticalSection) -> None:
    """Run a contender, and retry until it finishes without losing its grant or session."""
    while True:
        try:
            await contend(client, number, section)
            return
        except (GrantLost, SessionExpired):
            pass


async def _run_barrier(scenario: BarrierScenario, clients: list[Client], network: ScheduledNetwork) -> None:
    checker = BarrierChecker(scenario.plans, lambda: [network.server.replica.machine])
    schedule = network.schedule
    network.schedule = schedule if scenario.explores_entry else None
    async with trio.open_nursery() as nursery:
        for client in clients:
            nursery.start_soon(checker.take_part, client)
        await checker.first_entry.wait()
        network.schedule = schedule
    checker.check_results()


async def _run_expiry_ticks(network: ScheduledNetwork) -> None:
    while True:
        await trio.sleep(EXPIRY_TICK_SECONDS)
        network.expiry_tick()


async def _deliver_requests(network: ScheduledNetwork) -> None:
    """Deliver one request whenever all tasks are blocked."""
    last = FIRST_CLIENT
    while True:
        await wait_all_tasks_blocked()
        waiting = network.waiting
        if not waiting:
            network.pending = trio.Event()
            await network.pending.wait()
            continue
        unscheduled = [
            client_id
            for client_id in waiting
            if network.schedule is None or network.op(client_id) in (HANDSHAKE, Op.PING)
        ]
        if unscheduled:
            network.deliver(unscheduled[0])
            continue
        waiting.sort(key=lambda client_id: (client_id - last) % len(network.numbers))
        faults = [
            (NO_REPLY, NO_SESSION, *[NO_REQUEST] * (network.op(client_id) in WRITES)) for client_id in waiting
        ]
        chosen, fault = network.schedule.choose(
            [f"{client_id} {Op(network.op(client_id)).name}" for client_id in waiting], faults
        )
        last = waiting[chosen]
        network.deliver(last, fault)


class Outcome(NamedTuple):
    schedules: int
    seconds: float
    ended: bool = True
    """Whether all schedules were explored."""
    failure: str = ""


def explore(recipe: str, *, changes: int, faults: int, contenders: int = 0, seconds: float = inf) -> Outcome:
    contenders = contenders or CONTENDERS[recipe].contenders
    began, schedules = time.monotonic(), 0
    for schedule in all_schedules(changes, faults):
        if time.monotonic() - began > seconds:
            return Outcome(schedules, seconds, ended=False)
        schedules += 1
        try:
            run_schedule(recipe, contenders, schedule)
        except Exception as error:
            deviations = [*schedule.deviations, *map(repr, leaf_exceptions(BaseExceptionGroup("", [error])))]
            return Outcome(schedules, time.monotonic() - began, failure="\n".join(deviations))
    return Outcome(schedules, time.monotonic() - began)
