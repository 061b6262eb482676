"""Crosses both kinds of ensemble with each outsider that has its secret, and with restarts of its members.

This is the other direction of `test_recovery.py`: the ensemble is healthy, and must stay so. In each cell:

- no member loses its vote or stops serving, and no operator acts;
- once the outsider is gone, the ensemble has all of its own writes and none of the outsider's;
- a copy whose configuration points only to other machines runs, and never connects to its original.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import cache, partial
from itertools import product
from pathlib import Path

import pytest
import trio

from coord.config.loading import load_config
from coord.operating.commands import init, restore, salvage
from coord.storage import snapshots
from coord.storage.files import SNAPSHOT_DIR
from tests.robustness.recovery.cluster import Cluster, Machine, copy_directory, on_each, run_cluster
from tests.robustness.recovery.faults import LATEST, History, grow, reconfig

CONTACT_SECONDS = 8.0
"""Long enough for several probes and attempts to connect."""
LOST_VOTE = re.compile("restored from a backup|is stale|has stopped serving|has lost acknowledged writes")
QUICK_CELLS = {
    "static-clone-one_restarts",
    "static-wrong_dns_record-all_restart",
    "joined-partial_clone-one_restarts",
    "joined-restored_test_server-none_restarts",
}


class Site:
    """The original ensemble, and three more machines with a DNS name of their own."""

    def __init__(self, original: Cluster) -> None:
        self.original = original
        self.network = original.network
        self.other = Cluster(
            original.directory, original.nursery, self.network, joined=original.joined, name="staging"
        )
        self.other.write_prefix = "outsider"
        self.repair_dns()

    def repair_dns(self) -> None:
        self.network.update_dns()
        for cluster in (self.original, self.other):
            self.network.records[cluster.join_name] = [machine.host.address for machine in cluster.machines]

    def misdirect_dns(self) -> None:
        """Let one of the original's names also resolve to an outsider, which connections try first."""
        for machine, outsider in zip(self.original.machines, self.other.running, strict=False):
            name = self.original.join_name if self.original.joined else machine.host.name
            self.network.records[name].append(outsider.host.address)
            if not self.original.joined and machine is self.original.machines[0]:
                self.network.records[name].reverse()

    def copy_disks(self, count: int) -> None:
        for machine, copy in zip(self.original.machines[:count], self.other.machines, strict=False):
            copy_directory(machine.directory, copy.directory)
        for copy in self.other.machines:
            copy.configure(self.other.machines)

    def contacts_with_original(self) -> list[tuple[str, str]]:
        pairs = product(self.other.machines, self.original.machines)
        contacts = self.network.contacts
        return [(one.name, other.name) for one, other in pairs if (one.host, other.host) in contacts]

    async def write_for(self, seconds: float) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.original.write_for, seconds)
            nursery.start_soon(self.other.write_for, seconds)

    async def start_copies(self, count: int) -> None:
        """Start them one at a time, so that the first ones have time to change the configuration."""
        for copy in self.other.machines[:count]:
            copy.start()
            await self.write_for(3)
        await self.other.write_until(self.other.all_serve, "the copy serves")


async def clone(site: Site) -> None:
    site.copy_disks(3)
    await site.start_copies(3)


async def clone_with_wildcards(site: Site) -> None:
    """Each own line has a wildcard, and each copy inherits an /etc/hosts that maps the old name to itself."""
    for machine, copy in zip(site.original.machines, site.other.machines, strict=True):
        copy.own_host = "0.0.0.0"
        copy.host.hosts_file[machine.host.name] = ["127.0.1.1"]
    await clone(site)


async def partial_clone(site: Site) -> None:
    """The copy's log gets the addresses of two copies, but still lists the third original. An empty server
    then joins the copy."""
    site.copy_disks(2)
    await site.start_copies(2)
    first, second, empty = site.other.machines
    if not site.other.joined:
        await reconfig(first, f"{first.server_line},{second.server_line}")
    await restart(site.other.running)
    await site.other.write_until(site.other.all_serve, "the copy serves again")
    empty.start()
    await site.other.write_until(site.other.all_serve, "the new member serves")


async def partial_clone_loses_a_disk(site: Site) -> None:
    """The saved member list, which outlives the disk, still has the third original."""
    await partial_clone(site)
    first = site.other.machines[0]
    await first.kill()
    shutil.rmtree(first.data_dir / "coord")
    first.start()


async def clone_that_joins(site: Site) -> None:
    """The copies of static members are started with --join."""
    site.other.joined = True
    await clone(site)


