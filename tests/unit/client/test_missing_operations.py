"""A server that lacks an operation costs the client one connection, and the call fails with a clear error."""

from __future__ import annotations

import pytest
import trio

from coord import EventType, GetData, Resynced, Unimplemented
from coord.client.protocol.calls import Call
from coord.client.protocol.missing_operations import RECHECK_SECONDS
from coord.client.protocol.session import Session
from coord.errors import ConnectionLost, ErrorCode
from coord.wire.frames import pack_frame
from coord.wire.records import ConnectReply, Op, pack_reply_header
from tests.unit.client.scripted import PASSWORD, client_of, open_scripted

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def add_watch(zk):
    async with zk.add_watch("/a"):
        pass


CALLS = {
    Op.ADD_WATCH: add_watch,
    Op.MULTI_READ: lambda zk: zk.multi_read([GetData("/a")]),
    Op.GET_EPHEMERALS: lambda zk: zk.ephemerals(),
    Op.GET_ALL_CHILDREN_NUMBER: lambda zk: zk.count_descendants("/a"),
    Op.CREATE_CONTAINER: lambda zk: zk.create("/a", container=True),
    Op.CREATE_TTL: lambda zk: zk.create("/a", ttl=1),
}


@pytest.mark.sampled
@pytest.mark.parametrize("op", CALLS, ids=lambda op: op.name)
async def test_a_missing_operation_is_sent_only_once(op):
    async with open_scripted() as server, client_of(server) as zk:
        server.unknown = {op, Op.SET_WATCHES2}
        with zk.session.guard() as guard:
            for _ in range(3):
                with pytest.raises(
                    Unimplemented, match=rf"not support {op.title}: .*ZooKeeper 3\.6 or later"
                ):
                    await CALLS[op](zk)
                await zk.set("/a", b"")
                await trio.sleep(RECHECK_SECONDS)
        assert not guard.lost
        assert server.ops() == [op, Op.SET_DATA, Op.SET_DATA, Op.SET_DATA]
        assert server.handshakes == 2


def test_the_refusal_may_overtake_earlier_replies():
    session = Session(10)
    session.attach(0)
    session.receive(pack_frame(ConnectReply(0, 10_000, 1, PASSWORD, False).encode()), 0)
    write, refused, repeated = (
        Call(Op.SET_DATA, b""),
        *(Call(Op.WHO_AM_I, b"", repeatable=True) for _ in "ab"),
    )
    for call in (write, refused, repeated):
        session.submit(call)
    session.outgoing(0)
    with pytest.raises(ConnectionLost, match="whoAmI"):
        session.receive(pack_frame(pack_reply_header(refused.xid, -1, ErrorCode.UNIMPLEMENTED)), 0)
    session.detach()
    assert isinstance(write.error, ConnectionLost)
    assert "ZooKeeper 3.7" in str(refused.error)
    assert isinstance(repeated.error, Unimplemented)


async def test_an_upgraded_server_gets_another_chance():
    async with open_scripted() as server, client_of(server) as zk:
        server.unknown = {Op.GET_EPHEMERALS}
        with pytest.raises(Unimplemented):
            await zk.ephemerals()
        await zk.get("/a")
        server.unknown = set()
        await server.drop()
        await trio.sleep(2 * RECHECK_SECONDS)
        assert await zk.ephemerals() == ["/a"]


async def test_an_operation_that_is_only_disabled_is_sent_again():
    async with open_scripted() as server, client_of(server) as zk:
        server.errors[Op.CREATE_TTL] = ErrorCode.UNIMPLEMENTED
        for _ in range(2):
            with pytest.raises(Unimplemented):
                await zk.create("/a", ttl=1)
        assert server.ops() == [Op.CREATE_TTL] * 2
        assert server.handshakes == 1


async def test_a_persistent_watch_fails_if_the_next_server_cannot_restore_it():
    async with open_scripted() as server, client_of(server) as zk, zk.add_watch("/a") as events:
        with zk.watch() as watch, trio.fail_after(5):
            await zk.get("/b", watch=watch)
            server.unknown = {Op.SET_WATCHES2}
            await server.drop()
            assert await events.receive() == Resynced()
            with pytest.raises(Unimplemented, match="addWatch /a: the server does not support setWatches2"):
                await events.receive()
            await server.wait_for_request(Op.SET_WATCHES)
            await server.notify(EventType.DELETED, "/b")
            assert (await watch.wait()).path == "/b"
        assert server.handshakes == 3


async def test_watches_are_not_removed_from_a_server_that_cannot_do_that():
    async with open_scripted() as server, client_of(server) as zk:
        server.unknown = {Op.REMOVE_WATCHES}
        for _ in range(3):
            with zk.watch() as watch:
                await zk.get("/a", watch=watch)
        await zk.get("/a")
        assert server.ops().count(Op.REMOVE_WATCHES) == 1
