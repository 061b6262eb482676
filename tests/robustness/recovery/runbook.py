"""An operator who knows nothing about the fault, and does only what the servers' logs say."""

from __future__ import annotations

import re
import shutil
from collections.abc import Awaitable, Callable
from functools import partial

from coord.config.loading import load_config
from coord.operating.commands import salvage
from tests.robustness.recovery.cluster import Cluster, Machine
from tests.robustness.recovery.faults import reconfig

Step = Callable[[], Awaitable[None]]

MOVE_DATA_AWAY = r"ERROR .*(has diverged|has stopped serving|start with an empty directory)"
STOP_DUPLICATE = r"two servers claim to be member \d+: stop one of them"
DIVERGED = r"ERROR .*(has diverged|has stopped serving)"
RAISE_TOKENS = r"coord raise-tokens --above"
SALVAGE = r"(WARNING|ERROR) .*coord salvage"
RECONFIG = r"coord reconfig --add '?([^' ]+)"


class Operator:
    def __init__(self, cluster: Cluster) -> None:
        self.steps_taken: list[str] = []
        self.set_aside: set[str] = set()
        """The znodes on the disks that the operator has moved away."""
        self.has_salvaged = False
        self._cluster = cluster
        self._lines_handled: dict[Machine, int] = {}

    def next_step(self) -> Step | None:
        """Return what the logs ask for, if anything. Both sides of a conflict log it, so the operator changes
        only the disks of servers that do not serve."""
        cluster = self._cluster
        serving = [machine for machine in cluster.running if machine in cluster.views]
        failing = [machine for machine in cluster.running if machine not in cluster.views]
        if not serving:
            return self._salvage if any(self._logged(machine, SALVAGE) for machine in failing) else None
        for machine in failing:
            if self._logged(machine, STOP_DUPLICATE):
                return partial(self._stop, machine)
            if self._logged(machine, MOVE_DATA_AWAY):
                return partial(self._discard, machine, serving[0])
        for machine in serving:
            if advice := self._logged(machine, RECONFIG):
                return partial(self._reconfig, machine, advice[1])
        return None

    def _logged(self, machine: Machine, pattern: str) -> re.Match[str] | None:
        return re.search(pattern, "\n".join(machine.host.log[self._lines_handled.get(machine, 0) :]))

    def _note(self, machine: Machine, step: str) -> None:
        self.steps_taken.append(f"{machine.name}: {step}")
        machine.host.log.append(f"        (the operator: {step})")
        self._lines_handled[machine] = len(machine.host.log)

    async def _stop(self, machine: Machine) -> None:
        await machine.kill()
        self._note(machine, "stop")

    async def _discard(self, machine: Machine, kept: Machine) -> None:
        await machine.kill()
        if self._logged(machine, DIVERGED):
            assert self._logged(machine, RAISE_TOKENS), "the log discards a history without raising tokens"
            await kept.raise_tokens(await machine.highest_token())
        await self._move_data_away(machine)

    async def _move_data_away(self, machine: Machine) -> None:
        await machine.kill()
        found = salvage.read_disk(load_config(machine.zoo_cfg, log_notes=lambda note: None))
        self.set_aside |= set(found.machine.tree.nodes)
        shutil.rmtree(machine.data_dir / "coord")
        self._note(machine, "move dataDir/coord away")
        machine.start()

    async def _reconfig(self, machine: Machine, server_line: str) -> None:
        self._note(machine, f"coord reconfig --add {server_line}")
        await reconfig(machine, server_line)

    async def _salvage(self) -> None:
        """Follow the steps in `coord salvage --help`."""
        machines = self._cluster.running
        for machine in machines:
            await machine.kill()
        zxids = {}
        for machine in machines:
            _, report = await machine.command(salvage.main)
            kept = re.search(r"^kept: .* zxid 0x(\w+)", report, re.MULTILINE)
            zxids[machine] = int(kept[1], 16) if kept else -1
        survivor = max(machines, key=zxids.__getitem__)
        highest = max([await machine.highest_token() for machine in machines])
        status, report = await survivor.command(salvage.main, "--write", f"--raise-tokens-above={highest}")
        assert status == 0, report
        assert "lost: any acknowledged writes that had not reached" in report
        self.has_salvaged = True
        self._note(survivor, "coord salvage --write")
        survivor.start()
        for machine in machines:
            if machine is not survivor:
                machine.directory.joinpath("zoo.cfg.members").unlink(missing_ok=True)
                machine.configure(machines)
                await self._move_data_away(machine)
