"""How clients authenticate by SASL: the settings, and what all mechanisms have in common. Reads no files.

ZooKeeper does not negotiate the mechanism. A server takes GSSAPI (Kerberos) if it has a principal, and
DIGEST-MD5 otherwise. Sans-I/O.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol


class SaslFailed(Exception):
    """The other side did not authenticate. The text says why, for the log, and never contains a password."""


class SaslMechanism(Protocol):
    """One side of one exchange."""

    user: str
    """the client's name in ACLs; "" until the exchange is complete"""

    def step(self, token: bytes) -> bytes | None:
        """Take the other side's token and return the next one to send; None: there is none. Raises
        `SaslFailed`, after which the exchange is over."""


@dataclass(frozen=True, kw_only=True)
class KerberosSettings:
    """The server's own principal, and how those of clients become names in ACLs."""

    principal: str
    """such as ``zookeeper/host.example.com@EXAMPLE.COM``; clients ask for it by the server's host name"""
    keytab: Path | None = None
    """the file with its key; None: the system's (``/etc/krb5.keytab``, or $KRB5_KTNAME)"""
    auth_to_local: str = "DEFAULT"
    """the rules that shorten a principal (`security.auth_to_local`)"""
    remove_host: bool = False
    remove_realm: bool = False
    """what is left out of the name: ``bob/host@REALM`` becomes ``bob`` with both"""


@dataclass(frozen=True, kw_only=True)
class SaslSettings:
    users: Mapping[str, str] = field(default_factory=dict, repr=False)
    """user -> password, for DIGEST-MD5"""
    kerberos: KerberosSettings | None = None
    """None: clients authenticate by DIGEST-MD5"""
    super_users: frozenset[str] = frozenset()
    """the users who have all permissions (`superUser`, `superUser.<any>`)"""
    allow_failed_clients: bool = False
    """a client that fails stays connected, without an identity; `required` takes precedence"""
    required: bool = False
    """a client must authenticate by SASL before anything else (`sessionRequireClientSASLAuth`, or `sasl`
    among `enforce.auth.schemes`)"""
