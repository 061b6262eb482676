"""The SASL mechanism DIGEST-MD5 (RFC 2831), for clients and servers. The caller passes in random nonces.

The password is never sent: both sides prove that they know it, the server last. As in ZooKeeper, the messages
that follow are neither signed nor encrypted. Sans-I/O.

Synopsis, with each side's tokens handed to the other::

    token = b""
    server = DigestServer({"bob": "secret"}, nonce)
    client = DigestClient("bob", "secret", cnonce)
    while (token := client.step(token)) is not None:
        token = server.step(token)
    server.user  # "bob"
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from hashlib import md5
from hmac import compare_digest
from typing import Final, NamedTuple

from coord.security.sasl_settings import SaslFailed

TOKEN_BYTES_MAX: Final = 4096
"""The largest token that is read. The RFC has the same limit."""

SERVICE: Final = "zookeeper"
REALM: Final = "zk-sasl-md5"
"""ZooKeeper has the same fixed name in place of each server's host, too."""

_FIRST_USE: Final = b"00000001"
_DIRECTIVE = re.compile(
    rb"""[\s,]*+ (?P<key> [^\s,="]++ ) \s*+ = \s*+
         (?: "(?P<quoted> (?> (?: [^"\\] | \\. )* ) )" | (?P<plain> [^\s,"]*+ ) )
         \s*+ (?= , | \Z )""",
    re.VERBOSE | re.DOTALL,
)


class DigestServer:
    """The server's side. `users` has the passwords."""

    def __init__(
        self, users: Mapping[str, str], nonce: str, *, service: str = SERVICE, realm: str = REALM
    ) -> None:
        self.user = ""
        self._users = users
        self._nonce = nonce.encode()
        self._realm = realm
        self._uri = f"{service}/{realm}"
        self._steps = 0

    def step(self, token: bytes) -> bytes:
        """Return the challenge, then the server's own proof. Raises `SaslFailed`."""
        self._steps += 1
        if self._steps == 1:  # ZooKeeper ignores the first token, too
            realm, nonce = _quoted(self._realm.encode()), _quoted(self._nonce)
            return b"realm=%b,nonce=%b,charset=utf-8,algorithm=md5-sess" % (realm, nonce)
        if self._steps > 2:
            raise SaslFailed("received a token after the end of the exchange")
        return self._verify(_directives(token))

    def _verify(self, given: Mapping[str, bytes]) -> bytes:
        self._check(given)
        user = _text(given, "username")
        uri, cnonce, authzid = given["digest-uri"], given["cnonce"], given.get("authzid")
        if authzid and authzid != given["username"]:
            raise SaslFailed(f"user {_shown(user)} asks to act as another user")
        password = self._users.get(user)
        # An unknown user takes as long as a wrong password.
        for secret in _secrets(user, self._realm, password or ""):
            proof = _Proof(secret, self._nonce, cnonce, authzid)
            if compare_digest(proof.of(b"AUTHENTICATE:" + uri), given["response"]) and password is not None:
                self.user = user
                return b"rspauth=" + proof.of(b":" + uri)
        raise SaslFailed(
            f"wrong password for user {_shown(user)}"
            if password is not None
            else f"unknown user {_shown(user)}"
        )

    def _check(self, given: Mapping[str, bytes]) -> None:
        """Refuse what does not answer the challenge. ZooKeeper ignores the letter case of the URI."""
        for key in ("username", "realm", "nonce", "cnonce", "digest-uri", "response"):
            if not given.get(key):
                raise SaslFailed(f"the response has no {key}")
        expected = {"realm": self._realm.encode(), "nonce": self._nonce, "nc": _FIRST_USE, "qop": b"auth"}
        for key, value in expected.items():
            if given.get(key, value) != value:
                raise SaslFailed(f"the response's {key} is not {_shown(value.decode())}")
        if given["digest-uri"].lower() != self._uri.lower().encode():
            raise SaslFailed(f"the response is for a service other than {self._uri}")


