"""The audit log has one line for each change, with ZooKeeper's fields, and clients cannot forge its lines."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path
from threading import Thread

import pytest
import trio
import trio.testing

from coord import ACL, READ_ACL, CoordError, Id, NoAuth, Perms, connect
from coord.config import Config
from coord.operating.hooks import server_with_hooks
from coord.operating.monitoring.audit_file import audit_file
from coord.replica.audit import Audit
from coord.server.server import Server
from coord.state.acl import OPEN_UNSAFE
from coord.wire.records import AuthPacket, CreateRequest, Op
from recipes import Lock
from tests.unit.replica.member import Member
from tests.unit.replica.test_resumed_sessions import reconnect


async def test_each_change_is_logged_with_its_client(tmp_path: Path, nursery: trio.Nursery) -> None:
    config = Config(client_port=0, client_port_address="127.0.0.1", data_dir=tmp_path, audit_enable=True)
    async with trio.open_nursery() as serving:
        server: Server = await serving.start(server_with_hooks(config).run)
        async with connect(f"127.0.0.1:{server.port}", auth=[("digest", b"ann:secret")]) as zk:
            session = f"0x{zk.session.id:x}"
            await zk.create("/a")
            await zk.create("/a/line\u2028here-", ephemeral=True, sequential=True)
            await zk.set("/a", b"secret data")
            await zk.set_acl(
                "/a",
                [
                    ACL(Perms.READ | Perms.CREATE, Id("world", "anyone")),
                    ACL(Perms.ALL, Id("digest", "ann:hash")),
                ],
            )
            for wrong in zk.create("/a"), zk.delete("/none"), zk.set("/none", b""):
                with pytest.raises(CoordError):
                    await wrong
            async with zk.transaction() as both:
                both.create("/t")
                both.check("/t", 0)
                both.delete("/t")
            failing = zk.transaction()
            failing.create("/t")
            failing.delete("/none")
            with pytest.raises(CoordError):
                await failing.commit()
        async with connect(f"127.0.0.1:{server.port}") as zk:
            with pytest.raises(CoordError):
                await zk.add_auth("sasl", b"x")
        serving.cancel_scope.cancel()
    lines = [
        line.partition(" coord.audit: ")[2] for line in (tmp_path / "audit.log").read_text().splitlines()
    ]
    ann = f"session={session}\tuser=127.0.0.1,ann\tip=127.0.0.1\toperation="
    own = lines[0].partition("\t")[0]
    assert lines[0] == f"{own}\toperation=serverStart\tresult=success"
    assert lines[2].endswith("\tresult=success\tdigest_names=ann")
    assert lines[1].endswith("operation=createSession\tresult=success")
    assert [line.removeprefix(ann).removesuffix("\tdigest_names=ann") for line in lines[2:15]] == [
        "create\tznode=/a\tznode_type=persistent\tresult=success",
        "create\tznode=/a/line\\u2028here-0000000000\tznode_type=ephemeral_sequential\tresult=success",
        "setData\tznode=/a\tresult=success",
        "setAcl\tznode=/a\tacl=world:anyone:cr,digest:ann:x:cdrwa\tresult=success",
        "create\tznode=/a\tznode_type=persistent\tresult=failure",
        "delete\tznode=/none\tresult=failure",
        "setData\tznode=/none\tresult=failure",
        "create\tznode=/t\tznode_type=persistent\tresult=success",
        "delete\tznode=/t\tresult=success",
        "multiOperation\tresult=failure",
        (
            f"session={session}\t{own}\toperation=ephemeralZNodeDeletionOnSessionCloseOrExpire\t"
            "znode=/a/line\\u2028here-0000000000\tresult=success"
        ),
        "closeSession\tresult=success",
        lines[14],
    ]
    assert [line.partition("operation=")[2] for line in lines[14:]] == [
        "createSession\tresult=success",
        "authenticate\tresult=failure",
        "serverStop\tresult=success",
    ]
    assert "secret" not in "".join(lines)


async def test_a_digest_name_cannot_imitate_an_authenticated_user() -> None:
    member = Member()
    lines: list[str] = []
    member.replica.set_audit(Audit(lambda line, _failed: lines.append(line), "coord"))
    client = member.open_client()
    client.send(Op.AUTH, AuthPacket(0, "digest", b"CN=ann,O=Example:anything"))
    client.send(Op.CREATE, CreateRequest("/a", b"", OPEN_UNSAFE, 0))
    member.run_iteration()
    fields = dict(field.split("=", 1) for field in lines[-1].split("\t"))
    assert fields["znode"] == "/a"
    assert fields["user"].split(",")[1:] == [fields["digest_names"]] == ["CN%3Dann%2CO%3DExample"]


async def test_the_no_op_of_a_resumed_session_is_not_logged() -> None:
    member = Member()
    first = member.open_client()
    lines: list[str] = []
    member.replica.set_audit(Audit(lambda line, _failed: lines.append(line), "coord"))
    first.send(Op.CREATE, CreateRequest("/a", b"", OPEN_UNSAFE, 0))
    reconnect(member, first.connection.session_id)  # this one is closed before its no-op is applied
    second = reconnect(member, first.connection.session_id)
    second.send(Op.CREATE, CreateRequest("/b", b"", OPEN_UNSAFE, 0))
    member.run_iteration()
    assert [line.split("\t")[4] for line in lines] == ["znode=/a", "znode=/b"]


async def test_a_rejected_client_may_be_gone_when_its_request_is_applied() -> None:
    member = Member(large_request_threshold=50, large_request_max_bytes=80)
    lines: list[str] = []
    member.replica.set_audit(Audit(lambda line, _failed: lines.append(line), "coord"))
    ann = member.open_client()
    ann.send(Op.CREATE, CreateRequest("/a", bytes(20_000), OPEN_UNSAFE, 0))
    member.flush()
    assert ann.transport.is_closed
    member.run_iteration()
    assert lines[-1].endswith("result=failure")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has /dev/full")
async def test_files_that_cannot_be_written(tmp_path: Path, monkeypatch, caplog) -> None:
    """That is no reason to fill another log. Only the server's user can read those that can be written."""
    monkeypatch.setattr("coord.operating.monitoring.audit_file.FILE_BYTES_MAX", 1000)
    with audit_file(tmp_path / "audit.log") as write:
        for _ in range(100):
            write("x" * 100, False)
    modes = [file.stat().st_mode & 0o777 for file in os.scandir(tmp_path)]
    assert len(modes) > 2
    assert set(modes) == {0o600}
    with audit_file(Path("/dev/full")) as write:
        for _ in range(100):
            write("x", False)
    assert [record.getMessage() for record in caplog.records] == [
        "cannot write the audit log, so lines are being dropped: [Errno 28] No space left on device"
    ]


