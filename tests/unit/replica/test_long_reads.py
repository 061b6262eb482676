"""Expensive reads run in steps, do not delay other clients, and return the same result as in one step."""

from __future__ import annotations

import pytest

from coord.state.acl import OPEN_UNSAFE
from coord.state.reads import LONG_READS, READS
from coord.wire.records import (
    ACL,
    CreateRequest,
    GetDataReply,
    GetEphemeralsRequest,
    Id,
    NumberReply,
    Op,
    PathRequest,
    PathWatchRequest,
    Record,
    SetDataRequest,
    SetWatchesRequest,
    decode_multi_reply,
    encode_multi,
)
from tests.unit.replica.member import FakeClient, Member

CHILDREN = 30


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every read of the test's tree is long, and an iteration has the budget for one step of four znodes."""
    for name, value in {
        "state.tree.READ_STEP": 4,
        "state.tree.PATHS_PER_COST": 1,
        "state.reads.READ_STEP": 4,
        "state.reads.STEP": 4,
        "state.reads.PATHS_PER_COST": 1,
        "state.reads.CHILD_BYTES_PER_COST": 64,
        "replica.clients.connection.CHEAP_COST_MAX": 0,
        "replica.clients.scheduler.ITERATION_BUDGET": 4,
    }.items():
        monkeypatch.setattr(f"coord.{name}", value)


def create(path: str, data: bytes = b"", flags: int = 0) -> CreateRequest:
    return CreateRequest(path, data, OPEN_UNSAFE, flags)


@pytest.fixture
def member() -> Member:
    member = Member()
    talker = member.open_client()
    talker.send(Op.CREATE, create("/big"))
    for number in range(CHILDREN):
        talker.send(Op.CREATE, create(f"/big/{number}"))
    many = tuple(ACL(1, Id("ip", f"10.0.0.{number}")) for number in range(10))
    talker.send(Op.CREATE, CreateRequest("/acl", b"", (*many, *OPEN_UNSAFE), 0))
    member.run_iteration()
    return member


def one_turn(member: Member) -> None:
    member.replica.context.set_time(member.replica.now_ms + 1, member.replica.wall_ms + 1)
    member.replica.scheduler.begin_iteration()
    member.replica.scheduler.run()
    for connection in member.replica.context.take_dirty():
        if connection.transport is not None:
            connection.transport.flush()


def turns_until_answered(member: Member, talker: FakeClient) -> int:
    turns = 0
    while not talker.transport.raw:
        one_turn(member)
        turns += 1
        assert turns < 1000
    return turns


READ_BODIES: dict[Op, Record] = {
    Op.GET_CHILDREN: PathWatchRequest("/big", False),
    Op.GET_CHILDREN2: PathWatchRequest("/big", False),
    Op.GET_ACL: PathRequest("/acl"),
    Op.GET_ALL_CHILDREN_NUMBER: PathRequest("/big"),
    Op.GET_EPHEMERALS: GetEphemeralsRequest("/big"),
}
MULTI_READ = [
    (Op.GET_DATA, PathWatchRequest("/big", False)),
    (Op.GET_CHILDREN, PathWatchRequest("/no", False)),
]


@pytest.mark.parametrize("op", LONG_READS)
def test_the_reply_equals_that_of_a_single_step(op: Op, member: Member) -> None:
    ann = member.open_client()
    for number in range(CHILDREN):
        ann.send(Op.CREATE, create(f"/big/mine{number}", flags=1))
    member.run_iteration()
    ann.receive()
    body = encode_multi(MULTI_READ) if op == Op.MULTI_READ else READ_BODIES[op].encode()
    ann.send_body(op, body)
    assert ann.connection.outstanding == 1, "it waits for its turn"
    ((header, reply),) = ann.receive()
    replica = member.replica
    assert reply == READS[op](replica.machine, replica.watches, ann.connection, body)
    assert header.err == 0


