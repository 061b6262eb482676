"""Logs a daily warning before TLS certificates expire, and supplies their expiry times for a metric.

It checks the server's own certificates, the CAs that it trusts (whose expiry affects every peer), and
revocation lists. If new files cannot be loaded, the old certificates stay in use, and are still reported.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

import trio

from coord.config import Config
from coord.errors import ConfigError
from coord.internal.logs import fields
from coord.replica.log_throttle import LogThrottle
from coord.security.key_stores import Validity, in_utc, revokes_any, validities_of
from coord.security.tls_context import StoreFiles, create_server_context
from coord.security.tls_settings import ClientAuth, TlsSettings

log = logging.getLogger("coord.security")

CHECK_SECONDS: Final = 60.0
REPEAT_SECONDS: Final = 24 * 3600.0


class CertificateInUse(NamedTuple):
    validity: Validity
    used_for: str
    """A comma-separated list of ``clients``, ``members`` and ``admin``."""


class CertificateMonitor:
    def __init__(self, config: Config) -> None:
        self._ports = [_PortCertificates(name, settings) for name, settings in _settings_of(config)]
        self._log_throttle = LogThrottle(REPEAT_SECONDS * 1000)

    def in_use(self) -> list[CertificateInUse]:
        """Return the certificates in order of expiry. Files that have changed are read again."""
        used_for: dict[Validity, list[str]] = {}
        for port in self._ports:
            for validity in set(port.refresh()):
                used_for.setdefault(validity, []).append(port.name)
        return [CertificateInUse(validity, ",".join(names)) for validity, names in sorted(used_for.items())]

    async def run(self) -> None:
        """Warn until cancelled."""
        while True:
            self.warn(datetime.now(UTC), trio.current_time())
            await trio.sleep(CHECK_SECONDS)

    def warn(self, now: datetime, seconds: float) -> None:
        """Log one warning for each file with a certificate that is invalid or expires soon. The same warning
        is repeated only after a day. `seconds` is the current time on a monotonic clock."""
        due: dict[Path, list[tuple[str, CertificateInUse]]] = {}
        for certificate in self.in_use():
            if warning := _warning_for(certificate.validity, now):
                due.setdefault(certificate.validity.file, []).append((warning, certificate))
        for file, warnings in due.items():
            (warning, (validity, used_for)), *others = warnings
            if not self._log_throttle.is_due(warning, kind=file, now_ms=seconds * 1000):
                continue
            more = {"more_in_this_file": len(others)} if others else {}
            log.warning("%s", warning, extra=fields(subject=validity.subject, used_for=used_for, **more))
        self._log_throttle.retain(due)


class _PortCertificates:
    """The certificates of one kind of port: for clients, for members or for the admin server."""

    def __init__(self, name: str, settings: TlsSettings) -> None:
        self.name = name
        self._settings = settings
        self._files = StoreFiles(settings)
        self._validities: list[Validity] = []

    def refresh(self) -> list[Validity]:
        if self._files.have_changed():
            with suppress(ConfigError):  # The port that uses the files logs this error.
                create_server_context(self._settings)  # only checks that the files are usable
                self._validities = validities_of(self._settings)
                self._warn_if_crl_ignored()
        return self._validities

    def _warn_if_crl_ignored(self) -> None:
        """Warn if certificates are revoked but revocation checks are off. A CRL may be added at run time."""
        store = self._settings.trust_store
        if store is not None and not self._settings.check_revoked and revokes_any(store):
            line = "ssl.crl=true" if self.name == "clients" else "ssl.quorum.crl=true"
            log.warning(
                "revoked certificates are accepted: %s contains a revocation list, but %s is not set",
                store.file,
                line,
            )


def _settings_of(config: Config) -> Iterator[tuple[str, TlsSettings]]:
    """Yield the TLS settings of each kind of port, without trust stores that are never consulted."""
    if config.tls is not None:
        yield "clients", _without_unused_trust(config.tls)
    if config.quorum_tls is not None and config.is_ensemble:
        yield "members", config.quorum_tls
    if config.admin.tls is not None and config.admin_enable_server:
        yield "admin", _without_unused_trust(config.admin.tls)


def _without_unused_trust(settings: TlsSettings) -> TlsSettings:
    return settings if settings.client_auth is not ClientAuth.NONE else replace(settings, trust_store=None)


def _warning_for(validity: Validity, now: datetime) -> str:
    """Return the warning for a certificate or revocation list, or "" if it needs none."""
    kind = validity.kind
    file = validity.file
    end = in_utc(validity.not_after)
    if validity.not_after <= now:
        return f"{kind} expired: {file}, on {end}"
    if validity.not_before > now:
        return f"{kind} not valid yet: {file}, valid from {in_utc(validity.not_before)}"
    if validity.not_after <= now + validity.warning_period:
        return f"{kind} expires soon: {file}, on {end}"
    return ""
