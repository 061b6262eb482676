"""Members of a ZooKeeper ensemble with the sample data, and their takeovers."""

from __future__ import annotations

from pathlib import Path

from coord.config import Config, Member
from coord.operating.takeover.coord_files import StagedDirectories
from coord.operating.takeover.zookeeper_files import open_history, read_state
from tests.unit.takeover.sample_archives import SAMPLE, unpacked

MEMBERS = {member_id: Member("127.0.0.1", 2000 + member_id, 3000 + member_id) for member_id in (1, 2, 3)}


def member(directory: Path, my_id: int) -> Config:
    """A member of ZooKeeper, whose files coord has beside its own."""
    unpacked(SAMPLE, directory / str(my_id))
    return Config(data_dir=directory / str(my_id), client_port=0, members=MEMBERS, my_id=my_id)


def earlier(config: Config) -> StagedDirectories:
    """Return the leader's takeover, started before ZooKeeper's last transactions."""
    assert config.data_dir is not None
    reading = open_history(config.data_dir, until=read_state(config.data_dir).machine.zxid - 20)
    prepared = StagedDirectories(config, reading, resume=True)
    reading.catch_up()
    return prepared
