"""Crosses both kinds of ensemble with each procedure of the runbook that continues from an older state.

The copies are made while the ensemble has two voters and a client holds a lock. The client then releases the
lock, and the ensemble grows to three. The first two machines are rolled back, and the third is forgotten.
After each rollback:

- fencing tokens are higher than any that were granted before;
- no old session resumes;
- the released lock becomes free again.

Tokens also keep rising if the clock was wrong in a rollback, and if the operator discards a rollback.
"""

from __future__ import annotations

import re
import shutil
import time
from collections.abc import Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

import coord
from coord.client.backup import BackupPull
from coord.operating.backups import rollback_epoch
from coord.operating.commands import init, restore, salvage
from coord.recipes import Lock
from tests.robustness.recovery.cluster import LIMIT_SECONDS, Cluster, Machine, copy_directory, run_cluster
from tests.robustness.recovery.faults import reconfig
from tests.support.network import CLIENT_PORT
from tests.support.waiting import time_limit

LOCK = "/lock"
SESSION_SECONDS = 30.0
"""Long enough for a restored session to be alive when its client tries to resume it."""
CONTACT_SECONDS = 15.0
YEAR_SECONDS = 365 * 86_400
CLOCK_ERRORS = (7200, 0, -30 * YEAR_SECONDS, 10 * YEAR_SECONDS, 0)
"""How many seconds the clock is ahead, in consecutive rollbacks."""
QUICK_CELLS = {"static-disk_copies-separate_log", "joined-salvage-one_directory"}


@dataclass
class Copies:
    """A backup and a copy of the first machine, both made while a session held the lock."""

    backup: Path
    machine: Path
    holder_id: int
    holder: coord.SessionHandle


class Site:
    """The cluster, and the operator's steps on it."""

    def __init__(self, cluster: Cluster, *, has_log_dir: bool) -> None:
        self.cluster = cluster
        self.first, self.second, self.third = cluster.machines
        self.pair = [self.first, self.second]
        self.log_dir_name = "log" if has_log_dir else "data"
        self.highest_token = 0
        self.rollback_options: list[str] = []

    def configure(self, machines: list[Machine]) -> None:
        for machine in machines:
            machine.configure(machines)
            with machine.zoo_cfg.open("a") as file:
                file.write(f"dataLogDir={machine.directory / self.log_dir_name}\n")

    async def start_pair(self) -> None:
        for machine in self.pair:
            machine.start()
        if self.cluster.joined:
            await trio.sleep(1)
            status, output = await self.first.command(init.main, "--expect", "2")
            assert status == 0, output
        await self.wait_until_healthy()

    async def add(self, machine: Machine) -> None:
        machine.start()
        if not self.cluster.joined:
            await self.cluster.write_until(self.cluster.all_serve, f"{machine.name} follows")
            await reconfig(machine, machine.server_line)
        await self.wait_until_healthy()

    async def wait_until_healthy(self) -> None:
        await self.cluster.write_until(self.cluster.is_healthy, "all running servers are voters")

    async def stop_all(self) -> None:
        for machine in self.cluster.running:
            await machine.kill()

    def empty_pair(self) -> None:
        """Remove the data and the saved member lists, and list only the pair in zoo.cfg."""
        for machine in self.pair:
            shutil.rmtree(machine.directory)
        self.configure(self.pair)

    @asynccontextmanager
    async def client(self, **options):
        with time_limit("the client finishes", LIMIT_SECONDS):
            async with coord.connect(f"{self.first.host.address}:{CLIENT_PORT}", **options) as zk:
                yield zk

    async def make_copies(self, name: str) -> Copies:
        backup, machine = self.cluster.directory / f"{name}.backup", self.cluster.directory / name
        async with self.client(timeout=SESSION_SECONDS) as zk:
            async with Lock(zk, LOCK) as grant:
                self.highest_token = grant.token
                pull, parts = BackupPull(zk), []
                while part := await pull.receive():
                    parts.append(part)
                backup.write_bytes(b"".join(parts))
                copy_directory(self.first.directory, machine)
            return Copies(backup, machine, zk.session.id, await zk.detach())

    async def check_next_token(self) -> None:
        async with self.client() as zk, Lock(zk, LOCK) as grant:
            assert grant.token > self.highest_token
            self.highest_token = grant.token

    async def elect_again(self) -> None:
        machines = self.cluster.running
        await self.stop_all()
        for machine in machines:
            machine.start()
        await self.wait_until_healthy()

    async def restore(self, source: Path) -> None:
        def run(argv: list[str]) -> int:
            return restore.main([str(source), *self.rollback_options, *argv])

        status, output = await self.first.command(run)
        assert status == 0, output
        if not self.cluster.joined:
            options = re.search(r"zoo.cfg (--.*)", output)[1].split()
            status, output = await self.second.command(run, *options)
            assert status == 0, output
        await self.start_pair()


