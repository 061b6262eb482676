"""A refusal has a form that the client understands. Older clients crash on `QuotaExceeded`, and the C client
on a multi without results."""

import pytest

from coord.errors import ErrorCode
from coord.limits import PATH_BYTES_MAX
from coord.wire.jute import pack_int
from coord.wire.log_entry import Batch
from coord.wire.records import (
    AddWatchRequest,
    MemoryStatus,
    Op,
    PathRequest,
    PathWatchRequest,
    SetWatchesRequest,
    decode_multi_reply,
)
from tests.unit.replica.test_memory_guard import (
    EPHEMERAL,
    Filled,
    check,
    create,
    encoded,
    multi,
    paths,
    set_data,
    watch,
)

CODES = pytest.mark.parametrize(
    ("is_coord", "code"), [(True, ErrorCode.QUOTA_EXCEEDED), (False, ErrorCode.SYSTEM_ERROR)]
)


def open_client(member, *, is_coord):
    client = member.open_client()
    if is_coord:
        client.announce(b"host:1")
        client.receive()
    return client


def ask(client, op, body):
    """Return the error code and the body of the reply."""
    client.send_body(op, body)
    client.member.run_iteration()
    [(header, reply)] = client.receive()
    return header.err, reply


def errors_in(err, reply):
    """Return the codes in a multi's results. Unless its header also has the code, kazoo raises nothing."""
    codes = [code for _, code, _ in decode_multi_reply(reply)]
    assert err == codes[0]
    return codes


@pytest.mark.parametrize(("share", "status"), [(0.8, MemoryStatus.FULL), (0.95, MemoryStatus.EXHAUSTED)])
@pytest.mark.parametrize("write", [encoded(*create("/new")), multi(create("/new"))], ids=["create", "multi"])
def test_a_client_of_coord_is_told_the_state_of_the_memory(share, status, write):
    client = open_client(Filled().measure(share), is_coord=True)
    assert ask(client, *write) == (ErrorCode.QUOTA_EXCEEDED, bytes([status]))


def test_another_client_gets_a_system_error_from_a_full_member():
    client = Filled().measure(0.8).client
    assert ask(client, *encoded(*create("/new"))) == (ErrorCode.SYSTEM_ERROR, b"")
    err, reply = ask(client, *multi(check("/q"), create("/a"), set_data("/q", b"x")))
    assert errors_in(err, reply) == [ErrorCode.SYSTEM_ERROR] * 3


@CODES
def test_the_limit_of_ephemeral_znodes_has_the_clients_code(is_coord, code, monkeypatch):
    monkeypatch.setattr("coord.replica.clients.request_limits.EPHEMERALS_PER_SESSION_MAX", 1)
    client = open_client(Filled(items=0), is_coord=is_coord)
    errors = [ask(client, *encoded(*create(path, mode=EPHEMERAL)))[0] for path in ("/a", "/b")]
    assert errors == [0, code]
    err, reply = ask(client, *multi(create("/c", mode=EPHEMERAL), check("/q")))
    assert errors_in(err, reply) == [code] * 2


WATCHES = {
    "exists": (Op.EXISTS, PathWatchRequest("/q", True)),
    "getData": (Op.GET_DATA, PathWatchRequest("/q", True)),
    "getChildren": (Op.GET_CHILDREN, PathWatchRequest("/empty", True)),
    "long getChildren": (Op.GET_CHILDREN, PathWatchRequest("/q", True)),
    "long getChildren2": (Op.GET_CHILDREN2, PathWatchRequest("/q", True)),
    "addWatch": (Op.ADD_WATCH, AddWatchRequest("/q", 0)),
}


@pytest.mark.sampled
@CODES
@pytest.mark.parametrize("name", WATCHES)
def test_a_refused_watch_has_the_clients_code(name, is_coord, code):
    member = Filled(items=0)
    for first in range(0, 5000 if name.startswith("long") else 0, 100):
        member.write(*multi(*(create(f"/q/{first + number}") for number in range(100))))
    client = open_client(member, is_coord=is_coord)
    watch(client, 3000)
    member.measure(0.86)
    client.send(*WATCHES[name])
    assert client.connection.pipeline.has_long_wait == name.startswith("long")
    assert [(header.err, body) for header, body in client.receive()] == [(code, b"")]
    assert not client.transport.is_closed


@pytest.mark.parametrize("count", [1, 500], ids=["short", "long"])
def test_a_refused_set_watches_keeps_its_code_and_shows_no_zxid(count):
    """A client of coord may not have announced its name yet. Java's would skip the events up to the zxid."""
    member = Filled(items=0)
    watch(member.client, 3000)
    member.measure(0.86).client.send(Op.SET_WATCHES, SetWatchesRequest(0, [], paths(count, 3000), []))
    assert [(header.err, header.zxid) for header, _ in member.client.receive()] == [
        (ErrorCode.QUOTA_EXCEEDED, 0)
    ]
    assert member.client.transport.is_closed


LONG_PATH = create("/" + "a" * PATH_BYTES_MAX)
REFUSED_MULTIS = {
    "long path": ([check("/q"), LONG_PATH, create("/b")], ErrorCode.BAD_ARGUMENTS),
    "member list": ([check("/q"), set_data("/zookeeper/config", b"")], ErrorCode.NO_AUTH),
    "too many operations": ([check("/q")] * 2000, ErrorCode.BAD_ARGUMENTS),
}


@pytest.mark.parametrize("barrier", [[], [encoded(Op.SYNC, PathRequest("/"))]], ids=["at once", "held"])
@pytest.mark.parametrize("name", REFUSED_MULTIS)
def test_a_multi_whose_refusal_is_logged_has_a_result_for_each_operation(name, barrier, monkeypatch):
    monkeypatch.setattr("coord.replica.clients.request_limits.MULTI_OPERATIONS_MAX", 10)
    operations, code = REFUSED_MULTIS[name]
    member = Filled(items=0)
    for request in *barrier, multi(check("/q")), multi(*operations), multi(LONG_PATH):
        member.client.send_body(*request)
    for _ in range(3):
        member.run_iteration()
    replies = [errors_in(header.err, body) for header, body in member.client.receive()[len(barrier) :]]
    assert replies == [[0], [code] * len(operations), [ErrorCode.BAD_ARGUMENTS]]
    assert Batch.decode(member.log[-1]).requests[-1][-1] == pack_int(ErrorCode.BAD_ARGUMENTS)


def test_a_refused_multi_that_is_cut_off_has_one_result():
    """The C client takes an empty list for a success."""
    assert errors_in(*ask(Filled(items=0).client, Op.MULTI, multi(LONG_PATH)[1][:-20])) == [
        ErrorCode.BAD_ARGUMENTS
    ]


def test_a_multi_behind_the_end_of_its_session_gets_no_reply():
    client = Filled(items=0).client
    closing = client.send(Op.CLOSE_SESSION)
    client.send_body(*multi(create("/a")))
    client.member.run_iteration()
    assert [header.xid for header, _ in client.receive()] == [closing]
