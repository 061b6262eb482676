"""DIGEST-MD5: the RFC's example, recorded exchanges, kazoo's library, and every refusal."""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.security.digest_md5 import TOKEN_BYTES_MAX, DigestClient, DigestServer
from coord.security.sasl_settings import SaslFailed
from tests.support.tools import require_module

USERS = {"bob": "bob secret", "zoë": "geheim ß", "李": "密码", 'a "b" \\, c=d': "x"}
NONCE = "hU7NDXm2ZdxLn0hxYpUXGOCS9Yk3xkB0sFk1S1dM"


def exchange(server: DigestServer, client: DigestClient) -> None:
    token = client.step(b"")
    while token is not None:
        token = client.step(server.step(token))


def test_the_example_of_the_rfc() -> None:
    """RFC 2831, section 4."""
    server = DigestServer({"chris": "secret"}, "OA6MG9tEQGm2hh", service="imap", realm="elwood.innosoft.com")
    assert b'realm="elwood.innosoft.com",nonce="OA6MG9tEQGm2hh"' in server.step(b"")
    answer = server.step(
        b'charset=utf-8,username="chris",realm="elwood.innosoft.com",nonce="OA6MG9tEQGm2hh",nc=00000001,'
        b'cnonce="OA6MHXh6VqTrRk",digest-uri="imap/elwood.innosoft.com",'
        b"response=d388dad90d4bbd760a152321f2143af7,qop=auth"
    )
    assert answer == b"rspauth=ea40f60335c427b5527b84dbabcdfffd"
    assert server.user == "chris"

    client = DigestClient("chris", "secret", "OA6MHXh6VqTrRk", service="imap", host="elwood.innosoft.com")
    assert client.step(b"") == b""
    proof = client.step(
        b'realm="elwood.innosoft.com",nonce="OA6MG9tEQGm2hh",qop="auth",algorithm=md5-sess,charset=utf-8'
    )
    assert proof is not None
    assert b"response=d388dad90d4bbd760a152321f2143af7" in proof
    assert client.step(b"rspauth=ea40f60335c427b5527b84dbabcdfffd") is None
    assert client.user == "chris"


@pytest.mark.parametrize("user", USERS)
def test_client_and_server_agree_on_the_user(user: str) -> None:
    server, client = DigestServer(USERS, NONCE), DigestClient(user, USERS[user], 'x"y\\')
    exchange(server, client)
    assert server.user == client.user == user


def test_the_challenge_is_zookeepers() -> None:
    challenge = DigestServer(USERS, NONCE).step(b"what is in the first token has no meaning")
    assert challenge == b'realm="zk-sasl-md5",nonce="%b",charset=utf-8,algorithm=md5-sess' % NONCE.encode()


@pytest.mark.parametrize("user", ["bob", "zoë", "李"])
def test_the_library_of_kazoo(user: str) -> None:
    """As kazoo's `ConnectionHandler._authenticate_with_sasl` calls it. It has all text in UTF-8."""
    puresasl = require_module("puresasl.client")
    server = DigestServer(USERS, NONCE)
    client = puresasl.SASLClient(
        "zk-sasl-md5", "zookeeper", mechanism="DIGEST-MD5", username=user, password=USERS[user]
    )
    challenge = None
    while not client.complete:
        answer = client.process(challenge=challenge)
        if not client.complete:
            challenge = server.step(answer or b"")
    assert server.user == user


def answer_with(**changed: str | None) -> bytes:
    """A client's answer to the challenge, with some values changed, or left out, after it was made."""
    client = DigestClient("bob", "bob secret", "OA6MHXh6VqTrRk")
    client.step(b"")
    answer = client.step(DigestServer(USERS, NONCE).step(b""))
    assert answer is not None
    text = answer.decode()
    for name, value in changed.items():
        key = name.replace("_", "-")
        new = "" if value is None else f"{key}={value},"
        text, found = re.subn(rf'\b{key}=("[^"]*"|[\w-]+),?', lambda _, new=new: new, text)
        assert found == 1
    return text.encode()


def accepts(answer: bytes) -> bool:
    server = DigestServer(USERS, NONCE)
    server.step(b"")
    return server.step(answer).startswith(b"rspauth=") and server.user == "bob"


