"""Describes what a server does in the terms of the security keys, whatever its zoo.cfg says. Sans-I/O."""

from __future__ import annotations

from dataclasses import dataclass
from operator import attrgetter

from coord.config.keys import SECURITY_KEYS
from coord.config.security_features import clients_must_authenticate, members_must_authenticate
from coord.config.settings import Config, demands_certificates


def as_text(value: object) -> str:
    """Format a boolean, a number or text as zoo.cfg would have it."""
    if isinstance(value, bool):
        return "true" if value else "false"
    return str(value)


@dataclass(frozen=True)
class EffectiveValues:
    """The attributes that the `Security` of each key names. `joins` is true for `coord serve --join`."""

    config: Config
    joins: bool = False
    metrics_have_tls = False  # coord serves that port only over HTTP

    def of(self, key: str) -> str | None:
        """Return the value of a security key that describes the server, or None if the server does not have
        the port or the feature that the key restricts."""
        security = SECURITY_KEYS.get(key)
        if security is None or security.effective is None:
            return None
        if security.applies_if and not getattr(self, security.applies_if):
            return None
        return as_text(attrgetter(security.effective)(self))

    @property
    def has_plain_port(self) -> bool:
        return self.config.client_port >= 0

    @property
    def has_tls_port(self) -> bool:
        return self.config.secure_client_port >= 0

    @property
    def has_member_ports(self) -> bool:
        return self.config.is_ensemble or self.joins

    @property
    def has_admin_port(self) -> bool:
        return self.config.admin_enable_server and not self.config.admin.problem

    @property
    def has_metrics_port(self) -> bool:
        return self.config.metrics is not None

    @property
    def has_sasl(self) -> bool:
        return self.config.sasl is not None

    @property
    def plain_port(self) -> str:
        return "2181" if self.has_plain_port else "0"

    @property
    def tls_port(self) -> str:
        return "2281" if self.has_tls_port else "false"

    @property
    def plain_address(self) -> str:
        config = self.config
        return config.client_port_address if self.has_plain_port else config.secure_client_port_address

    @property
    def tls_address(self) -> str:
        config = self.config
        return config.secure_client_port_address if self.has_tls_port else config.client_port_address

    @property
    def whitelist(self) -> str:
        return ",".join(self.config.four_letter_whitelist)

    @property
    def enforces_authentication(self) -> bool:
        return bool(self.config.enforced_schemes) or clients_must_authenticate(self.config)

    @property
    def requires_sasl(self) -> bool:
        return self.config.enforced_schemes == {"sasl"}

    @property
    def uses_kerberos(self) -> bool:
        return self.config.sasl is not None and self.config.sasl.kerberos is not None

    @property
    def allows_failed_clients(self) -> bool:
        sasl = self.config.sasl
        return sasl is not None and sasl.allow_failed_clients and not sasl.required

    @property
    def members_authenticate(self) -> bool:
        # --join does not start without a secret or certificates.
        return self.joins or members_must_authenticate(self.config)

    @property
    def admin_has_tls(self) -> bool:
        return self.config.admin.tls is not None

    @property
    def admin_needs_certificates(self) -> bool:
        return self.config.admin.https_only and demands_certificates(self.config.admin.tls)
