"""The server's replies to SASL requests, and the consequences of a failure, match ZooKeeper's."""

from __future__ import annotations

import pytest

from coord.errors import ErrorCode, ProtocolError
from coord.replica.clients.sasl import SaslAnswer, SaslExchange
from coord.security.digest_md5 import DigestClient
from coord.security.sasl_mechanisms import sasl_mechanism
from coord.security.sasl_settings import SaslSettings
from coord.wire.jute import NULL, Reader, pack_buffer
from coord.wire.records import Id

USERS = {"bob": "bob secret", "super": "adminsecret"}
ADDRESS = Id("ip", "127.0.0.1")


def authenticate(settings: SaslSettings, user: str, password: str) -> SaslAnswer:
    """The server's last answer to a client."""
    exchange = SaslExchange(settings, sasl_mechanism(settings)())
    client = DigestClient(user, password, "1")
    challenge = exchange.answer(pack_buffer(client.step(b"")))
    assert (challenge.err, challenge.identities, challenge.closes) == (0, (), False)
    return exchange.answer(pack_buffer(client.step(Reader(challenge.body).read_buffer() or b"")))


@pytest.mark.parametrize(
    ("user", "identities"),
    [("bob", (Id("sasl", "bob"),)), ("super", (Id("sasl", "super"), Id("super", "")))],
)
def test_the_right_password_gives_the_users_identities(user: str, identities: tuple[Id, ...]) -> None:
    settings = SaslSettings(users=USERS, super_users=frozenset({"super"}))
    answer = authenticate(settings, user, USERS[user])
    assert (answer.err, answer.identities, answer.failure, answer.closes) == (0, identities, "", False)
    assert (Reader(answer.body).read_buffer() or b"").startswith(b"rspauth=")


@pytest.mark.parametrize(
    ("settings", "err", "closes"),
    [
        (SaslSettings(users=USERS), ErrorCode.AUTH_FAILED, True),
        (SaslSettings(users=USERS, allow_failed_clients=True), 0, False),
        (SaslSettings(users=USERS, required=True), ErrorCode.SESSION_CLOSED_REQUIRE_SASL_AUTH, True),
        (
            SaslSettings(users=USERS, required=True, allow_failed_clients=True),
            ErrorCode.SESSION_CLOSED_REQUIRE_SASL_AUTH,
            True,
        ),
    ],
)
def test_a_wrong_password_is_refused_with_a_reason(settings: SaslSettings, err: int, closes: bool) -> None:
    answer = authenticate(settings, "bob", "guessed")
    why = "SASL authentication failed: wrong password for user 'bob'"
    assert answer == SaslAnswer(err, NULL, (), why, closes)


def test_a_failed_client_may_continue_but_not_try_again() -> None:
    settings = SaslSettings(users=USERS, allow_failed_clients=True)
    exchange = SaslExchange(settings, sasl_mechanism(settings)())
    exchange.answer(pack_buffer(b""))
    answers = [exchange.answer(pack_buffer(b"")) for _ in range(2)]
    assert [(answer.err, answer.closes) for answer in answers] == [(0, False), (ErrorCode.AUTH_FAILED, True)]


def test_each_exchange_has_its_own_challenge() -> None:
    settings = SaslSettings(users=USERS)
    begin = sasl_mechanism(settings)
    assert len({SaslExchange(settings, begin()).answer(pack_buffer(b"")).body for _ in range(9)}) == 9


def test_a_token_that_cannot_be_decoded() -> None:
    settings = SaslSettings(users=USERS)
    exchange = SaslExchange(settings, sasl_mechanism(settings)())
    with pytest.raises(ProtocolError):
        exchange.answer(b"\0\0\0\x09a")


def test_passwords_are_not_shown() -> None:
    assert "secret" not in repr(SaslSettings(users=USERS))
