"""The client authenticates with SASL on each connection, before it sends anything else."""

from __future__ import annotations

import pytest

import coord
from coord.client.protocol.calls import Call, ConnectionOpened, SessionState
from coord.client.protocol.sasl import SaslSession, digest_session
from coord.errors import AuthFailed, ConnectionLost, ErrorCode
from coord.limits import FRAME_BYTES_MAX
from coord.security.digest_md5 import DigestServer
from coord.security.sasl_settings import SaslSettings
from coord.testing import embedded_server
from coord.wire.frames import FrameBuffer, pack_frame
from coord.wire.jute import Reader, pack_buffer
from coord.wire.records import SHUTDOWN_NOTICE_ERROR, ConnectReply, Op, RequestHeader, Xid, pack_reply_header


def connect_reply(session_id: int = 7, timeout_ms: int = 12_000) -> bytes:
    return pack_frame(ConnectReply(0, timeout_ms, session_id, bytes(16), False).encode())


def reply(xid: int, err: int = 0, token: bytes | None = None) -> bytes:
    return pack_frame(pack_reply_header(xid, 0, err), pack_buffer(token))


def sent(session: SaslSession) -> list[tuple[int, int, bytes]]:
    """xid, opcode and body of each request that the session sends now."""
    frames = FrameBuffer(FRAME_BYTES_MAX)
    frames.receive(session.outgoing(0))
    return [
        (header.xid, header.op, frame[8:])
        for frame in frames.frames()
        for header in (RequestHeader.from_bytes(frame[:8]),)
    ]


def authenticating(password: str = "secret") -> tuple[SaslSession, Call]:
    """A session that has sent its first SASL request."""
    login = Call(Op.SASL, b"", operation="connect")
    session = digest_session("bob", password, login, 12)
    session.submit(Call(Op.GET_DATA, b"/a", path="/a", operation="get", repeatable=True))
    attach(session)
    return session, login


def attach(session: SaslSession) -> None:
    session.attach(0)
    session.outgoing(0)
    session.receive(connect_reply(), 0)
    assert not session.connected


def authenticate(session: SaslSession) -> None:
    """Play the server."""
    server = DigestServer({"bob": "secret"}, "nonce")
    while not session.connected:
        ((xid, op, body),) = sent(session)
        assert op == Op.SASL
        session.receive(reply(xid, 0, server.step(Reader(body).read_buffer() or b"")), 0)


def test_no_request_is_sent_before_authentication() -> None:
    session, login = authenticating()
    session.add_auth("digest", b"ann:secret", None)
    authenticate(session)
    assert [op for _, op, _ in sent(session)] == [Op.AUTH, Op.GET_DATA]
    assert session.take_outcomes() == [ConnectionOpened(True, set()), login]
    assert (login.finished, login.error) == (True, None)


def test_each_connection_authenticates() -> None:
    session, _ = authenticating()
    for _ in range(2):
        authenticate(session)
        assert session.id == 7
        session.detach()
        attach(session)


@pytest.mark.parametrize(
    ("answer", "message"),
    [
        (reply(1, ErrorCode.AUTH_FAILED), "the server refused the SASL credentials"),
        (
            reply(1, ErrorCode.SESSION_CLOSED_REQUIRE_SASL_AUTH),
            "SASL credentials, and it requires authentication",
        ),
        (reply(1), "SASL: the server does not support DIGEST-MD5"),
    ],
)
def test_a_refused_login_ends_the_session(answer: bytes, message: str) -> None:
    session, login = authenticating()
    with pytest.raises(AuthFailed, match=message):
        session.receive(answer, 0)
    assert session.state is SessionState.AUTH_FAILED
    assert isinstance(login.error, AuthFailed)
    assert message in str(login.error)


def test_a_server_that_refuses_without_disconnecting() -> None:
    """As `allowSaslFailedClients` asks for: it has no proof of its own."""
    session, _ = authenticating("guessed")
    sent(session)
    session.receive(reply(1, 0, DigestServer({}, "nonce").step(b"")), 0)
    with pytest.raises(AuthFailed, match="did not prove"):
        session.receive(reply(2), 0)


def test_a_server_that_shuts_down_meanwhile() -> None:
    session, login = authenticating()
    with pytest.raises(ConnectionLost):
        session.receive(pack_frame(pack_reply_header(Xid.PING, 0, SHUTDOWN_NOTICE_ERROR)), 0)
    session.detach()
    attach(session)
    authenticate(session)
    assert login.finished


# -- with a server ----------------------------------------------------------------------------------------

USERS = SaslSettings(users={"bob": "secret"})


async def test_the_server_knows_the_client_after_each_reconnect() -> None:
    async with (
        embedded_server(sasl=USERS, enforced_schemes=frozenset({"sasl"})) as server,
        coord.connect(server.connect_string, sasl=("bob", "secret"), timeout=30) as zk,
    ):
        await zk.create("/mine", acl=coord.CREATOR_ACL)
        await server.kill()
        await zk.session.state.wait_value(SessionState.SUSPENDED)
        await server.start()
        assert coord.Id("sasl", "bob") in await zk.who_am_i()
        acl, _ = await zk.get_acl("/mine")
        assert [entry.id for entry in acl] == [coord.Id("sasl", "bob")]


async def test_sasl_credentials_can_be_given_in_auth() -> None:
    async with (
        embedded_server(sasl=USERS) as server,
        coord.connect(server.connect_string, auth=[("sasl", "bob:secret"), ("digest", "ann:x")]) as zk,
    ):
        assert {who.scheme for who in await zk.who_am_i()} == {"ip", "sasl", "digest"}


@pytest.mark.parametrize(
    ("settings", "password", "message"),
    [
        ({"sasl": USERS}, "guessed", "connect: the server refused the SASL credentials"),
        ({}, "secret", "connect: SASL: the server does not support DIGEST-MD5"),
    ],
)
async def test_connecting_fails_with_the_reason(
    settings: dict[str, SaslSettings], password: str, message: str
) -> None:
    async with embedded_server(**settings) as server:
        with pytest.raises(AuthFailed, match=message):
            async with coord.connect(server.connect_string, sasl=("bob", password)):
                pass
