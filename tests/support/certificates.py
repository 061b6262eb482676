"""A certificate authority for tests, which issues PEM files for servers and clients."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path

import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from coord.security.tls_settings import Store, StoreKind, TlsSettings


class Authority:
    def __init__(self, directory: Path, name: str = "ca", subject: str | None = None) -> None:
        self.trustme = trustme.CA(organization_name=subject, organization_unit_name=subject)
        self.file = directory / f"{name}.pem"
        self.trustme.cert_pem.write_to_path(self.file)
        self._directory = directory
        self._name = name
        self._numbers = count(1)

    def issue(
        self,
        *hosts: str,
        common_name: str | None = None,
        organization: str | None = None,
        until: datetime | None = None,
        usage: x509.ObjectIdentifier | None = None,
    ) -> Path:
        """Write a PEM file with a new key and its certificate chain, and return its path. Clients need no
        host. `usage` restricts the certificate to one extended key usage."""
        file = self._directory / f"{self._name}-{next(self._numbers)}.pem"
        issued = self.trustme.issue_cert(
            *(hosts or ("client.invalid",)),
            common_name=common_name,
            organization_name=organization,
            not_after=until,
        )
        key = load_pem_private_key(issued.private_key_pem.bytes(), None)
        text = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())  # Java requires PKCS #8
        certificates = [blob.bytes() for blob in issued.cert_chain_pems]
        if usage:
            certificates[0] = self._with_usage(certificates[0], usage)
        file.touch(mode=0o600)
        file.write_bytes(text + b"".join(certificates))
        return file

    def _with_usage(self, certificate: bytes, usage: x509.ObjectIdentifier) -> bytes:
        old = x509.load_pem_x509_certificate(certificate)
        builder = x509.CertificateBuilder(old.issuer, old.subject, old.public_key(), old.serial_number)
        builder = builder.not_valid_before(old.not_valid_before_utc).not_valid_after(old.not_valid_after_utc)
        for extension in old.extensions:
            is_usage = isinstance(extension.value, x509.ExtendedKeyUsage)
            value = x509.ExtendedKeyUsage([usage]) if is_usage else extension.value
            builder = builder.add_extension(value, extension.critical)
        key = load_pem_private_key(self.trustme.private_key_pem.bytes(), None)
        return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)

    def revoke(self, *files: Path, begins: datetime | None = None, ends: datetime | None = None) -> None:
        """Add a list of revoked certificates to the authority's file, valid from yesterday to tomorrow."""
        key = load_pem_private_key(self.trustme.private_key_pem.bytes(), None)
        issuer = x509.load_pem_x509_certificate(self.trustme.cert_pem.bytes())
        now = datetime.now(UTC)
        builder = x509.CertificateRevocationListBuilder().issuer_name(issuer.subject)
        builder = builder.last_update(begins or now - timedelta(days=1))
        builder = builder.next_update(ends or now + timedelta(days=1))
        for file in files:
            serial = x509.load_pem_x509_certificate(file.read_bytes()).serial_number
            revoked = x509.RevokedCertificateBuilder().serial_number(serial).revocation_date(now).build()
            builder = builder.add_revoked_certificate(revoked)
        with self.file.open("ab") as opened:
            opened.write(builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM))

    def server_settings(self, *hosts: str, **others: object) -> TlsSettings:
        """Settings for a server at these hosts (default: this machine), and for its clients."""
        file = self.issue(*(hosts or ("127.0.0.1", "localhost")))
        settings = {"key_store": pem(file), "trust_store": pem(self.file)} | others
        return TlsSettings(**settings)

    def secure_port_config(self, host: str, port: int) -> dict[str, str]:
        """The keys of zoo.cfg for a client port that requires a certificate from this authority."""
        return {
            "secureClientPort": str(port),
            "secureClientPortAddress": host,
            "ssl.keyStore.location": str(self.issue(host)),
            "ssl.trustStore.location": str(self.file),
        }


def pem(file: Path) -> Store:
    return Store(file, StoreKind.PEM)