async def from_backup(site: Site, copies: Copies) -> None:
    await site.restore(copies.backup)


async def from_disk_copies(site: Site, copies: Copies) -> None:
    if site.log_dir_name != "data":
        copy_directory(copies.machine / site.log_dir_name / "coord/log", copies.machine / "data/coord/log")
    await site.restore(copies.machine / "data")


async def from_surviving_disk(site: Site, copies: Copies) -> None:
    for name in ("data", site.log_dir_name):
        copy_directory(copies.machine / name, site.first.directory / name)
    status, output = await site.first.command(salvage.main, "--write", *site.rollback_options)
    assert status == 0, output
    site.first.start()
    await site.wait_until_healthy()
    await site.add(site.second)


Procedure = Callable[[Site, Copies], Awaitable[None]]
PROCEDURES = {"backup": from_backup, "disk_copies": from_disk_copies, "salvage": from_surviving_disk}


def cells() -> list:
    found = {
        f"{kind}-{name}-{layout}": (kind == "joined", procedure, layout == "separate_log")
        for kind in ("static", "joined")
        for name, procedure in PROCEDURES.items()
        for layout in ("one_directory", "separate_log")
        if name != "backup" or layout == "one_directory"
    }
    assert found.keys() >= QUICK_CELLS
    return [
        pytest.param(*values, id=name, marks=() if name in QUICK_CELLS else pytest.mark.nightly)
        for name, values in found.items()
    ]


def cells_by_kind(*, quick: str) -> list:
    found = {
        f"{kind}-{name}": (kind == "joined", procedure)
        for kind in ("static", "joined")
        for name, procedure in PROCEDURES.items()
    }
    assert quick in found
    return [
        pytest.param(*values, id=name, marks=() if name == quick else pytest.mark.nightly)
        for name, values in found.items()
    ]


def use_virtual_wall_clock(monkeypatch: pytest.MonkeyPatch, error_seconds: float = 0) -> None:
    """Elections happen in virtual time, so the clock that a rollback reads must advance with it."""
    clock, offset = trio.lowlevel.current_clock(), time.time() + error_seconds

    def sleep(seconds: float) -> None:
        nonlocal offset
        offset += seconds

    wall_clock = SimpleNamespace(
        time=lambda: offset + clock.current_time(), sleep=sleep, gmtime=time.gmtime, strftime=time.strftime
    )
    monkeypatch.setattr(rollback_epoch, "time", wall_clock)


async def set_up(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, *, has_log_dir: bool
) -> tuple[Site, Copies]:
    """Start an ensemble of two, and make copies of it."""
    use_virtual_wall_clock(monkeypatch)
    site = Site(cluster, has_log_dir=has_log_dir)
    site.configure(site.pair)
    await site.start_pair()
    return site, await site.make_copies("original")


async def roll_back_and_check(site: Site, procedure: Procedure, copies: Copies) -> None:
    await site.stop_all()
    site.empty_pair()
    await procedure(site, copies)
    async with site.client(session=copies.holder) as zk:
        assert zk.session.id != copies.holder_id
        is_still_held = bool(await zk.children(LOCK))
        assert is_still_held == (procedure is not from_surviving_disk), "only a salvage ends sessions at once"
    await site.check_next_token()
    await site.elect_again()
    await site.check_next_token()


