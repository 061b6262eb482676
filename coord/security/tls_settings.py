"""What TLS needs to know: certificates, keys, and whom to trust. Reads no files.

The fields are those of ZooKeeper's keys `ssl.*`, and so are the defaults. `ssl.quorum.*` has the same ones,
for the connections between members. Sans-I/O.

Synopsis::

    settings = TlsSettings.from_files(ca="ca.pem", cert="client.pem", key="client.key")
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import Final, Self

from coord.errors import ConfigError


class StoreKind(Enum):
    """The form of a file with keys or certificates."""

    PEM = "PEM"
    PKCS12 = "PKCS12"
    JKS = "JKS"


_KIND_BY_SUFFIX: Final = {".p12": StoreKind.PKCS12, ".pfx": StoreKind.PKCS12, ".jks": StoreKind.JKS}

CONVERT_BCFKS: Final = (
    "only Java's Bouncy Castle can read BCFKS; convert the file with this command, adding Bouncy Castle's "
    "-providerclass and -providerpath options: keytool -importkeystore -srcstoretype BCFKS -srckeystore "
    "{file} -deststoretype PKCS12 -destkeystore {stem}.p12"
)


def kind_of(file: Path) -> StoreKind:
    """Return the form that the file's name suggests: PEM unless it ends in .p12, .pfx or .jks. If the
    content has another form, that counts. Raises `ConfigError` for .bcfks."""
    if file.suffix.lower() == ".bcfks":
        raise ConfigError(f"{file}: {CONVERT_BCFKS.format(file=file, stem=file.stem)}")
    return _KIND_BY_SUFFIX.get(file.suffix.lower(), StoreKind.PEM)


class ClientAuth(Enum):
    """Whether the accepting side asks for the other side's certificate."""

    NEED = "need"
    """A connection without one is refused."""
    WANT = "want"
    """A connection without one is accepted; a bad one is refused."""
    NONE = "none"


@dataclass(frozen=True)
class Store:
    """A file with a private key and its certificates, or with the certificates to trust."""

    file: Path
    kind: StoreKind
    password: str = field(default="", repr=False)
    key_file: Path | None = None
    """the file with the private key, if `file` has only its certificates; both are PEM"""
    password_file: Path | None = None
    """the file with the password; it is read together with `file`, and counts more than `password`"""


@dataclass(frozen=True, kw_only=True)
class TlsSettings:
    """Which certificates a client or server shows, and which ones it accepts. `from_files` is enough for most
    clients."""

    key_store: Store | None = None
    """this side's key and certificates; None: it has none, which only a connecting side can do without"""
    connecting_key_store: Store | None = None
    """another one for the connections that a member opens, if its certificates are for one purpose each"""
    trust_store: Store | None = None
    """the certificates that others' must descend from; None: the system's"""
    client_auth: ClientAuth = ClientAuth.NEED
    protocols: tuple[str, ...] = ("TLSv1.2", "TLSv1.3")
    cipher_suites: tuple[str, ...] = ()
    """by their IANA names, such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256; (): OpenSSL's choice"""
    hostname_verification: bool = True
    """the connecting side checks that the certificate names the host that it wanted"""
    client_hostname_verification: bool = False
    """the accepting side checks that the certificate names the address that the other side has"""
    check_revoked: bool = False
    """certificates are looked up in the revocation lists (CRLs) that the trust store has"""

    @property
    def identifies_clients(self) -> bool:
        """Whether the accepting side can learn who the other side is."""
        return self.client_auth is not ClientAuth.NONE and self.trust_store is not None

    @property
    def demands_certificates(self) -> bool:
        """Whether the accepting side refuses who shows no certificate."""
        return self.client_auth is ClientAuth.NEED

    @classmethod
    def from_files(
        cls,
        *,
        ca: str | Path | None = None,
        cert: str | Path | None = None,
        key: str | Path | None = None,
        password: str = "",
        hostname_verification: bool = True,
    ) -> Self:
        """Return the settings of a client.

        `ca` has the certificates to trust (default: those that the system trusts). `cert` has the client's
        own certificate, and its private key unless that is in `key`; `password` opens the key. The files are
        PEM, PKCS12 (.p12) or JKS; if `ca` is one of the latter two, it needs the same password. Raises
        `ConfigError` if there is a `key` without a `cert`.
        """
        if key is not None and cert is None:
            raise ConfigError(f"{key}: a private key requires its certificate")
        return cls(
            key_store=None if cert is None else _store(cert, password, key),
            trust_store=None if ca is None else _store(ca, password),
            hostname_verification=hostname_verification,
        )


def _store(file: str | Path, password: str, key: str | Path | None = None) -> Store:
    return Store(Path(file), kind_of(Path(file)), password, None if key is None else Path(key))
