"""Creates an `ssl.SSLContext` from `TlsSettings`, and reloads it when the certificate files change.

Errors are raised as `ConfigError`, and name the file or the setting.
"""

from __future__ import annotations

import re
import ssl
from collections.abc import Callable, Iterable
from math import inf
from pathlib import Path
from typing import Final

from coord.errors import ConfigError
from coord.internal.guest.safe_logger import SafeLogger
from coord.security.key_stores import as_pem, has_revocation_list, trusted_certificates
from coord.security.tls_settings import ClientAuth, Store, TlsSettings

log = SafeLogger("coord.security")

_VERSIONS: Final = {"TLSv1.2": ssl.TLSVersion.TLSv1_2, "TLSv1.3": ssl.TLSVersion.TLSv1_3}
"""Older versions are insecure, and Java has disabled them, too."""
_VERIFY_MODES: Final = {
    ClientAuth.NEED: ssl.CERT_REQUIRED,
    ClientAuth.WANT: ssl.CERT_OPTIONAL,
    ClientAuth.NONE: ssl.CERT_NONE,
}


def create_server_context(settings: TlsSettings) -> ssl.SSLContext:
    """Return the context for incoming connections. It does not check the peers' host names."""
    if settings.key_store is None:
        raise ConfigError("TLS requires a key store with this server's private key and certificate")
    if settings.trust_store is None and settings.client_auth is ClientAuth.NEED:
        raise ConfigError(
            "client certificates are required, but there is no trust store to verify them; add one, or set "
            "clientAuth=none"
        )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    # Renegotiation would let a client force many expensive handshakes. OpenSSL 3 disables it by default.
    context.options |= ssl.OP_NO_RENEGOTIATION
    _choose_protocols(context, settings)
    _load_key(context, settings.key_store)
    context.verify_mode = _VERIFY_MODES[settings.client_auth]
    if settings.trust_store is not None:
        _load_trust_store(context, settings.trust_store, check_revoked=settings.check_revoked)
    return context


