"""Identifies the zoo.cfg keys that have a meaning only together with other keys.

These are the keys for TLS, authentication, the connection throttle and the HTTP ports. They are kept as text,
in a `DeferredValue`, until the whole file is read.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

JAAS_FILE: Final = "java.security.auth.login.config"
"""In ZooKeeper this is a Java option only."""

THROTTLE: Final = "connection_throttle_"
ADMIN: Final = "admin."
METRICS: Final = "metricsProvider."

# fmt: off
_NAMES: Final = frozenset(
    {
        "enforce.auth.enabled", "enforce.auth.schemes", "sessionRequireClientSASLAuth",
        "allowSaslFailedClients", "superUser", "SASLAuthenticationProvider.superPassword",
        "sasl.serverconfig", "security.auth_to_local", "fips-mode", JAAS_FILE,
        "kerberos.removeHostFromPrincipal", "kerberos.removeRealmFromPrincipal",
    }
)
# fmt: on


_TLS_SWITCHES: Final = frozenset(
    {"secure_client_port", "client_port_unification", "ssl_quorum", "port_unification"}
)
"""The fields of `Config` that need certificates."""


class DeferredValue(NamedTuple):
    """The unconverted value of a key."""

    where: str  # the file, line and key, or the variable and Java option
    text: str

    def __repr__(self) -> str:
        return f"DeferredValue({self.where!r})"  # the text may be a password


def is_tls_key(name: str) -> bool:
    return name.startswith("ssl.")


def asks_for_tls(settings: Mapping[str, object]) -> bool:
    """Whether any of the settings concerns TLS."""
    return any(name in _TLS_SWITCHES or is_tls_key(name) for name in settings)


def is_authentication_key(name: str) -> bool:
    return name in _NAMES or name.startswith(("authProvider", "superUser."))


def is_deferred(name: str) -> bool:
    return is_tls_key(name) or is_authentication_key(name) or name.startswith((THROTTLE, ADMIN, METRICS))
