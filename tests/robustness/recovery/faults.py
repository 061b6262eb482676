"""The history of an ensemble that grew from one member to three, and the faults that can then strike it."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import trio

import coord
from coord.operating.commands import init
from coord.storage import metadata_files
from tests.robustness.recovery.cluster import Cluster, Machine, Write, copy_directory, on_each

LATEST = 4
"""The stage at which the fault strikes. Stages 1 to 3 are earlier, and have that many members."""


@dataclass
class History:
    """Copies of each machine's directory at each stage, and the writes that were acknowledged."""

    directory: Path
    writes: list[Write]

    def copy_of(self, machine: Machine, stage: int) -> Path:
        return self.directory / f"{machine.name}-stage-{stage}"

    def restore(self, cluster: Cluster, machine: Machine, stage: int) -> None:
        """Restore the whole machine: dataDir, zoo.cfg and the saved members file."""
        copy_directory(self.copy_of(machine, stage), machine.directory)
        machine.configure(cluster.machines[:stage])


async def grow(cluster: Cluster, *, stop_for_copies: bool) -> History:
    """Grow the ensemble as the manual says, with writes at each stage.

    Other members remember a restart, so they can recognize a copy of a stopped server more easily."""
    history = History(cluster.directory, cluster.writes)
    cluster.write_prefix = "before"
    for stage in range(1, LATEST + 1):
        members = cluster.machines[:stage]
        for machine in members:
            machine.configure(members)
        if not members[-1].is_running:
            await _add(cluster, members[-1])
        await cluster.write_until(cluster.is_healthy, f"the ensemble has {len(members)} voters")
        await cluster.write_for(2)
        if stop_for_copies or stage == LATEST:
            for machine in members:
                await machine.kill()
        for machine in members:
            copy_directory(machine.directory, history.copy_of(machine, stage))
        if stop_for_copies and stage != LATEST:
            for machine in members:
                machine.start()
    return history


async def _add(cluster: Cluster, machine: Machine) -> None:
    machine.start()
    is_first = machine is cluster.machines[0]
    if cluster.joined and is_first:
        await trio.sleep(1)
        status, output = await machine.command(init.main)
        assert status == 0, output
    elif not cluster.joined and not is_first:
        await cluster.write_until(cluster.all_serve, f"{machine.name} follows")
        await reconfig(machine, machine.server_line)


async def reconfig(machine: Machine, server_line: str) -> None:
    """Do what `coord reconfig --add` does."""

    async def add(_: Machine, zk: coord.Client) -> None:
        await zk.reconfig(server_line)

    await on_each([machine], add)


@dataclass
class Damage:
    """What a fault did to the stopped cluster."""

    affected: list[Machine]
    repair: Callable[[], None] | None = None
    """Ends a DNS fault. It is called some time after all servers have started."""


@dataclass(frozen=True)
class Fault:
    name: str
    strike: Callable[[Cluster, History], Damage]
    stop_for_copies: bool = False
    static_only: bool = False
    hits_majority: bool = False
    """If not, the recovered ensemble must serve every write from before the fault, without salvage."""
    needs_operator: bool = False
    """If not, the ensemble must recover by itself."""
    idle: bool = False
    """No client writes until all servers have started."""


def stale_disks(
    cluster: Cluster, history: History, *, stage: int, disks: int = 1, whole_machine: bool = False
) -> Damage:
    affected = cluster.machines[:disks]
    for machine in affected:
        if whole_machine:
            history.restore(cluster, machine, stage)
        else:
            copy_directory(history.copy_of(machine, stage) / "data", machine.data_dir)
    return Damage(affected)


def stale_after_many_restarts(cluster: Cluster, history: History) -> Damage:
    """The stale machine has been in a restart loop, so its tokens are higher than those of the others."""
    damage = _single_voter_again(cluster, history)
    coord_dir = cluster.machines[0].data_dir / "coord"
    epochs = metadata_files.load_epochs(coord_dir)
    metadata_files.save_epochs(coord_dir, epochs._replace(accepted=epochs.accepted + 1000))
    return damage


def blank_disk(cluster: Cluster, _: History) -> Damage:
    shutil.rmtree(cluster.machines[0].data_dir / "coord")
    return Damage(cluster.machines[:1])


def blank_machines(cluster: Cluster, _: History, *, machines: int) -> Damage:
    """New machines replace the first ones, under the same names but with new addresses."""
    for machine in cluster.machines[:machines]:
        shutil.rmtree(machine.directory)
        machine.configure(cluster.machines)
        machine.host.addresses = [cluster.network.new_address()]
    cluster.network.update_dns()
    return Damage(cluster.machines[:machines])