def create_client_context(settings: TlsSettings) -> ssl.SSLContext:
    """Return the context for outgoing connections."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    _choose_protocols(context, settings)
    context.check_hostname = settings.hostname_verification
    if key_store := settings.connecting_key_store or settings.key_store:
        _load_key(context, key_store)
    if settings.trust_store is not None:
        _load_trust_store(context, settings.trust_store, check_revoked=settings.check_revoked)
    elif settings.check_revoked:
        raise ConfigError("revocation checks require a trust store that contains the revocation lists")
    else:
        context.load_default_certs()
    return context


# -- certificates -------------------------------------------------------------------------------------


def _load_key(context: ssl.SSLContext, store: Store) -> None:
    with as_pem(store) as pem:
        try:
            context.load_cert_chain(pem.certificates, pem.key, pem.password)
        except (ssl.SSLError, OSError, ValueError) as error:
            raise ConfigError(
                f"{store.key_file or store.file}: {_describe_key_error(error, store)}"
            ) from None


def _describe_key_error(error: Exception, store: Store) -> str:
    reason = getattr(error, "reason", None) or ""
    if reason in ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH"):
        return f"the private key does not match the first certificate in {store.file}"
    if "TOO_SMALL" in reason or "TOO_WEAK" in reason:
        return f"OpenSSL rejects it as too weak ({reason.lower().replace('_', ' ')})"
    if store.password or store.password_file:
        return "the password of its private key is wrong, or the key is damaged"
    return f"its private key cannot be used ({reason.lower().replace('_', ' ') or type(error).__name__})"


def _load_trust_store(context: ssl.SSLContext, store: Store, *, check_revoked: bool) -> None:
    for number, certificate in enumerate(trusted_certificates(store), start=1):
        try:
            context.load_verify_locations(cadata=certificate)
        except (ssl.SSLError, ValueError):
            raise ConfigError(f"{store.file}: certificate {number} is damaged") from None
    # As in Java, every certificate in the store is a trust anchor, even if it is not that of a root CA.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if check_revoked:
        if not has_revocation_list(store):
            raise ConfigError(
                f"{store.file}: has no certificate revocation list; append the CRL of every CA to this file "
                "in PEM format (X509 CRL blocks)"
            )
        try:
            context.load_verify_locations(cafile=store.file)
        except OSError:  # This includes ssl.SSLError.
            raise ConfigError(f"{store.file}: a certificate revocation list is damaged") from None
        context.verify_flags |= ssl.VERIFY_CRL_CHECK_CHAIN


# -- protocols ----------------------------------------------------------------------------------------


def _choose_protocols(context: ssl.SSLContext, settings: TlsSettings) -> None:
    """Restrict the context to the protocol versions and cipher suites in the settings.

    TLS 1.3 has its own suites. If suites are listed, a version is enabled only if one of them is for it.
    Before Python 3.15, the suites of TLS 1.3 can be enabled only together, but all of them are strong.
    """
    versions = [name for name in _VERSIONS if name in settings.protocols]
    if not versions:
        raise ConfigError(
            f"none of the protocols {_listed(settings.protocols)} is {_listed(_VERSIONS, 'or')}"
        )
    if settings.cipher_suites:
        older = [suite for suite in settings.cipher_suites if "_WITH_" in suite]
        newer = [suite for suite in settings.cipher_suites if "_WITH_" not in suite]
        usable = {"TLSv1.2": _allow_tls12_suites(context, older), "TLSv1.3": bool(newer)}
        versions = [name for name in versions if usable[name]]
        if not versions:
            raise ConfigError(
                f"none of the cipher suites {_listed(settings.cipher_suites)} can be used with "
                f"{_listed(settings.protocols, 'or')}"
            )
    context.minimum_version = _VERSIONS[versions[0]]
    context.maximum_version = _VERSIONS[versions[-1]]


def _allow_tls12_suites(context: ssl.SSLContext, suites: list[str]) -> bool:
    """Allow these suites for TLS 1.2. Return False if OpenSSL has none of them."""
    if not suites:
        return False
    try:
        context.set_ciphers(":".join(map(openssl_name, suites)))
    except ssl.SSLError:
        return False
    return True


def openssl_name(suite: str) -> str:
    """Convert a suite's IANA name (``TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256``) to OpenSSL's."""
    exchange, _, cipher = re.sub("^(TLS|SSL)_", "", suite).partition("_WITH_")
    cipher = re.sub(r"(AES|ARIA|CAMELLIA)_(\d+)", r"\1\2", cipher).replace("3DES_EDE_CBC", "DES_CBC3")
    cipher = cipher.replace("_CBC", "") if "AES" in cipher or "CAMELLIA" in cipher else cipher
    cipher = cipher.replace("CCM_8", "CCM8").replace("POLY1305_SHA256", "POLY1305")
    return "-".join([*([] if exchange == "RSA" else [exchange]), cipher]).replace("_", "-")


def _listed(names: Iterable[str], conjunction: str = "") -> str:
    return f" {conjunction} ".join(names) if conjunction else ", ".join(names)


# -- reloading -----------------------------------------------------------------------------------------


CHECK_SECONDS: Final = 1.0


class ReloadingContext:
    """Keeps a context up to date with its files, so that certificates can be renewed without a restart.

    The files are checked when the context is requested, at most once per second. Open connections keep their
    certificate. If the new files cannot be used, the old context stays in use, and the reason is logged once.
    `make` is `create_server_context` or `create_client_context`; only the constructor raises its errors.
    """

    def __init__(self, make: Callable[[TlsSettings], ssl.SSLContext], settings: TlsSettings) -> None:
        self._make = make
        self._settings = settings
        self._files = StoreFiles(settings)
        self._checked_at = -inf
        self._files.have_changed()  # Do this first, so that a change during the read is noticed.
        self._context = make(settings)

    def at(self, now: float) -> ssl.SSLContext:
        """Return the context for a new connection. `now` is the time in seconds on any monotonic clock."""
        if now - self._checked_at >= CHECK_SECONDS:
            self._checked_at = now
            if self._files.have_changed():
                self._reload()
        return self._context

    def _reload(self) -> None:
        try:
            self._context = self._make(self._settings)
        except ConfigError as error:
            log.error("cannot reload the certificates, so the old ones stay in use: %s", error)
        else:
            log.info("certificates renewed: %s", ", ".join(map(str, self._files.paths)))


class StoreFiles:
    """Detects changes to the files that the settings name. A rename or a changed symbolic link, with which
    Kubernetes updates secrets, also counts."""

    def __init__(self, settings: TlsSettings) -> None:
        stores = (settings.key_store, settings.connecting_key_store, settings.trust_store)
        named = [
            file for store in stores if store for file in (store.file, store.key_file, store.password_file)
        ]
        self.paths = list(dict.fromkeys(file for file in named if file is not None))
        self._state: list[tuple[int, ...]] | None = None

    def have_changed(self) -> bool:
        """Return whether any file has changed since the previous call. The first call returns True."""
        before, self._state = self._state, [_identity(file) for file in self.paths]
        return self._state != before


def _identity(file: Path) -> tuple[int, ...]:
    """Return a value that changes whenever the file is modified or replaced."""
    try:
        status = file.stat()  # This follows symbolic links.
    except OSError:
        return ()
    return status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
