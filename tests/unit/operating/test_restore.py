"""`coord restore` creates a new ensemble from a backup, or from data files at any point in time."""

from __future__ import annotations

import gzip
import re
from collections.abc import Sequence
from pathlib import Path

import pytest

import coord
from coord.__main__ import main
from coord.config import Config
from coord.operating.commands.restore import parse_restore_point
from coord.server.startup.recovery import recover
from coord.storage.metadata_files import SavedEpochs, load_epochs, save_epochs
from coord.storage.unfinished import CommandInterrupted
from coord.testing import embedded_ensemble, embedded_server
from tests.support.waiting import time_limit
from tests.unit.operating.backups import a_backup, zoo_cfg


def test_a_directory_with_data_is_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    a_backup(tmp_path / "state")
    arguments = ["restore", str(tmp_path / "state"), zoo_cfg(tmp_path)]
    assert main(arguments) == 0
    assert "restored: 6 znodes, as they were at zxid 0x500000005 (2025-12-20 " in capsys.readouterr().out
    assert main(arguments) == 1
    assert re.search(r"0/coord already contains data; move it away", capsys.readouterr().err)
    assert not (tmp_path / "0" / "coord" / "unfinished").exists()


@pytest.mark.parametrize("has_waited", [False, True], ids=["new", "waited for a quorum"])
def test_no_server_starts_until_a_failed_restore_is_repeated(tmp_path: Path, capsys, has_waited) -> None:
    server = Config(data_dir=tmp_path / "0")
    if has_waited:
        with recover(server):
            pass
    a_backup(tmp_path / "state")
    (tmp_path / "state").write_bytes((tmp_path / "state").read_bytes()[:-1])
    assert main(["restore", str(tmp_path / "state"), zoo_cfg(tmp_path)]) == 1
    assert "state is damaged at byte" in capsys.readouterr().err
    with pytest.raises(CommandInterrupted), recover(server):
        pass
    a_backup(tmp_path / "state")
    assert main(["restore", str(tmp_path / "state"), zoo_cfg(tmp_path)]) == 0
    with recover(server) as recovered:
        assert "/kept" in recovered.machine.tree.nodes


@pytest.mark.parametrize("command", ["restore", "migrate"])
def test_a_missing_source_marks_the_disk_and_deletes_nothing(tmp_path: Path, command: str) -> None:
    coord_dir = tmp_path / "0" / "coord"
    coord_dir.mkdir(parents=True)
    save_epochs(coord_dir, SavedEpochs(7, 7))
    assert main([command, str(tmp_path / "missing"), zoo_cfg(tmp_path)]) == 1
    assert (coord_dir / "unfinished").is_dir()
    assert load_epochs(coord_dir) == SavedEpochs(7, 7)


def test_a_compressed_backup_is_to_be_unpacked(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    a_backup(tmp_path / "state")
    (tmp_path / "state.gz").write_bytes(gzip.compress((tmp_path / "state").read_bytes()))
    assert main(["restore", str(tmp_path / "state.gz"), zoo_cfg(tmp_path)]) == 1
    assert "state.gz: is compressed with gzip: unpack it first" in capsys.readouterr().err


def test_an_option_may_stand_between_source_and_zoo_cfg(tmp_path: Path, capsys) -> None:
    (tmp_path / "state").touch()
    assert main(["restore", str(tmp_path / "state"), "--until", "0x1", zoo_cfg(tmp_path)]) == 1
    assert "contains a single state" in capsys.readouterr().err


def test_a_time_may_be_written_with_a_dot() -> None:
    assert parse_restore_point("2026-12-20 10.30") == parse_restore_point("2026-12-20 10:30")
    assert parse_restore_point("2026-12-20 10.30.05") == parse_restore_point("2026-12-20 10:30:05")
    assert parse_restore_point("2026-12-20 10:30:05.250") != parse_restore_point("2026-12-20 10:30:05")


@pytest.mark.slow
async def test_a_new_ensemble_starts_from_a_backup(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    a_backup(tmp_path / "state")
    assert main(["restore", str(tmp_path / "state"), zoo_cfg(tmp_path, 1)]) == 0
    token = re.findall(r"--token (\w+)", capsys.readouterr().out)[0]
    assert main(["restore", "--token", token, str(tmp_path / "state"), zoo_cfg(tmp_path, 2)]) == 0
    with time_limit("the restored ensemble serves"):  # the third begins with an empty directory
        async with (
            embedded_ensemble(data_dir=tmp_path) as ensemble,
            coord.connect(ensemble.connect_string) as zk,
        ):
            data, stat = await zk.get("/kept")
            assert (data, stat.czxid) == (b"data", 0x500000003)
            assert (await zk.create_with_stat("/new"))[1].czxid >> 32 > 5 + 65536
            async with zk.watch_data("/zookeeper/config") as configs:  # the leader lists the members
                async for node in configs:
                    if node is not None and node.data.count(b"server.") == 3:
                        break
            async with zk.watch_exists("/lock") as states:  # nobody resumes its session
                async for state in states:
                    if state is None:
                        break
            states_of_all = [
                member.server.replica.machine.ensemble for member in ensemble.members if member.server
            ]
            assert len(set(states_of_all)) == 1


def ensembles_of(directory: Path, tokens: Sequence[str]) -> list[str]:
    """The id of the ensemble that a restore with each token makes."""
    found = []
    for number, token in enumerate(tokens):
        place = directory / str(number)
        place.mkdir()
        assert main(["restore", str(directory / "state"), zoo_cfg(place, 1), "--token", token]) == 0
        found += re.findall("ensemble=([0-9a-f]+)", (place / "1" / "coord" / "owner").read_text())
    return found


def test_each_token_makes_another_ensemble(tmp_path: Path) -> None:
    a_backup(tmp_path / "state")
    one, same, other = ensembles_of(tmp_path, ["a" * 16, "a" * 16, "b" * 16])
    assert one == same != other


@pytest.mark.slow
async def test_point_in_time_restore(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The source is the data directory of a running server."""
    async with (
        embedded_server(data_dir=tmp_path / "live", snap_count=5) as server,
        coord.connect(server.connect_string) as zk,
    ):
        zxids = [(await zk.create_with_stat(f"/{number}"))[1].czxid for number in range(12)]

        def restored(until: int) -> int:
            place = tmp_path / f"{until:x}"
            place.mkdir()
            code = main(["restore", str(tmp_path / "live"), zoo_cfg(place), "--until", f"0x{until:x}"])
            found = re.findall(r"restored: (\d+) znodes", capsys.readouterr().out)
            return int(found[0]) - 4 if code == 0 else -1

        assert [restored(zxid) for zxid in zxids] == list(range(1, 13))
        assert restored(zxids[-1] + 100) == -1
