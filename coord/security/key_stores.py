"""Reads key stores and trust stores (PEM, PKCS12, JKS), and reports when their certificates expire.

The format is detected from a file's content. The package `cryptography` is imported only for PKCS12 and for
keys in JKS. Except in `read_jks`, errors are `ConfigError`. They name the file, and never show a password or
a key.
"""

from __future__ import annotations

import hashlib
import hmac
import re
import secrets
import ssl
from binascii import a2b_base64
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from io import BytesIO
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import TYPE_CHECKING, Final, NamedTuple

from coord.errors import ConfigError, how_to_install
from coord.internal.patterns import repeated
from coord.internal.user_files.text_files import SAVE_AS_UTF_8, decode_text, is_utf_16
from coord.internal.user_files.unreadable_files import read_config_file
from coord.security.certificates import (
    der_sequence,
    format_distinguished_name,
    is_certificate,
    issuer_in,
    parse_revocation_list,
    subject_in,
    subject_of,
    validity_of,
)
from coord.security.tls_settings import Store, StoreKind, TlsSettings
from coord.security.tls_settings import kind_of as kind_of

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
    from cryptography.hazmat.primitives.serialization.pkcs12 import PKCS12Certificate

JKS: Final = b"\xfe\xed\xfe\xed"
JCEKS: Final = b"\xce\xce\xce\xce"
_JAVA_MAGIC: Final = (JKS, JCEKS)
_BLOCK: Final = re.compile(
    rb"-----BEGIN (?P<label>[A-Z0-9 ]+)-----(?P<body>%b)-----END (?P=label)-----"
    % repeated("[^-]+|-(?!----)").encode()
)
_JOINED: Final = re.compile(rb"-----END [A-Z0-9 ]+-----[ \t]*-----BEGIN ")
"""Matches the result of `cat key.pem certificate.pem` if the first file has no final newline."""
_CERTIFICATE: Final = (b"CERTIFICATE", b"X509 CERTIFICATE", b"TRUSTED CERTIFICATE")
_PRIVATE_KEY: Final = b"PRIVATE KEY"
_REVOKED: Final = b"X509 CRL"
_NEEDS_LIBRARIES: Final = f"needs cryptography: {how_to_install('tls')}"


@dataclass(frozen=True)
class PemFiles:
    """A private key and its certificates, as OpenSSL reads them."""

    certificates: Path
    key: Path
    password: str = field(repr=False)


class _Contents(NamedTuple):
    """The contents of a PKCS12 or JKS file. All certificates are in DER."""

    key: PrivateKeyTypes | None
    chain: tuple[bytes, ...]
    """The key's own certificate, followed by those of its CAs."""
    trusted: tuple[bytes, ...]


@contextmanager
def as_pem(store: Store) -> Iterator[PemFiles]:
    """Yield the store's key and certificates as PEM files, which may be deleted at the end of the block.

    A key that is written to a temporary file is encrypted with a random password.
    """
    data = read_config_file(store.file)
    if _kind_in(data, store.file) is StoreKind.PEM:
        yield _checked_pem(data, store)
        return
    contents = _contents(data, store)
    if contents.key is None:
        raise ConfigError(f"{store.file}: has no private key")
    password = secrets.token_hex()
    certificates = "".join(map(ssl.DER_cert_to_PEM_cert, contents.chain)).encode("ascii")
    with _temporary(_encrypted(contents.key, password) + certificates, store.file) as file:
        yield PemFiles(file, file, password)


def certificate_chain(store: Store) -> list[bytes]:
    """Return the certificate of the store's key and those of its CAs, in DER."""
    data = read_config_file(store.file)
    if _kind_in(data, store.file) is StoreKind.PEM:
        return _certificates(data, store.file)
    return list(_contents(data, store).chain)


def trusted_certificates(store: Store) -> list[bytes]:
    """Return the certificates of a trust store, in DER. There is at least one."""
    data = read_config_file(store.file)
    if is_certificate(data):
        return [data]
    if _kind_in(data, store.file) is StoreKind.PEM:
        certificates = _certificates(data, store.file)
    else:
        contents = _contents(data, store)
        certificates = list(contents.trusted)
    if not certificates:
        raise ConfigError(f"{store.file}: has no certificate to trust")
    return certificates


def has_private_key(store: Store) -> bool:
    data = read_config_file(store.file)
    if is_certificate(data):
        return False
    if _kind_in(data, store.file) is StoreKind.PEM:
        return any(label.endswith(_PRIVATE_KEY) for label, _ in _blocks(data))
    return _contents(data, store).key is not None


