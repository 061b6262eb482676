"""Writes the backups and configuration files that the tests of restores and migrations need."""

from __future__ import annotations

from pathlib import Path

import coord
from coord.client.backup import BackupPull
from coord.operating.backups import online_backup
from coord.state.machine import Machine
from coord.storage.backup_file import BackupHeader, BackupReader, encode
from coord.wire.records import CreateMode, CreateSessionRequest, Op
from tests.unit.state.applier import Applier

MEMBERS = "".join(f"server.{number}=127.0.0.1:{number}:1{number};1\n" for number in (1, 2, 3))


def a_backup(path: Path, state: Applier | None = None) -> Applier:
    """Write a backup of the state, or of two znodes in epoch 5. The ephemeral one is of a session whose
    timeout is short."""
    state = state or a_state()
    machine = state.machine
    about = BackupHeader(machine.zxid, 1766224800000, len(machine.tree.nodes), machine.ensemble, "0.1.0")
    path.write_bytes(b"".join(encode(about, machine.snapshot())))
    return state


def a_state() -> Applier:
    state = Applier(zxid=5 << 32)
    state.create("/kept", b"data")
    state.apply(Op.CREATE_SESSION, CreateSessionRequest(500).encode(), 7)
    state.create("/lock", flags=CreateMode.EPHEMERAL, session_id=7)
    return state


def zoo_cfg(directory: Path, my_id: int = 0, *, extra: str = "") -> str:
    """The configuration of a member, or of a standalone server. `extra` is appended to it."""
    data = directory / str(my_id)
    data.mkdir(exist_ok=True)
    (data / "myid").write_text(str(my_id))
    path = directory / f"{my_id}.cfg"
    path.write_text(f"dataDir={data}\nclientPort=1\n{MEMBERS if my_id else ''}{extra}")
    return str(path)


def restored(data: bytes) -> Machine:
    reader = BackupReader(Path("state"))
    machine = Machine.restore(list(reader.feed(data)))
    reader.finish()
    assert reader.header is not None
    assert (reader.header.zxid, reader.header.znodes) == (machine.zxid, len(machine.tree.nodes))
    return machine


async def pull(zk: coord.Client) -> bytes:
    found, pulled = b"", BackupPull(zk)
    while data := await pulled.receive():
        assert len(data) <= online_backup.CHUNK_BYTES
        found += data
    return found
