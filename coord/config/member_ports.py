"""Refuses member ports that give anyone the data for which clients must authenticate. Sans-I/O."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from coord.config.properties import parse
from coord.config.security_features import (
    clients_must_authenticate,
    members_must_authenticate,
    why_members_need_no_certificates,
)
from coord.config.settings import Config
from coord.config.strictness import is_off
from coord.errors import ConfigError

_ENABLE_SASL: Final = "quorum.auth.enableSasl"


def has_unprotected_member_ports(config: Config) -> bool:
    """Whether the server opens member ports without authentication, and zoo.cfg does not say that this is
    intended. A server with ``--join`` has no server lines, and checks its secret itself."""
    is_intended = any(line.key == _ENABLE_SASL and is_off(line.value) for line in parse(config.text))
    return config.is_ensemble and not members_must_authenticate(config) and not is_intended


def check_member_ports(config: Config, file: Path, target: str) -> None:
    """Raise `ConfigError` if the member ports bypass the clients' authentication. `file` is the zoo.cfg, and
    `target` is where the operator adds lines."""
    if clients_must_authenticate(config) and has_unprotected_member_ports(config):
        raise ConfigError(
            f"{file}: clients must authenticate, but members need not, so anyone who can reach the member "
            "ports can read and change all data (there is no member secret, and "
            f"{why_members_need_no_certificates(config)}); add memberSecretFile=FILE to {target} on all "
            "members and restart them together, or require certificates with sslQuorum. If a firewall "
            f"protects these ports, set {_ENABLE_SASL}=false instead"
        )