@pytest.mark.slow
@pytest.mark.parametrize(("joined", "procedure", "has_log_dir"), cells())
def test_the_ensemble_can_be_rolled_back_repeatedly(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, joined: bool, procedure: Procedure, has_log_dir: bool
) -> None:
    async def scenario(cluster: Cluster) -> None:
        site, original = await set_up(cluster, monkeypatch, has_log_dir=has_log_dir)
        site.configure(cluster.machines)
        await site.add(site.third)
        await site.elect_again()
        await site.check_next_token()

        await roll_back_and_check(site, procedure, original)
        await check_forgotten_member(site)
        restored = await site.make_copies("restored")
        for copies in (restored, restored, original):
            await roll_back_and_check(site, procedure, copies)

    run_cluster(scenario, tmp_path, joined=joined)


@pytest.mark.slow
@pytest.mark.parametrize(("joined", "procedure"), cells_by_kind(quick="static-backup"))
def test_the_highest_token_of_the_discarded_disks_outweighs_wrong_clocks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, joined: bool, procedure: Procedure
) -> None:
    async def scenario(cluster: Cluster) -> None:
        site, copies = await set_up(cluster, monkeypatch, has_log_dir=False)
        for error_seconds in CLOCK_ERRORS:
            use_virtual_wall_clock(monkeypatch, error_seconds)
            highest = max([await machine.highest_token() for machine in site.pair])
            site.rollback_options = ["--raise-tokens-above", str(highest)]
            await roll_back_and_check(site, procedure, copies)

    run_cluster(scenario, tmp_path, joined=joined)


@pytest.mark.slow
@pytest.mark.parametrize(("joined", "procedure"), cells_by_kind(quick="static-salvage"))
def test_tokens_keep_rising_after_the_repair_of_a_split_brain(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, joined: bool, procedure: Procedure
) -> None:
    """A rollback has created a second ensemble on the first machine, which the operator then discards."""

    async def scenario(cluster: Cluster) -> None:
        site, copies = await set_up(cluster, monkeypatch, has_log_dir=False)
        site.configure(cluster.machines)
        await site.add(site.third)
        await site.stop_all()
        copy_directory(site.second.directory, tmp_path / "second")
        site.empty_pair()
        await procedure(site, copies)
        await site.check_next_token()

        await site.stop_all()
        highest = max([await machine.highest_token() for machine in site.pair])
        site.empty_pair()
        copy_directory(tmp_path / "second", site.second.directory)
        site.configure(cluster.machines)
        for machine in (site.second, site.third):
            machine.start()
        await cluster.write_until(cluster.all_serve, "the original ensemble serves")
        assert cluster.writes[-1].token < site.highest_token
        await site.second.raise_tokens(highest)
        site.first.start()
        await site.wait_until_healthy()
        await site.check_next_token()

        await roll_back_and_check(site, procedure, copies)

    run_cluster(scenario, tmp_path, joined=joined)


async def check_forgotten_member(site: Site) -> None:
    """The third machine has the old ensemble's data, including a later change of the voters."""
    site.third.start()
    deadline = trio.current_time() + CONTACT_SECONDS
    while trio.current_time() < deadline:
        await site.cluster.write_for(1)
        assert site.third not in site.cluster.views
    await site.cluster.write_until(lambda: set(site.cluster.views) == set(site.pair), "the pair serves")
    await site.third.kill()
    await site.elect_again()


@pytest.mark.slow
def test_a_member_that_is_restored_after_the_others_have_started_joins(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its clock gives it a later accepted epoch than the leader has."""

    async def scenario(cluster: Cluster) -> None:
        site, copies = await set_up(cluster, monkeypatch, has_log_dir=False)
        await site.stop_all()
        site.empty_pair()
        site.configure(cluster.machines)
        run = partial(restore_with_own_token, copies.backup)
        for machines in (site.pair, [site.third]):
            for machine in machines:
                status, output = await machine.command(run)
                assert status == 0, output
                machine.start()
            await cluster.write_until(cluster.all_serve, "the restored members serve")
            await site.check_next_token()
        await site.wait_until_healthy()
        await site.second.kill()
        await site.check_next_token()

    run_cluster(scenario, tmp_path, joined=False)


def restore_with_own_token(backup: Path, argv: list[str]) -> int:
    return restore.main([str(backup), *argv, "--token", "chosen by the operator"])