def has_revocation_list(store: Store) -> bool:
    """Return whether the store has a certificate revocation list (CRL). Only PEM files can have one."""
    return bool(revocation_lists_of(store))


def revokes_any(store: Store) -> bool:
    """Return whether any readable revocation list in the store contains a certificate."""
    for data in revocation_lists_of(store):
        with suppress(ValueError):
            if parse_revocation_list(data).revokes:
                return True
    return False


def revocation_lists_of(store: Store) -> list[bytes]:
    """Return the store's revocation lists in DER. A damaged one may be returned as empty bytes."""
    lists = []
    for label, body in _blocks(read_config_file(store.file)):
        if label == _REVOKED:
            try:
                lists.append(a2b_base64(body))
            except ValueError:
                lists.append(b"")
    return lists


# -- files --------------------------------------------------------------------------------------------


@contextmanager
def _temporary(data: bytes, source: Path) -> Iterator[Path]:
    with ExitStack() as stack:
        try:
            file = stack.enter_context(NamedTemporaryFile(suffix=".pem"))
            file.write(data)
            file.flush()
        except OSError as error:
            why = f"cannot write the temporary file that is needed to load it: {error.strerror}"
            raise ConfigError(f"{source}: {why}") from None
        yield Path(file.name)


def _password(store: Store) -> str:
    if store.password_file is None:
        return store.password
    try:
        text = decode_text(read_config_file(store.password_file), str(store.password_file))
        text.encode()
    except UnicodeEncodeError:
        raise ConfigError(f"{store.password_file}: the password is not valid UTF-8") from None
    except ValueError as error:
        raise ConfigError(str(error)) from None
    return text.rstrip("\r\n")


def _kind_in(data: bytes, file: Path) -> StoreKind:
    if data.startswith(_JAVA_MAGIC):
        return StoreKind.JKS
    if b"-----BEGIN " in data:
        return StoreKind.PEM
    try:
        outer = der_sequence(data)
    except ValueError:
        outer = []
    if outer and outer[0].content == b"\x03":  # the version of PKCS12
        return StoreKind.PKCS12
    if is_utf_16(data[:3]):
        raise ConfigError(f"{file}: {SAVE_AS_UTF_8}")
    raise ConfigError(f"{file}: is not a PEM, PKCS12 or JKS file")


# -- PEM ----------------------------------------------------------------------------------------------


def _blocks(data: bytes) -> Iterator[tuple[bytes, bytes]]:
    for block in _BLOCK.finditer(data):
        yield block["label"], block["body"]


def _certificates(data: bytes, file: Path) -> list[bytes]:
    certificates = []
    for label, body in _blocks(data):
        if label in _CERTIFICATE:
            try:
                certificates.append(a2b_base64(body))
            except ValueError:
                certificates.append(b"")
            if not is_certificate(certificates[-1]):
                raise ConfigError(f"{file}: certificate {len(certificates)} is damaged")
    return certificates


def _checked_pem(data: bytes, store: Store) -> PemFiles:
    """Check that there are a key and a certificate, because OpenSSL's errors do not say what is missing."""
    certificates = _certificates(data, store.file)
    if not certificates:
        raise ConfigError(f"{store.file}: has no certificate")
    key_file = store.key_file or store.file
    key_data = read_config_file(key_file) if store.key_file else data
    for file, content in (store.file, data), (key_file, key_data):
        if joined := _JOINED.search(content):
            line = content.count(b"\n", 0, joined.start()) + 1
            raise ConfigError(f"{file}:{line}: a line break is missing before -----BEGIN")
    keys = [(label, body) for label, body in _blocks(key_data) if label.endswith(_PRIVATE_KEY)]
    if not keys:
        raise ConfigError(f"{key_file}: has no private key")
    label, body = keys[0]
    password = _password(store)
    if not password and (label.startswith(b"ENCRYPTED") or b"ENCRYPTED" in body):
        raise ConfigError(f"{key_file}: the private key is encrypted, but no password was given")
    return PemFiles(store.file, key_file, password)


# -- PKCS12 and JKS -------------------------------------------------------------------------------------


