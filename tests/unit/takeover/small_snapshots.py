"""Builds a member's state from a small snapshot of ZooKeeper."""

from __future__ import annotations

from pathlib import Path

from coord.operating.takeover.replay import Replay, ZooKeeperHistory
from coord.state.machine import Machine
from coord.storage.zookeeper.snapshot import open_snapshot, write

STATS = "/zookeeper/quota/jobs/zookeeper_stats"
FIELDS = {
    "data": b"",
    "acl": -1,
    "czxid": 1,
    "mzxid": 1,
    "ctime": 1000,
    "mtime": 1000,
    "version": 0,
    "cversion": 5,
    "aversion": 0,
    "owner": 0,
    "pzxid": 1,
}
ZNODES = {
    "": {},
    "/jobs": {},
    "/jobs/zookeeper_stats": {"data": b"mine"},
    "/zookeeper": {},
    "/zookeeper/config": {},
    "/zookeeper/quota": {},
    "/zookeeper/quota/jobs": {},
    "/zookeeper/quota/jobs/zookeeper_limits": {"data": b"count=-1,bytes=-1=;countHardLimit=3"},
    STATS: {"data": b"count=1,bytes=0"},
}


def member(directory: Path, changed: str = "", zxid: int = 9, **fields: object) -> Machine:
    """Return the state of a member whose snapshot has other `fields` in the znode `changed`."""
    znodes = [
        (path, *(FIELDS | own | (fields if path == changed else {})).values()) for path, own in ZNODES.items()
    ]
    write(directory / "snapshot.9", zxid, {}, {}, znodes)
    with open_snapshot(directory / "snapshot.9") as snapshot:
        return ZooKeeperHistory(Replay(snapshot), zxid).state().machine
