"""Tests the directories that `coord ensemble` creates, and the life cycle of its processes."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from coord.config.loading import load_config
from coord.errors import ConfigError
from coord.operating.commands import ensemble as ensembles
from coord.operating.commands.ensemble import connect_string, main, prepare, status_of
from tests.support.rawclient import RawClient
from tests.support.servers import free_port
from tests.support.waiting import time_limit


@pytest.mark.slow
def test_the_directories_hold_an_ensemble(tmp_path: Path) -> None:
    members = prepare(tmp_path / "new", 3)
    configs = [load_config(member.config_file) for member in members]
    assert [config.my_id for config in configs] == [1, 2, 3]
    assert configs[0].members == configs[1].members == configs[2].members
    assert len({config.data_dir for config in configs}) == 3
    ports = [port for line in configs[0].members.values() for port in (line.peer_port, line.election_port)]
    assert len({*ports, *(member.client_port for member in members)}) == 9
    assert connect_string(members) == ",".join(f"127.0.0.1:{config.client_port}" for config in configs)


@pytest.mark.slow
def test_ports_are_different_even_if_few_are_free(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ensembles, "NON_EPHEMERAL_PORTS", range(28_000, 28_040))
    for number in range(20):
        prepare(tmp_path / str(number), 5)  # reads the files, which would be refused


@pytest.mark.slow
def test_the_same_directories_are_the_same_ensemble(tmp_path: Path) -> None:
    assert prepare(tmp_path, 3) == prepare(tmp_path, 3)
    with pytest.raises(ConfigError, match="an ensemble of 3 members, but 5 were requested"):
        prepare(tmp_path, 5)


@pytest.mark.slow
def test_invalid_arguments_are_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    prepare(tmp_path, 3)
    assert main(["5", "--dir", str(tmp_path)]) == 2
    assert "an ensemble of 3 members" in capsys.readouterr().err
    for arguments in ([], ["0"], ["three"]):
        with pytest.raises(SystemExit):
            main(arguments)


async def test_a_port_where_nobody_listens_is_silent() -> None:
    assert await status_of(free_port()) == ("silent", 0)


class Command:
    """The command as a process, and its output so far."""

    def __init__(self, process: trio.Process) -> None:
        self.process = process
        self.said = ""

    async def read_until(self, condition: Callable[[], object]) -> None:
        assert self.process.stdout is not None
        with time_limit(lambda: f"more output after {self.said!r}"):
            while not condition():
                data = await self.process.stdout.receive_some()
                assert data, self.said
                self.said += data.decode()

    def modes(self) -> dict[str, str]:
        """The last printed mode of each member."""
        return dict(re.findall(r"^member (\d): ((?!pid)\w+)", self.said, re.MULTILINE))

    def settled(self, members: int = 3) -> bool:
        modes = list(self.modes().values())
        return modes.count("leader") == 1 and modes.count("follower") == members - 1

    def pids(self) -> dict[str, int]:
        return {
            member: int(pid)
            for member, pid in re.findall(r"^member (\d): pid (\d+)", self.said, re.MULTILINE)
        }


@pytest.mark.slow
async def test_an_ensemble_starts_loses_its_leader_and_ends(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "coord", "ensemble", "3", "--dir", str(tmp_path)]
    process = await trio.lowlevel.open_process(command, stdout=subprocess.PIPE)
    ensemble = Command(process)
    try:
        with time_limit("the ensemble starts, fails over and ends"):
            await ensemble.read_until(ensemble.settled)
            ports = [int(port) for port in re.findall(r"127\.0\.0\.1:(\d+)", ensemble.said)]
            write_and_read_elsewhere(ports)
            leader = next(member for member, mode in ensemble.modes().items() if mode == "leader")
            os.kill(ensemble.pids()[leader], signal.SIGKILL)
            await ensemble.read_until(lambda: f"member {leader}: killed by SIGKILL" in ensemble.said)
            await ensemble.read_until(
                lambda: (
                    sorted(mode for member_id, mode in ensemble.modes().items() if member_id != leader)
                    == ["follower", "leader"]
                )
            )
            process.send_signal(signal.SIGINT)
            assert await process.wait() == 0
            for pid in ensemble.pids().values():
                with pytest.raises(ProcessLookupError):
                    os.kill(pid, 0)
    finally:
        if process.returncode is None:
            process.terminate()
            await process.wait()
            for pid in ensemble.pids().values():
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        assert process.stdout is not None
        await process.stdout.aclose()


def write_and_read_elsewhere(ports: list[int]) -> None:
    for index, port in enumerate(ports):
        with RawClient.open(port) as zk:
            assert zk.create(f"/n{index}", b"x").err == 0
            for other in range(index):
                assert zk.exists(f"/n{other}").err == 0, "what was written before is seen after a write"