@pytest.mark.parametrize(
    "answer",
    [
        answer_with(),
        answer_with(qop=None),
        answer_with(charset=None),
        answer_with(nc=None),
        answer_with(qop='"auth"'),
        answer_with() + b',maxbuf=65536,unknown="a,b",,',
        answer_with().replace(b",", b" , \t"),
        answer_with().replace(b"username=", b"USERNAME = "),
    ],
)
def test_valid_responses_are_accepted(answer: bytes) -> None:
    assert accepts(answer)


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (answer_with(digest_uri='"zookeeper/host"'), "a service other than zookeeper/zk-sasl-md5"),
        (answer_with(digest_uri='"ldap/zk-sasl-md5"'), "a service other than zookeeper/zk-sasl-md5"),
        (answer_with(digest_uri=None), "no digest-uri"),
        (answer_with(nc="00000002"), "nc is not '00000001'"),
        (answer_with(realm=None), "no realm"),
        (answer_with(realm='"other"'), "realm is not 'zk-sasl-md5'"),
        (answer_with(qop="auth-int"), "qop is not 'auth'"),
        (answer_with(nonce='"other"'), "nonce is not"),
        (answer_with(cnonce='"other"'), "wrong password for user 'bob'"),
        (answer_with(response="0" * 32), "wrong password for user 'bob'"),
        (answer_with(response=None), "no response"),
        (answer_with(username='"eve"'), "unknown user 'eve'"),
        (answer_with(username='"zo\\n"'), "unknown user 'zon'"),
        (answer_with(username='"' + "x" * 999 + '"'), "unknown user"),
        (answer_with(username=None), "no username"),
        (answer_with() + b',authzid="super"', "user 'bob' asks to act as another user"),
        (answer_with() + b',username="zo\xeb"', "two values for 'username'"),
        (answer_with(username=None) + b',username="zo\xeb"', "the username is not UTF-8"),
        (b"", "no username"),
        (b'username="bob', "not a DIGEST-MD5 token"),
        (b"username", "not a DIGEST-MD5 token"),
        (b'username="bob"x', "not a DIGEST-MD5 token"),
        (b"x" * (TOKEN_BYTES_MAX + 1), "at most 4096 bytes, got 4097"),
    ],
)
def test_invalid_responses_are_refused_with_a_reason(answer: bytes, reason: str) -> None:
    server = DigestServer(USERS, NONCE)
    server.step(b"")
    with pytest.raises(SaslFailed) as failed:
        server.step(answer)
    assert reason in str(failed.value)
    assert len(str(failed.value)) < 200
    assert server.user == ""
    with pytest.raises(SaslFailed, match="after the end"):  # The client gets no second guess.
        server.step(answer_with())
    assert server.user == ""


def test_nothing_follows_a_success() -> None:
    server = DigestServer(USERS, NONCE)
    exchange(server, DigestClient("bob", "bob secret", "1"))
    with pytest.raises(SaslFailed, match="after the end"):
        server.step(b"")


def test_an_exchange_with_zookeepers_client() -> None:
    """Recorded from ZooKeeper 3.8's zkCli on Java 17. The authorization id is part of the hash."""
    server = DigestServer(USERS, "TpFFvsCLrb8LFVXof_TfWItc-x-EYPaZv0stp5t5")
    server.step(b"")
    answer = server.step(
        b'charset=utf-8,username="bob",realm="zk-sasl-md5",nonce="TpFFvsCLrb8LFVXof_TfWItc-x-EYPaZv0stp5t5",'
        b'nc=00000001,cnonce="NdRvmq8O4yowzGdb+ny5DITeIvBExOM85pC9YwlB",digest-uri="zookeeper/zk-sasl-md5",'
        b'maxbuf=65536,response=afd60f39f79a754827acccb8dfd852e8,qop=auth,authzid="bob"'
    )
    assert answer == b"rspauth=76e3561f243f0eb1d791ae2e73eb816d"
    assert server.user == "bob"


@pytest.mark.parametrize(
    ("challenge", "reason"),
    [
        (b"", "does not support DIGEST-MD5"),
        (b'nonce="1",algorithm=md5', "does not support DIGEST-MD5"),
        (b'nonce="1",algorithm=md5-sess,qop="auth-int,auth-conf"', "requires signed or encrypted messages"),
        (b'realm="\xff",nonce="1",algorithm=md5-sess', "realm is not UTF-8"),
    ],
)
def test_a_client_refuses_other_challenges(challenge: bytes, reason: str) -> None:
    client = DigestClient("bob", "bob secret", "1")
    client.step(b"")
    with pytest.raises(SaslFailed, match=reason):
        client.step(challenge)
    with pytest.raises(SaslFailed, match="the server did not prove"):
        client.step(b"")
    assert client.user == ""


@pytest.mark.parametrize("proof", [b"", b"rspauth=" + b"0" * 32])
def test_a_server_must_know_the_password(proof: bytes) -> None:
    client = DigestClient("bob", "bob secret", "1")
    client.step(b"")
    client.step(DigestServer({}, NONCE).step(b""))
    with pytest.raises(SaslFailed, match="the server did not prove"):
        client.step(proof)
    assert client.user == ""


PIECES = [b"username", b"=", b'"', b",", b"\\", b"bob", b"realm", b"nonce", b"response", b" ", b"\xff"]


@given(st.lists(st.sampled_from(PIECES) | st.binary(max_size=2)).map(b"".join))
def test_arbitrary_bytes_are_refused(token: bytes) -> None:
    sides: list[Callable[[bytes], object]] = [
        DigestServer(USERS, NONCE).step,
        DigestClient("a", "b", "c").step,
    ]
    for step in sides:
        step(b"")
        with pytest.raises(SaslFailed):
            step(token)
