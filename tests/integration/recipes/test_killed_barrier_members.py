"""Members of a cyclic barrier are killed and restarted, and none of them ever begins a step too early.

The processes append to one file, whose order is therefore the order of the events. One more process runs than
a group needs, so that the kills also hit candidates.
"""

from __future__ import annotations

import random
import subprocess
import sys
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import pytest
import trio

from tests.support.ensemble.processes import EnsembleProcesses
from tests.support.extent import nightly_only
from tests.support.waiting import until

COUNT = 3
STEPS = 20
SESSION_TIMEOUT = 2

PROGRAM = f"""
import os, random, sys, time
from contextlib import suppress
from coord.blocking import BarrierLost, ConnectionLost, CyclicBarrier, SessionExpired, connect

hosts, file, seed = sys.argv[1:]
log = os.open(file, os.O_WRONLY | os.O_APPEND)
random.seed(seed)

def record(kind, step):
    os.write(log, f"{{kind}} {{group}} {{step}} {{member.index}} {{os.getpid()}}\\n".encode())

with connect(hosts, timeout={SESSION_TIMEOUT}) as zk:
    while True:
        with suppress(BarrierLost, ConnectionLost, SessionExpired):
            with CyclicBarrier(zk, "/steps", {COUNT}) as member:
                group = zk.exists("/steps/cyclic-barrier/state").czxid
                member.ensure()  # otherwise, that znode may belong to a later group
                for step in range({STEPS}):
                    if step > 0:
                        member.wait()
                    record("begin", step)
                    time.sleep(random.uniform(0, 0.02))
                    record("finish", step)
            record("begin", {STEPS})
"""


class Event(NamedTuple):
    """A member begins or finishes a step. What follows the end of its block counts as the step `STEPS`."""

    kind: str
    group: int
    step: int
    seat: int
    pid: int


def read_events(file: Path) -> list[Event]:
    *lines, _ = file.read_text().split("\n")  # the last line may be incomplete
    return [Event(kind, *map(int, numbers)) for kind, *numbers in map(str.split, lines)]


def check_order(events: list[Event]) -> None:
    owners = {}
    finished = defaultdict(set)
    for event in events:
        assert owners.setdefault((event.group, event.seat), event.pid) == event.pid, f"same index: {event}"
        if event.kind == "finish":
            finished[event.group, event.step].add(event.seat)
        elif event.step > 0:
            assert finished[event.group, event.step - 1] == set(range(COUNT)), f"too early: {event}"


async def until_new_group_begins(step: int, file: Path) -> None:
    latest = max((event.group for event in read_events(file)), default=0)
    await until(
        lambda: any(event.group > latest and event.step == step for event in read_events(file)),
        f"a new group begins step {step}",
        interval=0.05,
    )


def test_the_check_finds_an_early_step_and_a_shared_index():
    finishes = [Event("finish", 1, 0, seat, pid=seat) for seat in range(COUNT)]
    check_order([*finishes, Event("begin", 1, 1, 0, pid=0)])
    with pytest.raises(AssertionError, match="too early"):
        check_order([*finishes[:-1], Event("begin", 1, 1, 0, pid=0), finishes[-1]])
    with pytest.raises(AssertionError, match="same index"):
        check_order([*finishes, Event("begin", 1, 1, 0, pid=9)])


@pytest.mark.slow
@pytest.mark.parametrize("kills", [3, nightly_only(30)])
async def test_no_member_begins_a_step_before_all_have_finished_the_previous_one(tmp_path, kills):
    file = tmp_path / "events"
    file.touch()
    rng = random.Random(kills)

    def start() -> subprocess.Popen[bytes]:
        command = [sys.executable, "-c", PROGRAM, ensemble.hosts(), str(file), str(rng.random())]
        process = stack.enter_context(subprocess.Popen(command))
        stack.callback(process.kill)
        return process

    config = {"minSessionTimeout": str(1000 * SESSION_TIMEOUT)}
    async with EnsembleProcesses(tmp_path / "ensemble", config=config) as ensemble:
        with ExitStack() as stack:
            processes = [start() for _ in range(COUNT + 1)]
            for number in range(kills):
                if number % 3 < 2:  # every third kill does not wait for the recovery from the previous one
                    await until_new_group_begins(1, file)
                await trio.sleep(rng.uniform(0, 1))
                victim = processes.pop(rng.randrange(len(processes)))
                assert victim.poll() is None
                victim.kill()
                await trio.sleep(rng.uniform(0, 0.3))
                processes.append(start())
            await until_new_group_begins(STEPS, file)
            assert all(process.poll() is None for process in processes)

    events = read_events(file)
    check_order(events)
    groups = {event.group for event in events}
    finished = {event.group for event in events if event.step == STEPS}
    steps = {(event.group, event.step) for event in events if event.step > 0}
    print(f"{kills} kills, {len(groups)} groups, {len(finished)} of them finished, {len(steps)} steps passed")
