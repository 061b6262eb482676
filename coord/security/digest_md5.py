"""The SASL mechanism DIGEST-MD5 (RFC 2831), for clients and servers. Sans-I/O.

The caller supplies the random nonces, and passes each side's token to the other side's `step`, starting with
the client. The password is never sent: both sides prove that they know it, the server last. As in ZooKeeper,
the messages that follow are neither signed nor encrypted.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from hashlib import md5
from hmac import compare_digest
from typing import Final, NamedTuple

from coord.security.sasl_settings import SaslFailed

TOKEN_BYTES_MAX: Final = 4096
"""The maximum size of a token, as in the RFC."""

SERVICE: Final = "zookeeper"
REALM: Final = "zk-sasl-md5"
"""ZooKeeper uses this fixed name both as the realm and in place of the server's host name."""

_NONCE_COUNT: Final = b"00000001"
_DIRECTIVE = re.compile(
    rb"""[\s,]*+ (?P<key> [^\s,="]++ ) \s*+ = \s*+
         (?: "(?P<quoted> (?> (?: [^"\\] | \\. )* ) )" | (?P<plain> [^\s,"]*+ ) )
         \s*+ (?= , | \Z )""",
    re.VERBOSE | re.DOTALL,
)


class DigestServer:
    """The server's side of one exchange. `users` maps user names to passwords."""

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
        """Return the challenge, and in the second step the server's proof. Raises `SaslFailed`."""
        self._steps += 1
        if self._steps == 1:  # ZooKeeper ignores the first token, too
            realm = _quoted(self._realm.encode())
            nonce = _quoted(self._nonce)
            return b"realm=%b,nonce=%b,charset=utf-8,algorithm=md5-sess" % (realm, nonce)
        if self._steps > 2:
            raise SaslFailed("received a token after the end of the exchange")
        return self._verify(_directives(token))

    def _verify(self, directives: Mapping[str, bytes]) -> bytes:
        self._check(directives)
        user = _text(directives, "username")
        uri = directives["digest-uri"]
        cnonce = directives["cnonce"]
        authzid = directives.get("authzid")
        if authzid and authzid != directives["username"]:
            raise SaslFailed(f"user {_for_log(user)} asks to act as another user")
        password = self._users.get(user)
        # Check an unknown user, too, so that the timing does not reveal which users exist.
        for secret in _secrets(user, self._realm, password or ""):
            proof = _Proof(secret, self._nonce, cnonce, authzid)
            if (
                compare_digest(proof.of(b"AUTHENTICATE:" + uri), directives["response"])
                and password is not None
            ):
                self.user = user
                return b"rspauth=" + proof.of(b":" + uri)
        if password is not None:
            raise SaslFailed(f"wrong password for user {_for_log(user)}")
        raise SaslFailed(f"unknown user {_for_log(user)}")

    def _check(self, directives: Mapping[str, bytes]) -> None:
        """Raise `SaslFailed` unless the response fits the challenge. ZooKeeper ignores the URI's case."""
        for key in ("username", "realm", "nonce", "cnonce", "digest-uri", "response"):
            if not directives.get(key):
                raise SaslFailed(f"the response has no {key}")
        expected = {"realm": self._realm.encode(), "nonce": self._nonce, "nc": _NONCE_COUNT, "qop": b"auth"}
        for key, value in expected.items():
            if directives.get(key, value) != value:
                raise SaslFailed(f"the response's {key} is not {_for_log(value.decode())}")
        if directives["digest-uri"].lower() != self._uri.lower().encode():
            raise SaslFailed(f"the response is for a service other than {self._uri}")


