"""Real members that have no memory for a second copy of their state. `pytest -s` shows the figures."""

from __future__ import annotations

import math
import random
import re
import sys
from collections.abc import AsyncIterator, Container
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest
import trio

import coord
from coord.client.backup import BackupPull
from coord.internal.tasks import background_task
from coord.wire.server_status import parse_status
from tests.support.cgroups import Cgroup, memory_cgroups
from tests.support.ensemble.processes import FAST_FAILURE_DETECTION, EnsembleProcesses
from tests.support.ensemble.snapshot_history import outrun_log, snapshot_history
from tests.support.memory_limits import MIB
from tests.support.waiting import time_limit

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(600)]

TEST_SECONDS = 560
LIMIT = 256 * MIB
MB = 1_000_000
WRITE_INTERVAL_SECONDS = 0.05
SAMPLE_SECONDS = 0.02
OTHER_ZNODES = 5
"""The root, /data, and the server's own three."""
SAVE_OUT_OF_MEMORY = "too much data has changed during the save"
"""A save may fail in this way, for example while a follower applies the log that it has missed."""
CHILD_ENDED = "the server has ended the child process"
"""While the data grows, a child that had room at its start can lose it. The server then saves by itself."""
FULL = "the data fills the memory"
"""Saves and catch-ups raise the use above 78%. Rewrites still pass then, and no member may be exhausted."""


