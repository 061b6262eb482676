"""Writes the configurations and data directories for tests of the offline commands."""

from __future__ import annotations

from pathlib import Path

from coord.server.disk.writer import WriteTask, write_task
from coord.server.startup.recovering_voter import record_vote_loss
from coord.storage.log import Log
from coord.storage.metadata_files import SavedEpochs, save_epochs
from coord.wire.peer_messages import Proposal
from coord.zab.interfaces import Epochs, WriteBatch
from tests.unit.storage.log_contents import proposal

SERVERS = "".join(f"server.{member}=127.0.0.1:{1000 + member}:{2000 + member}\n" for member in (1, 2, 3))


def second_of_three(directory: Path) -> Path:
    (directory / "data").mkdir()
    (directory / "data" / "myid").write_text("2")
    file = directory / "zoo.cfg"
    file.write_text(f"dataDir={directory.as_posix()}/data\nclientPort=2181\n{SERVERS}")
    return file


def alone(directory: Path) -> Path:
    file = directory / "zoo.cfg"
    file.write_text(f"dataDir={directory.as_posix()}/data\nclientPort=0\n")
    return file


def write_segments(directory: Path, *segments: list[int]) -> list[Path]:
    home = directory / "data" / "coord"
    journal = Log.open(home / "log")
    for numbers in segments:
        proposals: list[Proposal] = [proposal(number) for number in numbers]
        write_task(journal, home, WriteTask(WriteBatch(1, proposals=proposals, epochs=Epochs(1, 1)), True))
    journal.close()
    return sorted((home / "log").iterdir())


def mark_as_old_copy(coord_dir, loss):
    record_vote_loss(coord_dir, loss)
    save_epochs(coord_dir, SavedEpochs(1, 1, recovering=True))
