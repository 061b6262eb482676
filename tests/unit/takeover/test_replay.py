"""ZooKeeper's transactions, applied to a snapshot."""

from __future__ import annotations

from pathlib import Path

import pytest

from coord.errors import ProtocolError
from coord.operating.takeover.replay import Replay, ZooKeeperHistory
from coord.storage.zookeeper.snapshot import open_snapshot, write
from coord.storage.zookeeper.transaction_log import LogEntry
from coord.wire.jute import pack_int, pack_ustring
from coord.wire.paths import CONFIG
from coord.wire.records import TTL_OWNER, Op
from tests.unit.takeover.test_remote_standby import SESSION, created

DELETE, OPEN_SESSION, CLOSE_SESSION = 2, -10, -11
SET_DATA, SET_ACL = 5, 7


def test_created_and_deleted_znodes_need_no_memory() -> None:
    """coord may follow a ZooKeeper for days."""
    replay = Replay(None)
    history = ZooKeeperHistory(replay, 0)
    history.state()
    for zxid in range(1, 4000, 4):
        path = f"/lock-{zxid}"
        history.add(LogEntry(SESSION + zxid, 0, zxid, 0, OPEN_SESSION, pack_int(4000)))
        history.add(created(path, zxid + 1)._replace(session_id=SESSION + zxid))
        history.add(LogEntry(SESSION, 0, zxid + 2, 0, DELETE, pack_ustring(path)))
        history.add(LogEntry(SESSION + zxid, 0, zxid + 3, 0, CLOSE_SESSION, b""))
    assert replay.changed == {"/"}
    assert not replay.sessions


def test_a_znode_that_was_deleted_and_came_again() -> None:
    replay = Replay(None)
    history = ZooKeeperHistory(replay, 0)
    history.add(LogEntry(SESSION, 0, 1, 0, OPEN_SESSION, pack_int(4000)))
    history.add(created("/a", 2))
    history.state()
    for zxid in (3, 5):
        history.add(LogEntry(SESSION, 0, zxid, 0, DELETE, pack_ustring("/a")))
        history.add(created("/a", zxid + 1))
    history.add(LogEntry(SESSION, 0, 7, 0, DELETE, pack_ustring("/a")))
    assert replay.changed == {"/", "/a"}, "the snapshot has it"


def test_the_last_changes_have_the_acl_of_the_config_but_not_its_data() -> None:
    history = ZooKeeperHistory(Replay(None), 0)
    machine = history.state().machine
    acl = pack_int(1) + pack_int(31) + pack_ustring("ip") + pack_ustring("192.0.2.7")
    members = pack_ustring("server.1=zk1:2888:3888")
    history.add(LogEntry(SESSION, 0, 1, 0, SET_ACL, pack_ustring(CONFIG) + acl + pack_int(1)))
    history.add(LogEntry(SESSION, 0, 2, 0, SET_DATA, pack_ustring(CONFIG) + members + pack_int(1)))
    for body in history.last_changes():
        assert machine.apply(3, 0, 0, Op.LAST_CHANGES, (), body)[0] == 0
    config = machine.tree.nodes[CONFIG]
    assert [entry.id.id for entry in config.acl.entries] == ["192.0.2.7"]
    assert not config.data
    assert machine.tree.fingerprint == history.state().machine.tree.fingerprint


def test_a_request_that_zookeeper_could_not_decode_changes_nothing() -> None:
    """It logs an error with the zxid that it gave out last, or with that of the epoch."""
    history = ZooKeeperHistory(Replay(None), 0)
    for zxid in (1, 2, 2, 3, 1 << 32, (1 << 32) + 1, (1 << 32) + 1):
        kind, body = (-1, pack_int(-5)) if zxid in (history.zxid, 1 << 32) else (OPEN_SESSION, pack_int(4000))
        history.add(LogEntry(SESSION + zxid, 0, zxid, 0, kind, body))
    assert history.zxid == (1 << 32) + 1
    assert len(history.state().machine.sessions) == 4
    with pytest.raises(ProtocolError, match="are missing"):
        history.add(LogEntry(SESSION, 0, (1 << 32) + 1, 0, OPEN_SESSION, pack_int(4000)))


@pytest.mark.parametrize("top_byte", [0x80, 0xFF])
@pytest.mark.parametrize("is_listed", [True, False])
def test_sessions_tell_who_owns_an_ephemeral_znode(tmp_path: Path, top_byte: int, is_listed: bool) -> None:
    """Members 128 and 255 give out ids that look like a time to live. If the session is new, the snapshot may
    have its znode and not the session, which is in the log."""
    owner = (top_byte << 56 | 600_000 << 16 | 1) - (1 << 64)
    path = tmp_path / "snapshot.1"
    row = "/lock", b"", -1, 1, 1, 0, 0, 0, 0, 0, owner, 1
    lasting = "/ttl", b"", -1, 1, 1, 0, 0, 0, 0, 0, TTL_OWNER + 5000, 1
    top = "", b"", -1, 0, 0, 0, 0, 0, 2, 0, 0, 1
    write(path, 1, {owner: 4000} if is_listed else {}, {}, [top, row, lasting])
    with open_snapshot(path) as snapshot:
        replay = Replay(snapshot)
    history = ZooKeeperHistory(replay, 1)
    if not is_listed:
        history.add(LogEntry(owner, 0, 2, 0, OPEN_SESSION, pack_int(4000)))
    tree = history.state().machine.tree
    assert set(tree.ephemerals[owner]) == {"/lock"}
    assert tree.lifetimes == {"/ttl": 5000}