def test_a_multi_read_encodes_a_long_list_in_pieces(member: Member) -> None:
    ann = member.open_client()
    for number in range(100):
        ann.send(Op.CREATE, create(f"/big/{number:020000}"))
        member.run_iteration()
    ann.receive()
    body = encode_multi([*MULTI_READ, (Op.GET_CHILDREN, PathWatchRequest("/big", False)), *MULTI_READ])
    ann.send_body(Op.MULTI_READ, body)
    while not ann.connection.outbox_bytes:
        member.replica.scheduler.run()
    assert ann.connection.outbox_bytes > 2_000_000 > 10 * ann.connection.memory_bytes
    ((_, reply),) = ann.receive()
    assert reply == READS[Op.MULTI_READ](member.replica.machine, member.replica.watches, ann.connection, body)
    assert member.replica.machine.tree.pack_children("/big") in reply


def test_others_are_answered_in_between(member: Member) -> None:
    greedy, ben = [member.open_client() for _ in range(5)], member.open_client()
    for client in greedy:
        client.transport.raw = b""
        client.send(Op.GET_ALL_CHILDREN_NUMBER, PathRequest("/big"))
    one_turn(member)
    ben.transport.raw = b""
    ben.send(Op.EXISTS, PathWatchRequest("/big", False))
    one_turn(member)
    assert ben.transport.raw
    assert not any(client.transport.raw for client in greedy)
    turns = [turns_until_answered(member, client) for client in greedy]
    assert min(turns) >= CHILDREN // 5, "one at a time, each in steps"


def test_writes_behind_a_long_read_wait_for_it(member: Member) -> None:
    """It is answered with what was there before them."""
    ann = member.open_client()
    ann.send(Op.MULTI_READ, None)  # without a body it is refused, and holds up nobody forever
    read = ann.send_body(Op.MULTI_READ, encode_multi(MULTI_READ))
    write = ann.send(Op.SET_DATA, SetDataRequest("/big", b"new", -1))
    again = ann.send_body(Op.MULTI_READ, encode_multi(MULTI_READ))
    for _ in range(3):
        member.run_iteration()
    replies = {header.xid: reply for header, reply in ann.receive()}
    assert list(replies) == [read - 1, read, write, again]
    data = [decode_multi_reply(replies[xid])[0][2] for xid in (read, again)]
    assert [reply.data for reply in data if isinstance(reply, GetDataReply)] == [b"", b"new"]


def test_a_ping_overtakes_it(member: Member) -> None:
    ann = member.open_client()
    ann.transport.raw = b""
    ann.send(Op.GET_ALL_CHILDREN_NUMBER, PathRequest("/big"))
    ann.send(Op.PING, xid=-2)
    one_turn(member)
    (ping, _), (count, body) = ann.receive()
    assert (ping.xid, ping.zxid) == (-2, 0), "its zxid would promise events that are still to come"
    assert count.zxid == member.replica.machine.zxid
    assert NumberReply.from_bytes(body).number == CHILDREN


def test_watches_are_restored_in_steps(member: Member) -> None:
    ann, ben = member.open_client(), member.open_client()
    zxid = member.replica.machine.zxid
    paths = [f"/big/{number}" for number in range(CHILDREN)]
    ann.send(Op.SET_WATCHES, SetWatchesRequest(zxid, paths, [], ["/gone"]))
    one_turn(member)
    assert len(member.replica.watches) < CHILDREN
    ben.send(Op.SET_DATA, SetDataRequest("/big/0", b"new", -1))
    ben.send(Op.SET_DATA, SetDataRequest(f"/big/{CHILDREN - 1}", b"new", -1))
    member.run_iteration()
    events = [header.xid for header, _ in ann.receive()]
    assert events.count(-1) == 3, "each change is told once, whether it came before or after its watch"
    assert len(member.replica.watches) == CHILDREN - 2


def test_a_client_that_leaves_is_forgotten(member: Member) -> None:
    ann, ben = member.open_client(), member.open_client()
    for client in ann, ben:
        client.send(Op.GET_ALL_CHILDREN_NUMBER, PathRequest("/big"))
    one_turn(member)
    ann.transport.close("")
    assert len(ben.receive()) == 1
    assert not member.replica.scheduler.has_work


def test_a_long_read_waits_while_the_member_may_not_answer(member: Member) -> None:
    ann = member.open_client()
    ann.transport.raw = b""
    member.lose_quorum()
    ann.send(Op.GET_ALL_CHILDREN_NUMBER, PathRequest("/big"))
    one_turn(member)
    member.replica.context.mark_leaderless()
    for _ in range(100):
        one_turn(member)
    assert not ann.transport.raw
    assert not member.replica.scheduler.has_work, "it would keep the server busy for nothing"