def _contents(data: bytes, store: Store) -> _Contents:
    kind = _kind_in(data, store.file)
    read: Callable[[bytes, str], _Contents] = _jks_contents if kind is StoreKind.JKS else _pkcs12_contents
    if store.key_file is not None:
        raise ConfigError(
            f"{store.file}: a {kind.value} file contains its own private key, so {store.key_file} cannot be "
            "used"
        )
    try:
        return read(data, _password(store))
    except ImportError:
        raise ConfigError(f"{store.file}: a {kind.value} file {_NEEDS_LIBRARIES}") from None
    except _Unreadable as error:
        raise ConfigError(f"{store.file}: {error}") from None
    except Exception as error:  # for a damaged file, the libraries raise errors of many kinds
        why = f"the file is damaged or uses an unsupported feature ({type(error).__name__})"
        raise ConfigError(f"{store.file}: {why}") from None


class _Unreadable(Exception):
    """The store cannot be read. The message gives the reason, but not the file."""


def _pkcs12_contents(data: bytes, password: str) -> _Contents:
    from cryptography.hazmat.primitives.serialization import pkcs12

    for secret in [password.encode()] if password else [b"", None]:  # there are two ways to have no password
        try:
            parsed = pkcs12.load_pkcs12(data, secret)
        except ValueError:
            continue
        others = [(_der(extra), extra.friendly_name) for extra in parsed.additional_certs]
        if parsed.cert is None:
            return _Contents(parsed.key, (), tuple(certificate for certificate, _ in others))
        trusted = tuple(certificate for certificate, name in others if _is_trusted(certificate, name))
        return _Contents(parsed.key, _chain(_der(parsed.cert), [extra for extra, _ in others]), trusted)
    raise _Unreadable("the password is wrong, or the file is damaged")


def _is_trusted(certificate: bytes, name: bytes | None) -> bool:
    """In a store that also has a key, return whether a certificate is a trusted entry rather than a part of
    the key's chain. Java names the certificates of a chain after their subjects."""
    return name is not None and name.decode("utf-8", "replace").lower() != subject_of(certificate).lower()


def _chain(own: bytes, others: list[bytes]) -> tuple[bytes, ...]:
    """Return the key's own certificate, that of its issuer, and so on, as far as the store has them."""
    chain = [own]
    while issuers := [
        extra for extra in others if subject_in(extra) == issuer_in(chain[-1]) and extra not in chain
    ]:
        chain.append(issuers[0])
    return tuple(chain)


def _der(entry: PKCS12Certificate) -> bytes:
    from cryptography.hazmat.primitives.serialization import Encoding

    return entry.certificate.public_bytes(Encoding.DER)


def _jks_contents(data: bytes, password: str) -> _Contents:
    if data.startswith(JCEKS):
        raise _Unreadable("JCEKS cannot be read; convert it: keytool -importkeystore -deststoretype PKCS12 …")
    try:
        parsed = read_jks(data, password)
    except WrongPassword as error:
        raise _Unreadable(str(error)) from None
    trusted = tuple(parsed.trusted)
    if not parsed.keys:
        return _Contents(None, (), trusted)
    from cryptography.hazmat.primitives.serialization import load_der_private_key

    # Validating an RSA key takes 0.2 s, and OpenSSL compares the key with its certificate anyway.
    key = load_der_private_key(parsed.keys[0].pkcs8, None, unsafe_skip_rsa_key_validation=True)
    return _Contents(key, parsed.keys[0].chain, trusted)


def _encrypted(key: PrivateKeyTypes, password: str) -> bytes:
    from cryptography.hazmat.primitives.serialization import (
        BestAvailableEncryption,
        Encoding,
        PrivateFormat,
    )

    protection = BestAvailableEncryption(password.encode())
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, protection)


# -- the JKS format ------------------------------------------------------------------------------------

_JKS_PRIVATE_KEY, _JKS_CERTIFICATE = 1, 2
_SALT_BYTES = _HASH_BYTES = 20
_WHITENER: Final = b"Mighty Aphrodite"  # A fixed string that Java includes in the checksum.


class WrongPassword(ValueError):
    """The password of the file, or of a key in it, is wrong."""


class JksKey(NamedTuple):
    pkcs8: bytes
    """The unencrypted private key in DER."""
    chain: tuple[bytes, ...]
    """The key's own certificate followed by those of its CAs, in DER."""


class JksStore(NamedTuple):
    keys: list[JksKey]
    trusted: list[bytes]


