"""Tests what running members do when a second ensemble or a clone of a disk answers at their --join name."""

from __future__ import annotations

import logging
import re
import shutil
from dataclasses import replace
from pathlib import Path

import pytest
import trio

import coord
from coord.operating.joining.bootstrap import CannotBootstrap
from coord.operating.joining.probe import why_preferred
from coord.replica.members.peer_info import PeerInfo
from coord.tools.server_queries import query_servers
from tests.integration.joining.test_bootstrap import (
    accept_commands,
    behind_dns,
    check_health,
    running,
)
from tests.integration.joining.test_joining import Machine
from tests.support.servers import HOST
from tests.support.waiting import WAIT_SECONDS, time_limit, until

pytestmark = pytest.mark.slow


async def until_stopped(machine: Machine) -> str:
    await until(lambda: "has stopped serving" in machine.member.why_no_server())
    assert machine.member.server is None
    return machine.member.why_no_server()


async def is_reported_as_stopped(machine: Machine) -> bool:
    (server,) = await query_servers(f"{HOST}:{machine.place.client_address[1]}", in_detail=True)
    return (server.status.reason or "").startswith("it has stopped serving: ")


async def run_remedy(reason: str, program: str) -> None:
    await trio.run_process(["sh", "-c", re.search(rf"`({program} .*?)`", reason)[1]])


async def test_the_younger_of_two_ensembles_stops_until_an_operator_acts(tmp_path: Path, caplog) -> None:
    async with running(tmp_path, 2) as world:
        real, accidental = world.machines
        real.name = f"zk.test:{accidental.place.election_port},{HOST}:{real.place.election_port}"
        resolver = behind_dns(accidental)
        for index in (0, 1):
            world.start(index)
            await world.bootstrap(index, force=True)
        resolver.is_down = False
        assert "takes precedence" in await until_stopped(accidental)
        await until(lambda: caplog.text.count("another ensemble answers at the --join address") == 2)

        resolver.is_down = True  # a restart without contact to the others must not end the fence
        await accidental.stop()
        world.start(1)
        accept_commands(world, 1)
        reason = await until_stopped(accidental)
        await until(lambda: is_reported_as_stopped(accidental), "coord members shows the reason")
        assert await check_health(accidental) == 1
        with pytest.raises(CannotBootstrap, match="has stopped serving"):
            await world.bootstrap(1)

        await run_remedy(reason, "mv")
        await accidental.stop()
        resolver.is_down = False
        world.start(1)
        await world.until_voting(0, 1)


async def two_more_probes(machine: Machine) -> None:
    with time_limit("two more probes"):
        for _ in range(2):
            await machine.member.probe.next_results()


async def test_an_unrelated_ensemble_at_a_recycled_address_stops_nobody(tmp_path: Path, caplog) -> None:
    async with running(tmp_path, 4) as world:
        survivor, recycled, *rest = world.machines
        survivor.name = recycled.name = f"{HOST}:{survivor.place.election_port}"
        await world.form(0, 1)
        await recycled.stop()

        # The unrelated ensemble has the same secret, another name, and more voters.
        recycled.directory = tmp_path / "blank"
        for machine in (recycled, *rest):
            machine.name = f"{HOST}:{recycled.place.election_port}"
        await world.form(1, 2, 3)
        member, rounds = survivor.member, survivor.others.rounds
        await until(lambda: member._fenced or survivor.others.rounds > rounds + 3)
        assert not member._fenced
        assert len(member.probe.results.ensembles) == 2
        assert "another ensemble answers" not in caplog.text


async def test_a_member_survives_a_probe_without_a_thread_for_dns(tmp_path: Path) -> None:
    class NoThreads(trio.abc.HostnameResolver):
        async def getaddrinfo(self, *_arguments, **_options):
            raise RuntimeError("can't start new thread")

        getnameinfo = getaddrinfo

    async with running(tmp_path, 1) as world:
        machine = world.machines[0]
        behind_dns(machine).is_down = False
        await world.form(0)
        trio.socket.set_custom_hostname_resolver(NoThreads())
        await two_more_probes(machine)
        assert "can't start new thread" in machine.member.probe.results.unreachable["zk.test"]