async def test_a_log_that_cannot_keep_up_says_what_it_has_lost(tmp_path: Path) -> None:
    with audit_file(tmp_path / "audit.log", waiting_max=1) as write:
        for _ in range(20_000):
            write("x", False)
    lines = (tmp_path / "audit.log").read_text().splitlines()
    assert lost_in(lines) > 0
    assert sum(line.endswith(": x") for line in lines) + lost_in(lines) == 20_000


async def test_long_lines_do_not_fill_the_memory_while_the_disk_hangs(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("coord.operating.monitoring.audit_file.WAITING_CHARACTERS_MAX", 200_000)
    pipe = tmp_path / "audit.log"
    os.mkfifo(pipe)
    lines: list[str] = []
    with open(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)) as reader:
        with audit_file(pipe) as write:
            for _ in range(100):
                write("x" * 100_000, False)
            os.set_blocking(reader.fileno(), True)
            disk = Thread(target=lambda: lines.extend(reader))
            disk.start()
        disk.join()
    assert lost_in(lines) > 90
    assert len(lines) - 1 + lost_in(lines) == 100


def test_a_fifo_may_get_its_reader_after_the_start(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    pipe = tmp_path / "audit.log"
    os.mkfifo(pipe)
    with audit_file(pipe) as write:
        assert "is a FIFO without a reader" in caplog.text
        write("early", False)
        with pipe.open() as reader:
            assert reader.readline().endswith(": early\n")


def lost_in(lines: list[str]) -> int:
    return sum(int(line.partition("lost=")[2] or 0) for line in lines)


async def test_a_lock_logs_a_failure_only_if_it_is_refused(tmp_path: Path) -> None:
    config = Config(client_port=0, client_port_address="127.0.0.1", data_dir=tmp_path, audit_enable=True)
    async with trio.open_nursery() as serving:
        server: Server = await serving.start(server_with_hooks(config).run)
        for _ in range(2):
            async with connect(f"127.0.0.1:{server.port}") as zk, Lock(zk, "/lock"):
                pass
        async with connect(f"127.0.0.1:{server.port}") as zk:
            with pytest.raises(NoAuth):
                async with Lock(zk, "/refused", acl=READ_ACL):
                    pass
        serving.cancel_scope.cancel()
    text = (tmp_path / "audit.log").read_text()
    assert text.count("znode_type=implicit_parent") == 1
    (failure,) = [line for line in text.splitlines() if "result=failure" in line]
    assert "operation=multiOperation" in failure


async def test_each_parent_that_a_lock_creates_is_logged(tmp_path: Path) -> None:
    config = Config(client_port=0, client_port_address="127.0.0.1", data_dir=tmp_path, audit_enable=True)
    async with trio.open_nursery() as serving:
        server: Server = await serving.start(server_with_hooks(config).run)
        async with connect(f"127.0.0.1:{server.port}") as zk, Lock(zk, "/orders/7/lock") as grant:
            pass
        serving.cancel_scope.cancel()
    text = (tmp_path / "audit.log").read_text()
    assert re.findall(r"operation=create\tznode=(\S+)\tznode_type=(\w+)\tresult=success", text) == [
        ("/orders", "persistent"),
        ("/orders/7", "implicit_parent"),
        ("/orders/7/lock", "implicit_parent"),
        (grant.path, "ephemeral_sequential"),
    ]


async def test_a_refused_write_of_the_member_list_names_its_znode(tmp_path: Path) -> None:
    config = Config(client_port=0, client_port_address="127.0.0.1", data_dir=tmp_path, audit_enable=True)
    async with trio.open_nursery() as serving:
        server: Server = await serving.start(server_with_hooks(config).run)
        async with connect(f"127.0.0.1:{server.port}") as zk:
            with pytest.raises(NoAuth):
                await zk.set("/zookeeper/config", b"")
        serving.cancel_scope.cancel()
    assert "setData\tznode=/zookeeper/config\tresult=failure" in (tmp_path / "audit.log").read_text()
