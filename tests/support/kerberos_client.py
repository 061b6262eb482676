"""The client's side of the SASL mechanism GSSAPI (RFC 4752), with which tests authenticate to a server."""

from __future__ import annotations

from importlib import import_module

from coord.security.sasl_settings import SaslFailed

NO_LAYER = b"\x01\x00\x00\x00"  # The SASL security layer "none", with a maximum message size of 0.


class KerberosClient:
    """The client's side of one exchange, with the tickets from `kinit` or the keytab in $KRB5_CLIENT_KTNAME.

    The first step blocks while it requests a ticket from the KDC.
    """

    def __init__(self, host: str, service: str = "zookeeper") -> None:
        self.user = ""
        gssapi = import_module("gssapi")
        self._error = gssapi.exceptions.GSSError
        name = gssapi.Name(f"{service}@{host}", gssapi.NameType.hostbased_service)
        self._context = gssapi.SecurityContext(name=name, usage="initiate", mech=gssapi.MechType.kerberos)
        self._chosen = False

    def step(self, token: bytes) -> bytes | None:
        """Return the next token, or None once the server has accepted. Raises `SaslFailed`."""
        try:
            if not self._context.complete:
                return self._context.step(token or None) or b""
            if not self._chosen:
                return self._choose(self._context.unwrap(token).message)
        except self._error as error:
            raise SaslFailed(str(error)) from None
        self.user = str(self._context.initiator_name)
        return None

    def _choose(self, offer: bytes) -> bytes:
        if len(offer) != 4 or not offer[0] & NO_LAYER[0]:
            raise SaslFailed("the server requires signed or encrypted messages")
        self._chosen = True
        return bytes(self._context.wrap(NO_LAYER, False).message)