def read_jks(data: bytes, password: str) -> JksStore:
    """Parse Java's JKS format. Raises `WrongPassword`, and another `ValueError` if the file is damaged.

    The only library for JKS needs a C compiler, and the format is small and has not changed since 1998.
    """
    secret = password.encode("utf-16-be")
    body, checksum = data[:-_HASH_BYTES], data[-_HASH_BYTES:]
    if not hmac.compare_digest(hashlib.sha1(secret + _WHITENER + body).digest(), checksum):
        raise WrongPassword("the password is wrong, or the file is damaged")
    fields = _Fields(body)
    magic = fields.take(4)
    version = fields.number(4)
    count = fields.number(4)
    if magic != JKS or version not in (1, 2):
        raise ValueError("not a JKS file")
    store = JksStore([], [])
    for _ in range(count):
        tag = fields.number(4)
        fields.take(fields.number(2))  # The alias.
        fields.take(8)  # The creation time.
        if tag == _JKS_PRIVATE_KEY:
            protected = fields.take(fields.number(4))
            chain = tuple(fields.certificate(version) for _ in range(fields.number(4)))
            store.keys.append(JksKey(_decrypt_key(protected, secret), chain))
        elif tag == _JKS_CERTIFICATE:
            store.trusted.append(fields.certificate(version))
        else:
            raise ValueError(f"unknown entry type {tag}")
    return store


def _decrypt_key(protected: bytes, secret: bytes) -> bytes:
    """Decrypt a key, which is XORed with a chain of hashes of the password and the previous hash."""
    _, encrypted = der_sequence(protected)
    salt, body = encrypted.content[:_SALT_BYTES], encrypted.content[_SALT_BYTES:-_HASH_BYTES]
    stream = bytearray()
    link = salt
    while len(stream) < len(body):
        link = hashlib.sha1(secret + link).digest()
        stream += link
    key = bytes(byte ^ mask for byte, mask in zip(body, stream, strict=False))
    if not hmac.compare_digest(hashlib.sha1(secret + key).digest(), encrypted.content[-_HASH_BYTES:]):
        raise WrongPassword("the private key's password differs from the key store's password")
    return key


class _Fields(BytesIO):
    """Reads consecutive big-endian integers and byte strings."""

    def take(self, count: int) -> bytes:
        data = self.read(count)
        if len(data) != count:
            raise ValueError("the file is truncated")
        return data

    def number(self, size: int) -> int:
        return int.from_bytes(self.take(size), "big")

    def certificate(self, version: int) -> bytes:
        if version == 2:
            self.take(self.number(2))  # The certificate type, which is "X.509".
        return self.take(self.number(4))


# -- validity periods ----------------------------------------------------------------------------------

EXPIRED: Final = "certificate expired: %s, on %s"
WARNING_PERIOD: Final = timedelta(days=30)


class Validity(NamedTuple):
    """The validity period of a certificate or a revocation list. Instances sort by expiry."""

    not_after: datetime
    not_before: datetime
    file: Path
    subject: str
    kind: str = "certificate"
    """Either ``certificate`` or ``revocation list``. Once a list has expired, no certificate is accepted."""

    @property
    def warning_period(self) -> timedelta:
        """How long before the expiry to warn. CRLs last only days or weeks, and are renewed early."""
        return WARNING_PERIOD if self.kind == "certificate" else (self.not_after - self.not_before) / 4


def validities_of(settings: TlsSettings) -> list[Validity]:
    """Return the validity of this side's certificates, the trusted certificates and the revocation lists in
    use. Those with unreadable dates are omitted; OpenSSL does not accept them either."""
    validities = list[Validity]()
    own = [(settings.key_store, certificate_chain), (settings.connecting_key_store, certificate_chain)]
    for store, read in (*own, (settings.trust_store, trusted_certificates)):
        if store is None:
            continue
        for certificate in read(store):
            with suppress(ValueError):
                begins, ends = validity_of(certificate)
                validities.append(Validity(ends, begins, store.file, subject_of(certificate)))
    if settings.check_revoked and settings.trust_store is not None:
        validities += _revocation_lists(settings.trust_store)
    return validities


def _revocation_lists(store: Store) -> Iterator[Validity]:
    for data in revocation_lists_of(store):
        with suppress(ValueError):
            issuer, begins, ends, _ = parse_revocation_list(data)
            if ends is not None:
                yield Validity(ends, begins, store.file, format_distinguished_name(issuer), "revocation list")


def in_utc(moment: datetime) -> str:
    return f"{moment:%Y-%m-%d %H:%M} UTC"