async def clone_with_wrong_dns(site: Site) -> None:
    """The copy has no quorum, and its own DNS name leads to the original."""
    site.copy_disks(1)
    site.other.machines[0].start()
    self_and_original = (site.other.machines[0], site.original.machines[1])
    site.network.records[site.other.join_name] = [machine.host.address for machine in self_and_original]


async def clone_without_quorum(site: Site) -> None:
    """It has no history of its own, but has missed a start of its original."""
    site.copy_disks(1)
    site.other.machines[0].start()
    await restart(site.original.machines[:1])
    await site.original.write_until(site.original.is_healthy, "the original has restarted")
    site.misdirect_dns()


async def wrong_dns_record(site: Site) -> None:
    await clone(site)
    await restart(site.other.running)
    await site.other.write_until(site.other.all_serve, "the copy serves again")
    site.misdirect_dns()


async def restored_test_server(site: Site) -> None:
    server, *_ = site.other.machines
    server.configure([server])
    source = site.original.directory / "nightly"
    copy_directory(site.original.machines[0].data_dir, source)
    status, output = await server.command(lambda argv: restore.main([str(source), *argv]))
    assert status == 0, output
    server.start()
    if site.other.joined:
        await trio.sleep(1)
        status, output = await server.command(init.main)
        assert status == 0, output
    await site.other.write_until(site.other.all_serve, "the test server serves")
    site.misdirect_dns()


async def leftover_member(site: Site) -> None:
    """A fourth member is added, the other three are rolled back to a copy from before that, and it boots."""
    original = site.original
    source = original.directory / "before-the-change"
    copy_directory(original.machines[0].data_dir, source)
    written = len(original.writes)
    leftover = Machine(original, 4)
    original.machines.append(leftover)
    site.repair_dns()
    leftover.configure(original.machines)
    leftover.start()
    if not original.joined:
        await original.write_until(original.all_serve, "the fourth member follows")
        await reconfig(leftover, leftover.server_line)
    await original.write_until(original.is_healthy, "there are four voters")
    for machine in original.machines:
        await machine.kill()
    original.machines.remove(leftover)
    del original.writes[written:]
    await restore_all(original, source)
    site.other.machines = [leftover]
    leftover.start()


async def restore_all(cluster: Cluster, source: Path) -> None:
    options = []
    for machine in cluster.machines:
        shutil.rmtree(machine.directory)
        machine.configure(cluster.machines)
        if not cluster.joined or machine is cluster.machines[0]:
            status, output = await machine.command(lambda argv: restore.main([str(source), *argv]), *options)
            assert status == 0, output
            if token := re.search(r"--token \S+", output):
                options = token[0].split()
    for machine in cluster.machines:
        machine.start()
    if cluster.joined:
        await trio.sleep(1)
        status, output = await cluster.machines[0].command(init.main, "--expect", "3")
        assert status == 0, output
    await cluster.write_until(cluster.is_healthy, "the restored ensemble serves")


async def restart(machines: list[Machine]) -> None:
    for machine in machines:
        await machine.kill()
    for machine in machines:
        machine.start()


@dataclass(frozen=True)
class Outsider:
    appear: Callable[[Site], Awaitable[None]]
    is_isolated: bool = False
    """Whether nothing but the copied data points from the outsider to the original, or back."""
    kinds: tuple[str, ...] = ("static", "joined")


OUTSIDERS = [
    Outsider(clone, is_isolated=True),
    Outsider(clone_with_wildcards, is_isolated=True, kinds=("static",)),
    Outsider(partial_clone, is_isolated=True),
    Outsider(partial_clone_loses_a_disk, is_isolated=True, kinds=("static",)),
    Outsider(clone_that_joins, is_isolated=True, kinds=("static",)),
    Outsider(clone_with_wrong_dns, kinds=("joined",)),
    Outsider(clone_without_quorum),
    Outsider(wrong_dns_record),
    Outsider(restored_test_server),
    Outsider(leftover_member),
]
RESTARTS = {"none_restarts": 0, "one_restarts": 1, "all_restart": 3}


def cells() -> list:
    found = {
        f"{kind}-{outsider.appear.__name__}-{name}": (kind == "joined", outsider, restarts)
        for outsider in OUTSIDERS
        for kind in outsider.kinds
        for name, restarts in RESTARTS.items()
    }
    assert found.keys() >= QUICK_CELLS
    return [
        pytest.param(*values, id=name, marks=() if name in QUICK_CELLS else pytest.mark.nightly)
        for name, values in found.items()
    ]