def blank_majority(cluster: Cluster, _: History) -> Damage:
    for machine in cluster.machines[:2]:
        shutil.rmtree(machine.data_dir / "coord")
    return Damage(cluster.machines[:2])


def clone_replaces_disk(cluster: Cluster, _: History) -> Damage:
    """The first machine gets a copy of the second one's disk."""
    clone, original, _ = cluster.machines
    copy_directory(original.data_dir / "coord", clone.data_dir / "coord")
    return Damage([clone])


def clone_is_added(cluster: Cluster, _: History) -> Damage:
    """A fourth machine is a copy of the first, with its own name in its server line."""
    original, *others = cluster.machines
    clone = Machine(cluster, 4)
    clone.member_id = original.member_id
    copy_directory(original.directory, clone.directory)
    clone.configure([clone, *others])
    cluster.machines.append(clone)
    return Damage([clone])


def new_addresses(cluster: Cluster, _: History, *, dns_is_late: bool = False) -> Damage:
    for machine in cluster.machines:
        machine.host.addresses = [cluster.network.new_address()]
    if dns_is_late:
        return Damage(cluster.machines[:1], repair=cluster.network.update_dns)
    cluster.network.update_dns()
    return Damage(cluster.machines[:1])


def rotated_addresses(cluster: Cluster, _: History) -> Damage:
    """Each machine gets the address that another one had."""
    first, second, third = (machine.host for machine in cluster.machines)
    first.addresses, second.addresses, third.addresses = second.addresses, third.addresses, first.addresses
    cluster.network.update_dns()
    return Damage(cluster.machines[:1])


def new_names(cluster: Cluster, history: History) -> Damage:
    """The machines get new names and addresses, and the operator corrects each zoo.cfg."""
    for machine in cluster.machines:
        machine.host.name = f"new-{machine.host.name}"
    for machine in cluster.machines:
        machine.configure(cluster.machines)
    return new_addresses(cluster, history)


def dns_down(
    cluster: Cluster, history: History, *, besides: Callable[[Cluster, History], Damage] | None = None
) -> Damage:
    affected = besides(cluster, history).affected if besides else cluster.machines[:1]
    cluster.network.dns_is_up = False
    return Damage(affected, repair=partial(setattr, cluster.network, "dns_is_up", True))


def _stale_faults() -> list[Fault]:
    """Only a static member keeps a members file outside of dataDir, so only its machine is also restored."""
    return [
        Fault(
            f"stale_{what}_of_{stage}_copied_{state}",
            partial(stale_disks, stage=stage, disks=disks, whole_machine=what.startswith("machine")),
            stop_for_copies=state == "stopped",
            static_only=what.startswith("machine"),
            hits_majority=disks > 1,
            needs_operator=stage == disks or disks > 1,
        )
        for what, disks in (("disk", 1), ("machine", 1), ("disks", 2), ("machines", 2))
        for stage in range(disks, LATEST)
        for state in ("running", "stopped")
    ]


_single_voter_again = partial(stale_disks, stage=1, whole_machine=True)

FAULTS = [
    *_stale_faults(),
    Fault("stale_and_idle", _single_voter_again, idle=True, needs_operator=True),
    Fault("stale_with_higher_tokens", stale_after_many_restarts, needs_operator=True),
    Fault("blank_disk", blank_disk),
    Fault("blank_machine", partial(blank_machines, machines=1)),
    Fault("clone_replaces_disk", clone_replaces_disk, needs_operator=True),
    Fault("clone_is_added", clone_is_added, needs_operator=True),
    Fault("new_addresses", new_addresses),
    Fault("rotated_addresses", rotated_addresses),
    Fault("new_names", new_names, static_only=True, needs_operator=True),
    Fault("dns_late", partial(new_addresses, dns_is_late=True)),
    Fault("dns_down", dns_down),
    Fault("dns_down_and_blank_disk", partial(dns_down, besides=blank_disk)),
    Fault("dns_down_and_stale", partial(dns_down, besides=_single_voter_again), needs_operator=True),
    Fault("majority_of_disks_lost", blank_majority, hits_majority=True, needs_operator=True),
    Fault(
        "majority_of_machines_lost",
        partial(blank_machines, machines=2),
        hits_majority=True,
        needs_operator=True,
    ),
]
