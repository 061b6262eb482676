"""Crosses both kinds of ensemble with each fault of disks, addresses and DNS, and with each start order.

All servers are down when the fault strikes. Clients then write through every server that runs. In each cell:

- the ensemble recovers, by itself or by the commands that its logs name;
- once the members can reach each other, at most one ensemble accepts writes;
- no acknowledged write is discarded silently;
- afterwards, fencing tokens exceed all that any server has granted.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial
from pathlib import Path

import pytest
import trio

from tests.robustness.recovery.cluster import Cluster, run_cluster
from tests.robustness.recovery.faults import FAULTS, LATEST, Fault, History, grow
from tests.robustness.recovery.runbook import Operator

HEAD_START_SECONDS = 8.0
"""Long enough for a server to stop listening for others, and to lead alone if it can."""
DNS_FAULT_SECONDS = 8.0
CONTACT_SECONDS = 15.0
"""The time that members get to notice each other. The operator also waits this long before each step."""
OPERATOR_STEPS_MAX = 5

QUICK_CELLS = {
    "joined-stale_disk_of_1_copied_running-first",
    "static-stale_machine_of_1_copied_running-first",
    "joined-new_addresses-simultaneously",
    "static-blank_disk-last",
    "static-clone_is_added-last",
    "static-dns_late-simultaneously",
}


def cells() -> list:
    found = {
        f"{kind}-{fault.name}-{order}": (kind == "joined", fault, order)
        for kind in ("static", "joined")
        for fault in FAULTS
        for order in ("first", "last", "simultaneously")
        if kind == "static" or not fault.static_only
    }
    assert found.keys() >= QUICK_CELLS
    return [
        pytest.param(*values, id=name, marks=() if name in QUICK_CELLS else pytest.mark.nightly)
        for name, values in found.items()
    ]


@pytest.fixture(scope="module")
def history_of(tmp_path_factory: pytest.TempPathFactory) -> Callable[[bool, bool], History]:
    @cache
    def history(joined: bool, stop_for_copies: bool) -> History:
        directory = tmp_path_factory.mktemp("history")
        return run_cluster(partial(grow, stop_for_copies=stop_for_copies), directory, joined=joined)

    return history


@pytest.mark.slow
@pytest.mark.parametrize(("joined", "fault", "order"), cells())
def test_the_ensemble_recovers_from_the_fault(
    history_of, tmp_path: Path, joined: bool, fault: Fault, order: str
) -> None:
    history = history_of(joined, fault.stop_for_copies)
    run_cluster(partial(check_cell, history, fault, order), tmp_path, joined=joined)


async def check_cell(history: History, fault: Fault, order: str, cluster: Cluster) -> None:
    for machine in cluster.machines:
        history.restore(cluster, machine, LATEST)
    await start_after_fault(cluster, history, fault, order)
    contact_deadline = trio.current_time() + CONTACT_SECONDS
    operator = await recover(cluster)

    served = next(iter(cluster.views.values())).paths
    missing = [write for write in (*history.writes, *cluster.writes) if write.path not in served]
    old = [write for write in missing if write in history.writes]
    late = [write for write in missing if write not in old and write.sent_at > contact_deadline]
    silent = [write for write in missing if write.path not in operator.set_aside]
    assert not silent, f"discarded silently: {silent}"
    assert not late, f"a second ensemble accepted writes after the members had met: {late}"
    assert not old or fault.hits_majority, f"an intact majority has lost writes: {old}"
    assert fault.hits_majority or not operator.has_salvaged, "an intact majority needed salvage"
    assert fault.needs_operator or not operator.steps_taken, f"needed an operator: {operator.steps_taken}"
    assert len(cluster.running) >= 3
    await check_tokens(cluster, history)
    await cluster.running[0].kill()
    await check_tokens(cluster, history)  # The remaining members still accept writes.


async def check_tokens(cluster: Cluster, history: History) -> None:
    highest = max(write.token for write in (*history.writes, *cluster.writes))
    earlier = len(cluster.writes)
    await cluster.write_until(cluster.all_serve, "all servers acknowledge another write")
    lower = [write for write in cluster.writes[earlier:] if write.token <= highest]
    assert not lower, f"the token {highest:#x} was granted before {lower}"


async def start_after_fault(cluster: Cluster, history: History, fault: Fault, order: str) -> None:
    """Return as soon as all servers run and can reach each other."""
    damage = fault.strike(cluster, history)
    others = [machine for machine in cluster.machines if machine not in damage.affected]
    early = {"first": damage.affected, "last": others, "simultaneously": []}[order]
    for machine in early:
        machine.start()
    if early:
        await (trio.sleep if fault.idle else cluster.write_for)(HEAD_START_SECONDS)
    for machine in cluster.machines:
        if machine not in early:
            machine.start()
    if damage.repair is not None:
        await cluster.write_for(DNS_FAULT_SECONDS)
        damage.repair()


async def recover(cluster: Cluster) -> Operator:
    """Return when the ensemble is healthy. While it is not, do what the logs say."""
    operator = Operator(cluster)
    for _ in range(OPERATOR_STEPS_MAX):
        not_before = trio.current_time() + CONTACT_SECONDS

        def is_settled(not_before: float = not_before) -> object:
            return cluster.is_healthy() or (trio.current_time() > not_before and operator.next_step())

        await cluster.write_until(is_settled, "the ensemble recovers, or logs the command that recovers it")
        if cluster.is_healthy():
            return operator
        await operator.next_step()()
    raise AssertionError(f"the ensemble has not recovered after these steps: {operator.steps_taken}")