@pytest.fixture(scope="module")
def history_of(tmp_path_factory: pytest.TempPathFactory) -> Callable[[bool], History]:
    @cache
    def history(joined: bool) -> History:
        directory = tmp_path_factory.mktemp("history")
        return run_cluster(partial(grow, stop_for_copies=False), directory, joined=joined)

    return history


@pytest.mark.slow
@pytest.mark.parametrize(("joined", "outsider", "restarts"), cells())
def test_the_ensemble_withstands_an_outsider(
    history_of, tmp_path: Path, joined: bool, outsider: Outsider, restarts: int
) -> None:
    run_cluster(partial(check_cell, history_of(joined), outsider, restarts), tmp_path, joined=joined)


async def start_from(history: History, cluster: Cluster) -> None:
    for machine in cluster.machines:
        history.restore(cluster, machine, LATEST)
        machine.start()
    await cluster.write_until(cluster.is_healthy, "the original serves")


async def check_cell(history: History, outsider: Outsider, restarts: int, original: Cluster) -> None:
    site = Site(original)
    await start_from(history, original)
    await outsider.appear(site)

    # The same members of both sides restart, and the outsiders are back first.
    down = original.machines[:restarts]
    for machine in down:
        await machine.kill()
    await restart(site.other.running[:restarts])
    await site.write_for(CONTACT_SECONDS)
    if down:
        for machine in down:
            machine.start()
        await site.write_for(CONTACT_SECONDS)

    if outsider.is_isolated:
        await site.other.write_until(site.other.all_serve, "the copy serves, too")
        assert not site.contacts_with_original()
    for machine in site.other.machines:
        await machine.kill()
    site.repair_dns()
    await original.write_until(original.is_healthy, "the original serves without an operator")
    served = original.views[original.machines[0]].paths
    assert {write.path for write in (*history.writes, *original.writes)} <= served
    assert not [path for path in served if path.startswith("/outsider")]
    assert not [line for machine in original.machines for line in machine.host.log if LOST_VOTE.search(line)]


async def grow_static(cluster: Cluster) -> None:
    for count, machine in enumerate(cluster.machines, 1):
        machine.configure(cluster.machines[:count])
        if not machine.is_running:
            machine.start()
        await cluster.write_until(cluster.all_serve, f"{machine.name} serves")
        if count > 1:
            await reconfig(machine, machine.server_line)
    await cluster.write_for(1)


@pytest.mark.slow
def test_a_recorded_wildcard_does_not_confirm_a_copy(tmp_path: Path) -> None:
    """The log keeps the wildcard of a member that once was the only voter."""

    async def scenario(original: Cluster) -> None:
        site = Site(original)
        first, copy = original.machines[0], site.other.machines[0]
        first.own_host = copy.own_host = "0.0.0.0"
        await grow_static(original)
        site.copy_disks(1)
        await first.kill()
        copy.start()
        await site.write_for(CONTACT_SECONDS)
        assert not site.contacts_with_original()

    run_cluster(scenario, tmp_path, joined=False)


# -- members that are no outsiders ---------------------------------------------------------------------


def take_snapshot(machine: Machine) -> None:
    """Without a snapshot, a member also asks the servers in its zoo.cfg, as its log's first configuration."""
    state = salvage.read_disk(load_config(machine.zoo_cfg, log_notes=lambda note: None)).machine
    snapshots.save(machine.data_dir / "coord" / SNAPSHOT_DIR, state.zxid, state.digest, state.snapshot())


async def replace_peers(cluster: Cluster, *, own_host: str) -> list[Machine]:
    """Replace members 2 and 3 by 4 and 5 while member 1 is down, and return the new members."""
    first, *old = cluster.machines
    first.own_host = own_host
    first.configure(cluster.machines)
    await trio.sleep(1)  # Its whole log is then committed, and may become a snapshot.
    await first.kill()
    take_snapshot(first)
    new = [Machine(cluster, 4), Machine(cluster, 5)]
    cluster.machines += new
    for machine in new:
        machine.configure(cluster.machines)
        machine.start()
    await cluster.write_until(cluster.all_serve, "the new members follow")

    async def change(_, zk) -> None:
        await zk.reconfig(",".join(machine.server_line for machine in new), "2,3")

    await on_each(new[:1], change)
    for machine in old:
        await machine.kill()
    await cluster.write_until(cluster.all_serve, "the new members serve alone")
    return new


