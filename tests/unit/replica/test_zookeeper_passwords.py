"""Sessions that Apache ZooKeeper has opened, or must be able to resume, have ZooKeeper's passwords."""

from __future__ import annotations

from pathlib import Path

from coord.config import Config
from coord.operating.backups.new_ensemble import roll_back
from coord.replica.clients.passwords import password_of, zookeeper_password
from coord.replica.interfaces import ConnectionPhase
from coord.state.machine import Machine
from tests.unit.replica.member import FakeClient, Member


def resumed(member: Member, session_id: int, password: bytes) -> FakeClient:
    again = FakeClient(member)
    again.send_connect(session_id, password)
    member.run_iteration()
    return again


def test_the_password_is_the_one_that_zookeeper_computes() -> None:
    assert zookeeper_password(0x0100004CEDF10000).hex() == "7559e68b5e66e43fdbd5e0f2d718640f"


def test_the_option_gives_every_session_zookeepers_password() -> None:
    before = Member(max_feature_level=5)
    [old, quiet] = [before.open_client().connection.session_id for _ in range(2)]
    secret = before.replica.machine.secret
    member = Member(before.log, before.replica.peer.epochs, zookeeper_passwords=True, max_feature_level=5)
    machine = member.replica.machine
    assert (machine.feature_level, machine.sessions.with_zookeeper_password) == (5, {old, quiet})
    first = resumed(member, old, password_of(old, secret)).connect_reply()
    assert (first.session_id, first.password) == (old, zookeeper_password(old))
    assert resumed(member, old, zookeeper_password(old)).connect_reply().session_id == old
    new = member.open_client().connection.session_id
    assert resumed(member, new, zookeeper_password(new)).connect_reply().session_id == new
    again = Machine.restore(machine.snapshot())
    assert (again.sessions.with_zookeeper_password, again.sessions.zookeeper_passwords) == (
        {old, quiet, new},
        True,
    )
    assert again.fingerprint == machine.fingerprint

    off = Member(member.log, member.replica.peer.epochs)
    assert resumed(off, new, zookeeper_password(new)).connect_reply().session_id == new
    assert off.open_client().connection.session_id not in off.replica.machine.sessions.with_zookeeper_password


def test_clients_that_are_connected_when_it_comes_into_force_connect_again() -> None:
    """They learn their password only then."""
    member = Member()
    clients = [member.open_client().connection for _ in range(30)]
    member.replica.machine.sessions.zookeeper_passwords = True
    member.expiry_ticks(1)
    assert sum(client.phase is ConnectionPhase.CLOSED for client in clients) == 20
    member.expiry_ticks(1)
    assert all(client.phase is ConnectionPhase.CLOSED for client in clients)


def test_other_sessions_cannot_be_resumed_with_it() -> None:
    member = Member()
    session_id = member.open_client().connection.session_id
    assert session_id not in member.replica.machine.sessions.with_zookeeper_password
    thief = resumed(member, session_id, zookeeper_password(session_id))
    assert (thief.connection.phase, thief.transport.raw) == (ConnectionPhase.CLOSED, b"")


def test_a_zookeeper_password_is_forgotten_when_its_session_ends() -> None:
    sessions = Machine().sessions
    sessions.add(7, 4000)
    sessions.allow_zookeeper_password((7,))
    sessions.remove(7)
    assert (sessions.with_zookeeper_password, sessions.fingerprint) == (set(), 0)


def test_sessions_of_a_restored_backup_cannot_be_resumed(tmp_path: Path) -> None:
    """Their clients may have released locks since."""
    machine = Machine()
    machine.sessions.add(7, 4000)
    before = machine.sessions.fingerprint
    machine.sessions.allow_zookeeper_password((7,))
    roll_back(Config(data_dir=tmp_path), machine, "token")
    assert (machine.sessions.with_zookeeper_password, machine.sessions.fingerprint) == (set(), before)
