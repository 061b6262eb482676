"""Writes keys and certificates in the formats of key stores."""

from __future__ import annotations

import ssl
from collections.abc import Iterable
from hashlib import sha1
from pathlib import Path

import trustme
from cryptography import x509
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
    pkcs12,
)

from coord.security.key_stores import kind_of
from coord.security.tls_context import create_server_context
from coord.security.tls_settings import ClientAuth, Store, TlsSettings

PASSWORD = "s3cret word"


def der_of(text: bytes) -> bytes:
    return ssl.PEM_cert_to_DER_cert(text.decode())


class Issued:
    """One key with its certificates, to be written in any form."""

    def __init__(self, authority: trustme.CA) -> None:
        below = authority.create_child_ca()
        leaf = below.issue_cert("127.0.0.1")
        self.key = load_pem_private_key(leaf.private_key_pem.bytes(), None)
        self.chain = [pem.bytes() for pem in leaf.cert_chain_pems]  # its own, and that of `below`
        self.root = authority.cert_pem.bytes()

    def key_pem(self, form: PrivateFormat = PrivateFormat.PKCS8, password: str = "") -> bytes:
        protection = BestAvailableEncryption(password.encode()) if password else NoEncryption()
        return self.key.private_bytes(Encoding.PEM, form, protection)

    def pkcs12(self, password: str, others: Iterable[pkcs12.PKCS12Certificate] = ()) -> bytes:
        above = [x509.load_pem_x509_certificate(pem) for pem in self.chain[1:]]
        protection = BestAvailableEncryption(password.encode()) if password else NoEncryption()
        own = x509.load_pem_x509_certificate(self.chain[0])
        return pkcs12.serialize_key_and_certificates(b"me", self.key, own, [*above, *others], protection)

    def jks(self, password: str, key_password: str = "") -> bytes:
        key = self.key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
        chain = [der_of(pem) for pem in self.chain]
        return jks_of(key, chain, der_of(self.root), password, key_password or password)


def jks_of(key: bytes, chain: list[bytes], trusted: bytes, password: str, key_password: str) -> bytes:
    """A JKS file with one key and one trusted certificate, as Java writes it."""

    def sized(data: bytes, size: int = 4) -> bytes:
        return len(data).to_bytes(size, "big") + data

    def der(tag: int, *parts: bytes) -> bytes:
        content = b"".join(parts)
        return bytes([tag, 0x82]) + sized(content, 2)

    def certificate(data: bytes) -> bytes:
        return sized(b"X.509", 2) + sized(data)

    secret = key_password.encode("utf-16-be")
    link = bytes(range(20))
    stream = b""
    while len(stream) < len(key):
        link = sha1(secret + link).digest()
        stream += link
    hidden = bytes(byte ^ other for byte, other in zip(key, stream, strict=False))
    protected = der(0x04, bytes(range(20)), hidden, sha1(secret + key).digest())
    algorithm = bytes.fromhex("300e060a2b060104012a021101010500")  # Sun's own
    entries = [
        b"\0\0\0\1" + sized(b"me", 2) + bytes(8) + sized(der(0x30, algorithm, protected)),
        len(chain).to_bytes(4, "big") + b"".join(map(certificate, chain)),
        b"\0\0\0\2" + sized(b"ca", 2) + bytes(8) + certificate(trusted),
    ]
    body = b"\xfe\xed\xfe\xed\0\0\0\2\0\0\0\2" + b"".join(entries)
    return body + sha1(password.encode("utf-16-be") + b"Mighty Aphrodite" + body).digest()


def served_with(store: Store) -> ssl.SSLContext:
    """Raises `ConfigError` unless the store's key works."""
    return create_server_context(TlsSettings(key_store=store, client_auth=ClientAuth.NONE))


def write(file: Path, *parts: bytes) -> Store:
    file.write_bytes(b"\n".join(parts))
    return Store(file, kind_of(file), PASSWORD)