@pytest.mark.slow
@pytest.mark.parametrize("own_host", ["", "0.0.0.0"], ids=["own_name", "wildcard"])
@pytest.mark.parametrize("is_updated", [True, False], ids=["current_zoo_cfg", "outdated_zoo_cfg"])
def test_a_member_finds_the_peers_that_replaced_its_own(history_of, tmp_path, own_host, is_updated) -> None:
    async def scenario(history: History, cluster: Cluster) -> None:
        await start_from(history, cluster)
        first = cluster.machines[0]
        new = await replace_peers(cluster, own_host=own_host)
        if is_updated:
            first.configure([first, *new])
        first.start()
        await cluster.write_until(cluster.is_healthy, "member 1 has rejoined")

        # Its log now lists the new members. They must accept it, and it must connect to them.
        await restart(cluster.running)
        await cluster.write_until(cluster.is_healthy, "the members find each other after a restart")
        assert not [line for line in first.host.log if "has moved" in line]

    run_cluster(partial(scenario, history_of(False)), tmp_path, joined=False)


@pytest.mark.slow
def test_a_removed_member_finds_the_new_members_in_its_zoo_cfg(history_of, tmp_path: Path) -> None:
    """No member connects to it, so its zoo.cfg is its only source."""

    async def scenario(history: History, cluster: Cluster) -> None:
        await start_from(history, cluster)
        first = cluster.machines[0]
        new = await replace_peers(cluster, own_host="")
        await on_each(new[:1], lambda _, zk: zk.reconfig(leaving="1"))
        for machine in new:
            machine.configure(new)
        await restart(new)
        await cluster.write_until(cluster.is_healthy, "the new members are the only voters")
        first.configure([first, *new])
        first.start()
        await cluster.write_until(cluster.all_serve, "member 1 follows")

    run_cluster(partial(scenario, history_of(False)), tmp_path, joined=False)


@pytest.mark.slow
@pytest.mark.parametrize("has_aliases", [False, True], ids=["own_ip_address", "an_alias_for_each_pair"])
def test_a_stale_disk_is_detected_although_the_server_lines_differ(tmp_path: Path, has_aliases: bool) -> None:
    """Each own line has an IP address. With aliases, no two files have a line in common."""

    async def scenario(cluster: Cluster) -> None:
        stale, witness, lagging = cluster.machines
        for machine in cluster.machines:
            machine.own_host = machine.host.address
            machine.configure(cluster.machines)
            for other in cluster.machines if has_aliases else ():
                alias = f"{other.name}-from-{machine.name}.example"
                machine.host.hosts_file[alias] = other.host.addresses
                machine.zoo_cfg.write_text(machine.zoo_cfg.read_text().replace(other.host.name, alias))
            machine.start()
        await cluster.write_until(cluster.all_serve, "the members serve")
        await restart(cluster.machines)
        await cluster.write_until(cluster.all_serve, "the members serve after a restart")
        copy_directory(stale.data_dir, tmp_path / "snapshot")
        await restart([stale])
        await cluster.write_for(3)
        await lagging.kill()
        await cluster.write_until(cluster.all_serve, "two members acknowledge a write")

        for machine in (stale, witness):
            await machine.kill()
        copy_directory(tmp_path / "snapshot", stale.data_dir)
        acknowledged = len(cluster.writes)
        stale.start()
        lagging.start()
        await cluster.write_for(CONTACT_SECONDS)
        assert len(cluster.writes) == acknowledged, "a quorum without the latest write serves"

    run_cluster(scenario, tmp_path, joined=False)


@pytest.mark.slow
def test_a_stale_sole_voter_stops_although_its_address_was_spelled_differently(tmp_path: Path) -> None:
    async def scenario(cluster: Cluster) -> None:
        first, *others = cluster.machines
        first.own_host = first.host.address
        first.configure([first])
        first.start()
        await cluster.write_until(cluster.all_serve, "the first member serves")
        copy_directory(first.directory, tmp_path / "snapshot")
        await first.kill()
        first.own_host = ""
        first.configure([first])
        first.start()
        await cluster.write_until(cluster.all_serve, "it serves under its name")
        await reconfig(first, first.server_line)
        await grow_static(cluster)

        await first.kill()
        copy_directory(tmp_path / "snapshot", first.directory)
        first.start()
        await cluster.write_for(CONTACT_SECONDS)
        assert set(cluster.views) == set(others) or cluster.all_serve()

    run_cluster(scenario, tmp_path, joined=False)