class DigestClient:
    """The client's side of one exchange."""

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
        """Return the empty initial token, then the response to the challenge, and finally None once the
        server has proved that it knows the password. Raises `SaslFailed`."""
        self._steps += 1
        if self._steps == 1:
            return b""
        directives = _directives(token)
        if self._steps == 2:
            return self._respond(directives)
        proven = compare_digest(directives.get("rspauth", b""), self._expected)
        if self._steps > 3 or not self._expected or not proven:
            raise SaslFailed("the server did not prove that it knows the password")
        self.user = self._name
        return None

    def _respond(self, directives: Mapping[str, bytes]) -> bytes:
        nonce = directives.get("nonce")
        realm = _text(directives, "realm")
        if not nonce or directives.get("algorithm") != b"md5-sess":
            raise SaslFailed("the server does not support DIGEST-MD5")
        if b"auth" not in re.split(rb"[\s,]+", directives.get("qop", b"auth")):
            raise SaslFailed("the server requires signed or encrypted messages")
        proof = _Proof(_secrets(self._name, realm, self._password)[0], nonce, self._cnonce, None)
        self._expected = proof.of(b":" + self._uri)
        return (
            b"charset=utf-8,username=%b,realm=%b,nonce=%b,nc=%b,cnonce=%b,digest-uri=%b,response=%b,qop=auth"
            % (
                _quoted(self._name.encode()),
                _quoted(realm.encode()),
                _quoted(nonce),
                _NONCE_COUNT,
                _quoted(self._cnonce),
                _quoted(self._uri),
                proof.of(b"AUTHENTICATE:" + self._uri),
            )
        )


# -- digests -------------------------------------------------------------------------------------------


class _Proof(NamedTuple):
    """The inputs from which both sides compute their digests. `of` returns the digest for the RFC's A2."""

    secret: bytes
    nonce: bytes
    cnonce: bytes
    authzid: bytes | None

    def of(self, a2: bytes) -> bytes:
        a1 = b":".join(
            (self.secret, self.nonce, self.cnonce) + ((self.authzid,) if self.authzid is not None else ())
        )
        return _hex(b":".join((_hex(a1), self.nonce, _NONCE_COUNT, self.cnonce, b"auth", _hex(a2))))


def _secrets(user: str, realm: str, password: str) -> list[bytes]:
    """Return the hashes that a client may have computed from the password. The RFC and Java encode each part
    in Latin-1 if possible, and that hash comes first. Other clients, such as kazoo, always use UTF-8."""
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
    return md5(text, usedforsecurity=False).digest()  # Without this flag, FIPS systems refuse MD5.


def _hex(text: bytes) -> bytes:
    return _md5(text).hex().encode()


# -- tokens -------------------------------------------------------------------------------------------


def _directives(token: bytes) -> dict[str, bytes]:
    """Parse ``key=value,key="value"``. Raises `SaslFailed`."""
    if len(token) > TOKEN_BYTES_MAX:
        raise SaslFailed(f"expected a token of at most {TOKEN_BYTES_MAX} bytes, got {len(token)}")
    parsed: dict[str, bytes] = {}
    token = token.rstrip(b" \t\r\n,")
    position = 0
    while position < len(token):
        match = _DIRECTIVE.match(token, position)
        if match is None:
            raise SaslFailed("the token is not a DIGEST-MD5 token")
        key = match["key"].decode("latin-1").lower()
        if key in parsed:
            raise SaslFailed(f"two values for {_for_log(key)}")
        quoted = match["quoted"]
        parsed[key] = match["plain"] if quoted is None else re.sub(rb"\\(.)", rb"\1", quoted, flags=re.DOTALL)
        position = match.end()
    return parsed


def _text(directives: Mapping[str, bytes], key: str) -> str:
    try:
        return directives.get(key, b"").decode()
    except UnicodeDecodeError:
        raise SaslFailed(f"the {key} is not UTF-8") from None


def _quoted(value: bytes) -> bytes:
    return b'"%b"' % re.sub(rb'(["\\])', rb"\\\1", value)


def _for_log(name: str) -> str:
    """Quote a name from the peer for a log message, on one line and with a limited length."""
    return ascii(name if len(name) <= 64 else name[:64] + "…")