@pytest.mark.parametrize("in_contact", [True, False], ids=["at_startup", "while_running"])
async def test_one_of_two_clones_stops(tmp_path: Path, in_contact: bool) -> None:
    async with running(tmp_path, 2) as world:
        original, clone = world.machines
        resolver = behind_dns(original)
        clone.name, resolver.is_down = original.name, False
        await world.form(0)
        await original.stop()
        shutil.copytree(original.directory, clone.directory)
        # At startup, the original knows no address of the clone unless the name resolves.
        first, second = (original, clone) if in_contact else (clone, original)
        resolver.is_down = not in_contact
        first.start(world.nursery)
        await until(lambda: first.list.members)
        second.start(world.nursery)
        await until(lambda: second.member._fenced or second.list.members)
        assert bool(second.member._startup.conflict) == in_contact
        resolver.is_down = False
        loser = await until(
            lambda: next((machine for machine in world.machines if machine.member._fenced), None)
        )
        assert loser is clone or not in_contact
        reason = await until_stopped(loser)
        assert "is also member 1" in reason
        winner = original if loser is clone else clone
        await two_more_probes(winner)
        assert winner.list.voters == {1}

        await winner.stop()
        await run_remedy(reason, "rm")
        await loser.stop()
        loser.start(world.nursery)
        await world.until_voting(world.machines.index(loser))


async def test_probes_of_a_healthy_ensemble_leave_no_trace(tmp_path: Path, caplog) -> None:
    async with running(tmp_path, 1) as world:
        await world.form(0)
        member = world.machines[0].member
        replica = member.server.replica
        await until(lambda: member._reconciler._is_recorded and not replica.machine.sessions)
        caplog.set_level(logging.INFO)
        caplog.clear()
        zxid = replica.machine.zxid
        with time_limit("three probes"):
            itself = (await member.probe.next_results()).members[0]
            unfinished_probe, _ = await member._discovery._open(itself.address, replica.members.peer_info)
            async with unfinished_probe:
                for _ in range(2):
                    await member.probe.next_results()
                assert not replica.clients.connections
        assert (replica.machine.zxid, caplog.messages) == (zxid, [])


def ensemble(name: str, voters: int, created: int, generation: int = 0) -> PeerInfo:
    members = "\n".join(f"server.{member}=zk{member}:2888:3888" for member in range(1, voters + 1))
    return PeerInfo(ensemble=name, members=members, created=created, generation=generation)


@pytest.mark.parametrize(
    ("winner", "loser"),
    [
        pytest.param(ensemble("b", 1, 5, generation=1), ensemble("a", 3, 5), id="salvaged_beats_abandoned"),
        pytest.param(ensemble("b", 3, 9), ensemble("a", 1, 5, generation=1), id="more_voters"),
        pytest.param(ensemble("b", 3, 5), ensemble("a", 3, 9), id="older"),
        pytest.param(ensemble("a", 3, 5), ensemble("b", 3, 5), id="ensemble_id"),
        pytest.param(ensemble("b", 3, 0), ensemble("a", 1, 5), id="older_version_with_more_voters"),
    ],
)
def test_both_sides_agree_on_which_ensemble_stops(winner: PeerInfo, loser: PeerInfo) -> None:
    assert why_preferred(winner, loser)
    assert not why_preferred(loser, winner)
    assert not why_preferred(winner, replace(loser, created=0))


async def test_a_member_outwaits_its_own_old_process(tmp_path: Path) -> None:
    """Kubernetes may attach a volume to a new pod while the old one still answers."""
    async with running(tmp_path, 2) as world:
        old, new = world.machines
        await world.form(0)
        await old.stop()
        shutil.copytree(old.directory, new.directory)
        world.start(0)
        await world.until_voting(0)
        new.timings = new.timings._replace(replace_after=WAIT_SECONDS)
        world.start(1)
        await until(lambda: new.others.rounds > 2 or new.member._fenced, "it has met the old process")
        await old.stop()
        await until(lambda: new.list.members or new.member._fenced, "it decides")
        assert not new.member._fenced


async def test_the_preferred_clone_keeps_its_vote_despite_a_later_branch(tmp_path: Path) -> None:
    """Otherwise both would stop: one as the losing clone, and the other because its history looks stale."""
    async with running(tmp_path, 2) as world:
        original, clone = world.machines
        resolver = behind_dns(original)
        clone.name, resolver.is_down = original.name, False
        await world.form(0)
        await original.stop()
        shutil.copytree(original.directory, clone.directory)
        # The clone neither probes nor writes its own address into the configuration, so the original wins.
        clone.timings = clone.timings._replace(poll_interval=3600, probe_interval=3600)
        resolver.is_down = True
        for machine in (clone, original):
            machine.start(world.nursery)
            await until(lambda machine=machine: machine.list.members)
            async with coord.connect(f"{HOST}:{machine.member.server.port}") as zk:
                await zk.create("/diverged")
        server = original.member.server
        resolver.is_down = False
        await until(lambda: len({peer.info.start for peer in original.member.probe.results.members}) > 1)
        await two_more_probes(original)  # the server compares histories with each tick in between
        assert original.member.server is server
        assert original.list.voters == {1}
