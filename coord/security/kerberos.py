"""The SASL mechanism GSSAPI (RFC 4752), which is Kerberos, by the package `gssapi`.

Only authentication is offered: messages are neither signed nor encrypted. The package is imported when it is
first used, since it needs the system's Kerberos library.

Synopsis::

    clients = KerberosAcceptor(settings)  # raises ConfigError: no package, no keytab
    server = clients.exchange()
    reply = server.step(token)  # raises SaslFailed
    server.user  # "bob@EXAMPLE.COM" at the end
"""

from __future__ import annotations

from importlib import import_module
from typing import Any, Final

from coord.errors import ConfigError, how_to_install
from coord.security.principals import PrincipalNames
from coord.security.sasl_settings import KerberosSettings, SaslFailed

TOKEN_BYTES_MAX: Final = 64 * 1024
"""The largest token that is read. A ticket that lists a user's groups has up to 48 KB."""

_NO_LAYER: Final = b"\x01\x00\x00\x00"
"""The choice of protection: none for the messages to come, which therefore have no largest size."""


def _library() -> Any:
    try:
        return import_module("gssapi")
    except (ImportError, OSError) as error:
        raise ConfigError(
            f"Kerberos requires the package gssapi, which cannot be imported ({error}): "
            f"{how_to_install('kerberos')}"
        ) from None


class KerberosAcceptor:
    """Has the server's key, and begins an exchange for each client."""

    def __init__(self, settings: KerberosSettings) -> None:
        self._gssapi = gssapi = _library()
        keytab = settings.keytab
        try:
            name = gssapi.Name(settings.principal, gssapi.NameType.kerberos_principal)
            store = {"keytab": str(keytab)} if keytab else None
            self._credentials = gssapi.Credentials(name=name, usage="accept", store=store)
        except gssapi.exceptions.GSSError as error:
            raise ConfigError(
                f"{keytab or 'the keytab of the system'}: no key for {settings.principal}: {_reason(error)}"
            ) from None
        self._names = PrincipalNames(
            settings.auth_to_local,
            self._default_realm(),
            remove_host=settings.remove_host,
            remove_realm=settings.remove_realm,
        )

    def exchange(self) -> KerberosServer:
        context = self._gssapi.SecurityContext(creds=self._credentials, usage="accept")
        return KerberosServer(context, self._names, self._gssapi.exceptions.GSSError)

    def _default_realm(self) -> str:
        """The realm that the library adds to a name without one; "" if krb5.conf has none."""
        gssapi = self._gssapi
        try:
            name = gssapi.Name("name", gssapi.NameType.kerberos_principal)
            return str(name.canonicalize(gssapi.MechType.kerberos)).partition("@")[2]
        except gssapi.exceptions.GSSError:
            return ""


class KerberosServer:
    """The server's side of one exchange."""

    def __init__(self, context: Any, names: PrincipalNames, error: type[Exception]) -> None:
        self.user = ""
        self._context = context
        self._names = names
        self._error = error
        self._offered = self._over = False

    def step(self, token: bytes) -> bytes | None:
        """Return the next token; None at the end. Raises `SaslFailed`."""
        if self._over or len(token) > TOKEN_BYTES_MAX:
            raise SaslFailed(
                "received a token after the end of the exchange" if self._over else "the token is too large"
            )
        try:
            return self._step(token)
        except self._error as error:
            self._over = True
            raise SaslFailed(_reason(error)) from None
        except SaslFailed:
            self._over = True
            raise

    def _step(self, token: bytes) -> bytes | None:
        if not self._context.complete:
            if not token:
                raise SaslFailed("the client uses DIGEST-MD5, but this server accepts only Kerberos")
            reply: bytes | None = self._context.step(token)
            if reply or not self._context.complete:
                return reply or b""
        if not self._offered:
            self._offered = True
            return bytes(self._context.wrap(_NO_LAYER, False).message)
        self._finish(self._context.unwrap(token).message)
        return None

    def _finish(self, choice: bytes) -> None:
        """Take the client's choice of protection, and the name that it wants to act as."""
        if len(choice) < 4 or choice[0] != _NO_LAYER[0]:
            raise SaslFailed("the client requires signed or encrypted messages")
        principal = str(self._context.initiator_name)
        try:
            user, asked = self._names.name_of(principal), choice[4:].decode()
        except ValueError as error:
            raise SaslFailed(f"the principal cannot be used in an ACL: {error}") from None
        if asked not in ("", principal, user, principal.partition("@")[0]):
            raise SaslFailed(f"{principal} asks to act as another user")
        self.user, self._over = user, True


class KerberosClient:
    """The client's side, with the tickets that `kinit` got or a keytab that $KRB5_CLIENT_KTNAME names.

    The first step asks the Kerberos server for a ticket, and waits for its answer."""

    def __init__(self, host: str, service: str = "zookeeper") -> None:
        self.user = ""
        gssapi = _library()
        self._error = gssapi.exceptions.GSSError
        name = gssapi.Name(f"{service}@{host}", gssapi.NameType.hostbased_service)
        self._context = gssapi.SecurityContext(name=name, usage="initiate", mech=gssapi.MechType.kerberos)
        self._chosen = False

    def step(self, token: bytes) -> bytes | None:
        """Return the next token; None at the end, when the server has accepted. Raises `SaslFailed`."""
        try:
            if not self._context.complete:
                return self._context.step(token or None) or b""
            if not self._chosen:
                return self._choose(self._context.unwrap(token).message)
        except self._error as error:
            raise SaslFailed(_reason(error)) from None
        self.user = str(self._context.initiator_name)
        return None

    def _choose(self, offer: bytes) -> bytes:
        if len(offer) != 4 or not offer[0] & _NO_LAYER[0]:
            raise SaslFailed("the server requires signed or encrypted messages")
        self._chosen = True
        return bytes(self._context.wrap(_NO_LAYER, False).message)


def _reason(error: Exception) -> str:
    """The library's text without line ends and without its numbers."""
    return " ".join(str(error).split())
