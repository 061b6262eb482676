"""`coord salvage` and `coord restore` leave a data directory that a joined member starts from."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from coord.__main__ import main
from coord.config.membership import MEMBER_ID_MAX
from coord.internal.local_directory import DEFAULT_DATA_DIR
from coord.operating.joining.bootstrap import CannotBootstrap
from coord.operating.joining.discovery import non_member_info
from coord.operating.joining.member_disk import DiskRecords, open_member_disk
from coord.storage import metadata_files
from tests.integration.joining.test_joining import World
from tests.support.extent import nightly_only
from tests.support.waiting import until

pytestmark = pytest.mark.slow


async def fill(world: World) -> None:
    """Write some data, and use up all member ids, as years of replaced disks would."""
    async with world.client(0) as zk:
        await zk.create("/precious", b"1")
    others, about = world.machines[0].others, lambda: non_member_info("0" * 16)
    async with (
        others.client((await others.probe(about)).members, about) as zk,
        trio.open_nursery() as nursery,
    ):
        records = await DiskRecords.read(zk)
        for member in range(len(world.machines) + 1, MEMBER_ID_MAX + 1):
            nursery.start_soon(records.set_disk, member, f"{member:016x}")


@asynccontextmanager
async def lost_quorum(*, after_leaving: bool = False) -> AsyncIterator[World]:
    """Only machine 0 is left, and it is stopped. It is not member 1, and uses the default data directory."""
    async with trio.open_nursery() as nursery:
        world = World(Path.cwd(), nursery, 2)
        survivor, lost = world.machines
        survivor.directory = DEFAULT_DATA_DIR.absolute()
        await world.form(1, 0)
        await fill(world)
        if after_leaving:
            await survivor.member.leave()
            await until(survivor.member._removed.is_set, "the member sees its removal")
        await survivor.stop()
        await lost.stop()
        shutil.rmtree(lost.directory)
        yield world
        nursery.cancel_scope.cancel()


async def check_that_the_others_join(world: World) -> None:
    await world.until_voting(0)
    world.start(1)
    await world.until_voting(0, 1)
    async with world.client(1) as zk:
        assert (await zk.get("/precious"))[0] == b"1"


async def bootstrap_as_told(world: World, printed: str) -> None:
    assert "coord init" in printed
    world.start(0)
    await world.bootstrap(0)
    await check_that_the_others_join(world)


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("zoo.cfg").write_text(f"dataDir={DEFAULT_DATA_DIR}\nclientPort=2181\n")


@pytest.mark.parametrize(
    "arguments", [pytest.param([], id="default"), nightly_only(["zoo.cfg"], id="zoo.cfg")]
)
async def test_a_salvaged_member_serves_at_once(arguments: list[str], capsys) -> None:
    async with lost_quorum() as world:
        with open_member_disk(world.machines[0]._config) as disk:
            disk.fence("a second ensemble had answered")
        assert main(["salvage", *arguments, "--write"]) == 0
        printed = capsys.readouterr().out
        assert "lost: any acknowledged writes that had not reached" in printed
        assert "coord init" not in printed
        world.start(0)
        await check_that_the_others_join(world)


async def test_a_member_that_had_left_is_salvaged_and_bootstrapped(capsys) -> None:
    """This is the case after a scale-down to zero, if the volume of the only voter is lost."""
    async with lost_quorum(after_leaving=True) as world:
        assert main(["salvage", "--write"]) == 0
        await bootstrap_as_told(world, capsys.readouterr().out)


async def test_members_join_a_restored_ensemble(capsys) -> None:
    async with lost_quorum() as world:
        DEFAULT_DATA_DIR.rename("old")
        assert main(["restore", "old"]) == 0
        await bootstrap_as_told(world, capsys.readouterr().out)


async def test_members_that_have_all_lost_their_votes_regain_them_by_the_file_initialize() -> None:
    async with trio.open_nursery() as nursery:
        world = World(Path.cwd(), nursery, 2)
        await world.form(1, 0)
        async with world.client(0) as zk:
            await zk.create("/precious", b"1")
        await until(
            lambda: all(machine.member._reconciler._disk.owner.ensemble for machine in world.machines)
        )
        for machine in world.machines:
            await machine.stop()
            home = machine.directory / "coord"
            metadata_files.save_epochs(home, metadata_files.load_epochs(home)._replace(recovering=True))

        world.start(0)
        with pytest.raises(CannotBootstrap, match="has lost its vote"):
            await world.bootstrap(0)
        await world.machines[0].stop()

        for machine in world.machines:
            (machine.directory / "initialize").touch()
        world.start(0, 1)
        await world.until_voting(0, 1)
        async with world.client(0) as zk:
            assert (await zk.get("/precious"))[0] == b"1"
        nursery.cancel_scope.cancel()


async def test_a_salvaged_member_starts_beside_an_abandoned_one(tmp_path: Path) -> None:
    async with trio.open_nursery() as nursery:
        world = World(tmp_path, nursery, 2)
        survivor, abandoned = world.machines
        survivor.directory = DEFAULT_DATA_DIR.absolute()
        await world.form(0, 1)
        await survivor.stop()
        await abandoned.stop()
        assert main(["salvage", "--write"]) == 0
        world.start(1)
        await until(lambda: abandoned.member.probe.results.members, "the abandoned member answers")
        world.start(0)
        await world.until_voting(0)
        nursery.cancel_scope.cancel()