class DigestClient:
    """The client's side."""

    def __init__(
        self, user: str, password: str, cnonce: str, *, service: str = SERVICE, host: str = REALM
    ) -> None:
        self.user = ""
        self._name = user
        self._password = password
        self._cnonce = cnonce.encode()
        self._uri = f"{service}/{host}".encode()
        self._steps = 0
        self._expected = b""

    def step(self, token: bytes) -> bytes | None:
        """Return the empty token that begins the exchange, then the proof, then None: the server has proved
        that it knows the password, too. Raises `SaslFailed`."""
        self._steps += 1
        if self._steps == 1:
            return b""
        given = _directives(token)
        if self._steps == 2:
            return self._answer(given)
        proven = compare_digest(given.get("rspauth", b""), self._expected)
        if self._steps > 3 or not self._expected or not proven:
            raise SaslFailed("the server did not prove that it knows the password")
        self.user = self._name
        return None

    def _answer(self, given: Mapping[str, bytes]) -> bytes:
        nonce, realm = given.get("nonce"), _text(given, "realm")
        if not nonce or given.get("algorithm") != b"md5-sess":
            raise SaslFailed("the server does not support DIGEST-MD5")
        if b"auth" not in re.split(rb"[\s,]+", given.get("qop", b"auth")):
            raise SaslFailed("the server requires signed or encrypted messages")
        proof = _Proof(_secrets(self._name, realm, self._password)[0], nonce, self._cnonce, None)
        self._expected = proof.of(b":" + self._uri)
        return (
            b"charset=utf-8,username=%b,realm=%b,nonce=%b,nc=%b,cnonce=%b,digest-uri=%b,response=%b,qop=auth"
            % (
                _quoted(self._name.encode()),
                _quoted(realm.encode()),
                _quoted(nonce),
                _FIRST_USE,
                _quoted(self._cnonce),
                _quoted(self._uri),
                proof.of(b"AUTHENTICATE:" + self._uri),
            )
        )


# -- the arithmetic -----------------------------------------------------------------------------------


class _Proof(NamedTuple):
    """What both sides compute from the password and the two nonces."""

    secret: bytes
    nonce: bytes
    cnonce: bytes
    authzid: bytes | None

    def of(self, a2: bytes) -> bytes:
        a1 = b":".join(
            (self.secret, self.nonce, self.cnonce) + ((self.authzid,) if self.authzid is not None else ())
        )
        return _hex(b":".join((_hex(a1), self.nonce, _FIRST_USE, self.cnonce, b"auth", _hex(a2))))


def _secrets(user: str, realm: str, password: str) -> list[bytes]:
    """Return the hashes that a client may have made of the password. By the RFC, and in Java, each part is in
    Latin-1 if possible. Other clients, such as kazoo, always use UTF-8: theirs is the second."""
    parts = (user, realm, password)
    by_rfc = b":".join([_latin_1_or_utf_8(part) for part in parts])
    in_utf_8 = b":".join([part.encode() for part in parts])
    return [_md5(text) for text in dict.fromkeys((by_rfc, in_utf_8))]


def _latin_1_or_utf_8(text: str) -> bytes:
    try:
        return text.encode("latin-1")
    except UnicodeEncodeError:
        return text.encode()


def _md5(text: bytes) -> bytes:
    return md5(text, usedforsecurity=False).digest()  # otherwise some systems have no MD5


def _hex(text: bytes) -> bytes:
    return _md5(text).hex().encode()


# -- tokens -------------------------------------------------------------------------------------------


def _directives(token: bytes) -> dict[str, bytes]:
    """Parse ``key=value,key="value"``. Raises `SaslFailed`."""
    if len(token) > TOKEN_BYTES_MAX:
        raise SaslFailed(f"expected a token of at most {TOKEN_BYTES_MAX} bytes, got {len(token)}")
    found: dict[str, bytes] = {}
    token = token.rstrip(b" \t\r\n,")
    position = 0
    while position < len(token):
        match = _DIRECTIVE.match(token, position)
        if match is None:
            raise SaslFailed("the token is not a DIGEST-MD5 token")
        key = match["key"].decode("latin-1").lower()
        if key in found:
            raise SaslFailed(f"two values for {_shown(key)}")
        quoted = match["quoted"]
        found[key] = match["plain"] if quoted is None else re.sub(rb"\\(.)", rb"\1", quoted, flags=re.DOTALL)
        position = match.end()
    return found


def _text(given: Mapping[str, bytes], key: str) -> str:
    try:
        return given.get(key, b"").decode()
    except UnicodeDecodeError:
        raise SaslFailed(f"the {key} is not UTF-8") from None


def _quoted(value: bytes) -> bytes:
    return b'"%b"' % re.sub(rb'(["\\])', rb"\\\1", value)


def _shown(name: str) -> str:
    """Return a name from the other side for the log: in one line, and not too long."""
    return ascii(name if len(name) <= 64 else name[:64] + "…")