@dataclass
class Writer:
    """Creates znodes with `size` bytes each, and then rewrites random ones."""

    zk: coord.Client
    size: int
    count: int = 0
    written: int = 0
    """The bytes of data in all acknowledged rewrites."""
    pause_at: float = math.inf
    """The value of `written` at which the rewrites pause."""
    longest: float = 0.0

    async def create_more(self) -> None:
        added = min(1000, 500_000 // self.size)
        while not await self.zk.exists(f"/data/{self.count}"):
            with suppress(coord.ConnectionLost):
                async with self.zk.transaction() as transaction:
                    for number in range(self.count, self.count + added):
                        transaction.create(f"/data/{number}", random.randbytes(self.size))
            await self.zk.sync()
        self.count += added

    async def rewrite(self, bytes_per_second: int) -> None:
        """Run forever. The writes that a slow ensemble has missed are not made up for."""
        znodes = round(bytes_per_second * WRITE_INTERVAL_SECONDS / self.size)
        while True:
            began = trio.current_time()
            if self.written < self.pause_at:
                with suppress(coord.ConnectionLost):
                    async with self.zk.transaction() as transaction:
                        for number in random.sample(range(self.count), znodes):
                            transaction.set(f"/data/{number}", random.randbytes(self.size))
                    self.written += znodes * self.size
                self.longest = max(self.longest, trio.current_time() - began)
            await trio.sleep_until(began + WRITE_INTERVAL_SECONDS)


@dataclass
class Scenario:
    ensemble: EnsembleProcesses
    groups: list[Cgroup]
    writer: Writer

    @asynccontextmanager
    async def step(self, name: str) -> AsyncIterator[None]:
        """Fail as soon as the kernel kills a process, and print the figures of the block."""
        peak = 0

        def sample() -> None:
            nonlocal peak
            peak = max(peak, *(group.used() for group in self.groups))
            kills = [group.kills() for group in self.groups]
            assert not any(kills), f"the kernel has killed processes during the step {name!r}: {kills}"

        async def keep_sampling() -> None:
            while True:
                sample()
                await trio.sleep(SAMPLE_SECONDS)

        began = trio.current_time()
        written = self.writer.written
        self.writer.longest = 0.0
        async with background_task(keep_sampling):
            yield
        sample()
        seconds = trio.current_time() - began
        print(
            f"{name}: {seconds:.1f} s at {(self.writer.written - written) / MB / seconds:.2f} MB/s, "
            f"peak {peak / LIMIT:.0%}, then {[f'{share:.0%}' for share in self.shares()]}, "
            f"longest write {self.writer.longest:.2f} s"
        )

    def shares(self) -> list[float]:
        """Return the share of the limit that each server uses, without its children."""
        files = [Path(f"/proc/{self.ensemble.process_id(member)}/status") for member in self.ensemble.running]
        return [int(re.search(r"RssAnon:\s*(\d+)", file.read_text())[1]) * 1024 / LIMIT for file in files]

    async def fill(self) -> None:
        """Add znodes until all members use 75% of the limit while none has the buffers of a save."""
        while min(self.shares()) < 0.75:
            await self.writer.create_more()
            await self.ensemble.until(lambda: not self._unfinished_snapshots(), "the saves end")

    def _unfinished_snapshots(self) -> list[Path]:
        return list(self.ensemble.directory.glob("*/data/coord/*/snapshot.*.*"))

    async def write(self, size: int) -> None:
        goal = self.writer.written + size
        await self.ensemble.until(lambda: self.writer.written >= goal, f"writes of {size} bytes")

    async def catch_up(self, member: int) -> int:
        """Start the member, and return how often it has restarted to load the leader's snapshot."""
        before = snapshot_history(self.ensemble, member).restarts
        self.ensemble.spawn(member)
        await self.ensemble.until_all_serve()
        return snapshot_history(self.ensemble, member).restarts - before


async def until_all_have_saved(ensemble: EnsembleProcesses) -> list[float]:
    """Wait until each member has itself saved a state that is newer than now. Return the durations."""
    now = await ensemble.zxid(await ensemble.leader())

    def durations() -> list[float]:
        newest = [
            max(snapshot_history(ensemble, member).saves.items(), default=(0, 0)) for member in ensemble.ids
        ]
        return [seconds for zxid, seconds in newest if zxid > now]

    await ensemble.until(lambda: len(durations()) == len(ensemble.ids), "a save on every member")
    return durations()


async def run_coord(*arguments: str | Path) -> str:
    result = await trio.run_process([sys.executable, "-m", "coord", *arguments], capture_stdout=True)
    return result.stdout.decode()


async def survive_each_step(scenario: Scenario, backup: Path) -> None:
    ensemble = scenario.ensemble
    async with scenario.step("snapshots"):
        print("the saves took", await until_all_have_saved(ensemble), "s")
    async with scenario.step("a backup"):
        await run_coord("--server", ensemble.hosts(await ensemble.leader()), "backup", backup)
    async with scenario.step("a restart of all"):
        ensemble.kill(*ensemble.ids)
        ensemble.revive()
        leader = await ensemble.until_all_serve()
        await scenario.write(MB)
    follower = ensemble.followers(leader)[0]
    async with scenario.step("a catch-up by log"):
        assert await ensemble.stop(follower) == 0
        scenario.writer.pause_at = scenario.writer.written + 12 * MB  # A slow start must not need a snapshot.
        await scenario.write(6 * MB)
        assert await scenario.catch_up(follower) == 0
        scenario.writer.pause_at = math.inf
    async with scenario.step("a burst of writes without the follower"):
        assert await ensemble.stop(follower) == 0
        leader = await ensemble.leader()
        stopped_at = await ensemble.zxid(leader)
        await outrun_log(ensemble)
        await ensemble.until(
            lambda: max(snapshot_history(ensemble, leader).saves, default=0) > stopped_at,
            "a snapshot that the follower lacks",
        )
    async with scenario.step("a catch-up by snapshot"):
        assert await scenario.catch_up(follower) > 0
    async with scenario.step("snapshots after the catch-up"):
        print("the saves took", await until_all_have_saved(ensemble), "s")


async def check_members(ensemble: EnsembleProcesses, count: int, excused: Container[str] = ()) -> None:
    for member in ensemble.ids:
        async with ensemble.connect(member) as zk:
            await zk.sync()
            assert (await zk.exists("/data")).num_children == count
        errors = [error for error in snapshot_history(ensemble, member).errors if FULL not in error]
        errors = [error for error in errors if error not in excused]
        assert [error for error in errors if SAVE_OUT_OF_MEMORY not in error] == []
        print(f"member {member}: {len(errors)} saves have run out of memory")
    await ensemble.until_equal()


@pytest.mark.parametrize("size", [50_000, 200], ids=["large znodes", "small znodes"])
async def test_members_at_75_percent_of_their_limits_survive(tmp_path: Path, size: int) -> None:
    with memory_cgroups(3, LIMIT) as groups, time_limit("the end of the test", TEST_SECONDS):
        launchers = {member: group.launcher for member, group in enumerate(groups, start=1)}
        async with EnsembleProcesses(tmp_path, launchers=launchers) as ensemble, ensemble.connect() as zk:
            await zk.create("/data")
            writer = Writer(zk, size)
            scenario = Scenario(ensemble, groups, writer)
            async with scenario.step("filling"):
                await scenario.fill()
            errors = [error for member in ensemble.ids for error in snapshot_history(ensemble, member).errors]
            ended_while_filling = [error for error in errors if CHILD_ENDED in error]
            async with background_task(lambda: writer.rewrite(MB)):
                await survive_each_step(scenario, tmp_path / "backup")
            await check_members(ensemble, writer.count, ended_while_filling)
    config = tmp_path / "restored.cfg"
    config.write_text(f"dataDir={tmp_path / 'restored'}\nclientPort={ensemble.port(1)}\n")
    restored = await run_coord("restore", tmp_path / "backup", config)
    assert f"restored: {writer.count + OTHER_ZNODES} znodes" in restored


@asynccontextmanager
async def single_member(directory: Path, **config: str) -> AsyncIterator[Scenario]:
    """Yield a member with ample memory and a writer of large znodes. The kernel must kill no process."""
    config["standaloneEnabled"] = "false"
    with memory_cgroups(1, 8 * LIMIT) as groups, time_limit("the end of the test", TEST_SECONDS):
        ensemble = EnsembleProcesses(directory, 1, config, launchers={1: groups[0].launcher})
        async with ensemble, ensemble.connect() as zk:
            await zk.create("/data")
            scenario = Scenario(ensemble, groups, Writer(zk, 50_000))
            async with scenario.step("the test"):
                yield scenario


async def tighten(scenario: Scenario, share: float) -> None:
    """Lower the limit of a `single_member`, so that it uses this share while it has no child."""
    (group,) = scenario.groups
    processes = group.directory / "cgroup.procs"
    await scenario.ensemble.until(lambda: len(processes.read_text().split()) == 1, "the children end")
    group.set_limit(round(group.used() / share))


async def pull_slowly(zk: coord.Client) -> None:
    """Take one backup after another, whether or not they succeed."""
    while True:
        pull = BackupPull(zk)
        with suppress(coord.OperationTimeout):
            for _ in range(TEST_SECONDS):
                await trio.sleep(0.5)
                if not await pull.receive():
                    break


@pytest.mark.parametrize(
    ("znodes", "share", "snap_count"),
    [(3000, 0.93, 100_000), (1200, 0.75, 200)],
    ids=["nearly full", "beside snapshots under a small limit"],
)
async def test_a_member_survives_slow_backups(
    tmp_path: Path, znodes: int, share: float, snap_count: int
) -> None:
    async with (
        single_member(tmp_path, snapCount=str(snap_count)) as scenario,
        scenario.ensemble.connect() as zk,
    ):
        writer = scenario.writer
        while writer.count < znodes:
            await writer.create_more()
        await tighten(scenario, share)
        async with background_task(lambda: writer.rewrite(2 * MB)), background_task(lambda: pull_slowly(zk)):
            await scenario.write(40 * MB)


async def test_a_child_is_not_started_if_distinct_acls_do_not_fit_twice(tmp_path: Path) -> None:
    async with single_member(tmp_path, snapCount="500") as scenario:
        zk = scenario.writer.zk
        for batch in range(100):
            async with zk.transaction() as transaction:
                for number in range(1000 * batch, 1000 * (batch + 1)):
                    acl = [coord.ACL(31, coord.Id("digest", f"{user}{number}:{'h' * 28}")) for user in "abc"]
                    transaction.create(f"/data/{number}", acl=acl)
        await tighten(scenario, 0.55)
        for _ in range(500):
            await zk.set("/data", b"")
        await scenario.ensemble.until(lambda: snapshot_history(scenario.ensemble, 1).saves, "a save")
        assert not snapshot_history(scenario.ensemble, 1).errors


async def test_saving_a_million_znodes_causes_no_election_and_ends_no_session(tmp_path: Path) -> None:
    config = {**FAST_FAILURE_DETECTION, "snapCount": "1200"}  # The znodes take 1,000 entries.
    ensemble = EnsembleProcesses(tmp_path, config=config, exhausted_limit=4096 * MIB)
    with time_limit("the end of the test", TEST_SECONDS):
        async with ensemble, ensemble.connect(timeout=40) as zk, AsyncExitStack() as stack:
            await zk.create("/data")
            writer = Writer(zk, size=10)
            while writer.count < 1_000_000:
                await writer.create_more()
            leader = await ensemble.until_all_serve()
            await ensemble.until_equal()
            epoch = parse_status(await ensemble.srvr(leader)).epoch
            idle = [
                await stack.enter_async_context(ensemble.connect(member, timeout=4))
                for member in ensemble.ids
            ]
            paths = [await client.create("/alive-", ephemeral=True, sequential=True) for client in idle]
            async with background_task(lambda: writer.rewrite(1000)):
                durations = await until_all_have_saved(ensemble)
            print(f"the saves took {durations} s, and the longest write {writer.longest:.2f} s")
            for client, path in zip(idle, paths, strict=True):
                assert client.session.timeout == 4
                await client.set(path, b"The session has survived.")
            assert [parse_status(await ensemble.srvr(member)).epoch for member in ensemble.ids] == [epoch] * 3
            await check_members(ensemble, writer.count)
