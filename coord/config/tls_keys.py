"""Reads the TLS keys of zoo.cfg, and loads the certificates once, to detect invalid ones at startup.

Each key exists twice: as `ssl.x` for clients and as `ssl.quorum.x` for members. The values are converted only
if TLS is enabled for that side. This module is imported only if zoo.cfg mentions TLS.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from enum import Enum
from pathlib import Path
from typing import Any, Final, TypeVar

from coord.config.deferred_keys import DeferredValue, is_tls_key
from coord.config.key_parser import Notes, unknown_key
from coord.config.security_keys import Ignored, ignore, requests_security
from coord.config.values import InvalidValue, java_switch, non_empty
from coord.errors import ConfigError
from coord.security.certificates import Purpose, allows_purpose
from coord.security.key_stores import certificate_chain, has_private_key, revokes_any
from coord.security.tls_context import create_client_context, create_server_context
from coord.security.tls_settings import ClientAuth, Store, StoreKind, TlsSettings, kind_of

_AUTHORITIES_MAX: Final = 20
"""A trust store with more CAs than this is probably a system's list of public CAs."""


def add_tls(settings: dict[str, Any], file: str, notes: Notes) -> None:
    """Replace the unparsed TLS keys in `settings`, the future fields of `Config`, with "tls" and
    "quorum_tls", and check their files. Raises `ConfigError`."""
    if settings.get("secure_client_port", -1) >= 0:
        settings.setdefault("client_port", -1)
        settings["tls"] = _load_tls(settings, CLIENTS, "secureClientPort", file)
    elif settings.get("client_port_unification"):
        client_auth = settings.get(f"{CLIENTS}clientAuth")
        if client_auth and client_auth.text.lower() == "need":
            notes.warning(
                f"{client_auth.where}: client.portUnification=true also accepts clients without TLS"
            )
        settings["tls"] = _load_tls(settings, CLIENTS, "client.portUnification", file, notes)
    if settings.get("ssl_quorum"):
        settings["quorum_tls"] = _load_tls(settings, MEMBERS, "sslQuorum", file)
    elif settings.get("port_unification"):
        settings["quorum_tls"] = _load_tls(settings, MEMBERS, "portUnification", file, notes)
    for prefix, tls in ((CLIENTS, settings.get("tls")), (MEMBERS, settings.get("quorum_tls"))):
        if tls is not None:
            _warn_about_key_usage(tls, prefix, notes)
    _warn_about_trust_store(settings.get("tls"), notes)
    for name in [name for name in settings if is_tls_key(name)]:
        _report_unused(name, settings.pop(name), settings, notes)


def _warn_about_trust_store(tls: TlsSettings | None, notes: Notes) -> None:
    if tls is None or tls.trust_store is None or tls.client_auth is ClientAuth.NONE:
        return
    file = tls.trust_store.file
    authorities = create_server_context(tls).cert_store_stats()["x509_ca"]
    if authorities > _AUTHORITIES_MAX:
        notes.warning(
            f"{file}: a client certificate from any of {authorities} CAs is accepted; use a dedicated CA "
            "for clients"
        )
    if has_private_key(tls.trust_store):
        notes.warning(
            f"{file}: the trust store contains a private key; remove it, because only certificates are needed"
        )


def _report_unused(name: str, deferred: DeferredValue, settings: dict[str, Any], notes: Notes) -> None:
    """Report a key that has no effect. If the key asks for security, and TLS was neither disabled explicitly
    nor meant for member ports that do not exist, `ignore` records it instead. The server later refuses to
    start if it would be less secure than the key asks for."""
    where, text = deferred
    for_members = name.startswith(MEMBERS)
    if name not in (known := known_keys()):
        unknown_key(name, deferred, settings, notes, known)
    elif not requests_security(name, text):
        notes.info(f"{where}: accepted but has no effect")
    elif name.endswith("authProvider"):
        ignore(settings, Ignored(where, f"{text} cannot decide which certificates are accepted", name, text))
    elif ("ssl_quorum" if for_members else "secure_client_port") in settings:  # explicitly disabled
        notes.info(f"{where}: accepted but has no effect")
    elif for_members and not _has_member_ports(settings):
        notes.warning(f"{where}: no port uses this setting; an ensemble also needs sslQuorum=true")
    else:
        ignore(settings, Ignored(where, "no port uses this setting", name, text))


def _has_member_ports(settings: Mapping[str, Any]) -> bool:
    """Whether there is a port for other members, as in `Config.is_ensemble`."""
    may_be_standalone = settings.get("standalone_enabled", True) and not settings.get("readers")
    return len(settings.get("members", ())) > (1 if may_be_standalone else 0)


def _load_tls(
    settings: dict[str, Any], prefix: str, key: str, file: str, notes: Notes | None = None
) -> TlsSettings | None:
    """Return the TLS settings with this prefix, which `key` enables. Raises `ConfigError` if their files are
    unusable. Ports that also allow plaintext pass `notes`, and get a warning and None instead, because they
    can still serve their plaintext clients."""
    crl = settings.get(f"{prefix}crl")
    named = {name: settings.get(f"{prefix}{name}.location") for name in ("keyStore", "trustStore")}
    where = {name: deferred.where if deferred else f"{file}: {key}" for name, deferred in named.items()}
    try:
        tls = take_tls_settings(settings, prefix)
        _check_stores(tls, prefix, where)
        _check_files(tls, f"{file}: {key}", connects=key == "sslQuorum")
    except ConfigError as error:
        if notes is None:
            raise
        notes.warning(f"{error}; TLS connections are refused")
        return None
    if crl is None and (prefix == MEMBERS or tls.client_auth is not ClientAuth.NONE):
        reject_unused_crl(tls, prefix, file)
    return tls


def _check_stores(tls: TlsSettings, prefix: str, where: Mapping[str, str]) -> None:
    if tls.key_store is None:
        missing = f"{prefix}keyStore.location=FILE, with this server's private key and certificate"
        raise ConfigError(f"{where['keyStore']}: requires {missing}")
    if tls.trust_store is None and tls.client_auth is ClientAuth.NEED:
        missing = f"{prefix}trustStore.location=FILE, with the trusted CA certificates"
        if prefix == CLIENTS:
            hint = f"; to accept clients without a certificate, set {prefix}clientAuth=none"
        else:
            hint = ""
        raise ConfigError(f"{where['trustStore']}: requires {missing}{hint}")


def _check_files(tls: TlsSettings, where: str, *, connects: bool) -> None:
    try:
        create_server_context(tls)
        if connects:
            create_client_context(tls)
    except ConfigError as error:
        raise ConfigError(f"{where}: {error}") from None


def _warn_about_key_usage(tls: TlsSettings, prefix: str, notes: Notes) -> None:
    """Warn about certificates that peers will reject. Public CAs issue none for both server and client
    authentication."""
    uses = [(tls.key_store, Purpose.SERVER, "server", "")]
    if prefix == MEMBERS and tls.client_auth is not ClientAuth.NONE:
        if tls.connecting_key_store:
            hint = ""
        else:
            hint = f"; set {prefix}client.keyStore.location= for outgoing connections"
        uses.append((tls.connecting_key_store or tls.key_store, Purpose.CLIENT, "client", hint))
    for store, purpose, role, hint in uses:
        with suppress(ValueError):
            if store and not allows_purpose(certificate_chain(store)[0], purpose):
                notes.warning(
                    f"{store.file}: this certificate has no extended key usage {role}Auth, so peers will "
                    f"reject connections {'to' if purpose is Purpose.SERVER else 'from'} this server{hint}"
                )


def reject_unused_crl(tls: TlsSettings, prefix: str, file: str) -> None:
    """Raise `ConfigError` if the trust store contains a revocation list that would not be checked."""
    if tls.trust_store is not None and not tls.check_revoked and revokes_any(tls.trust_store):
        raise ConfigError(
            f"{file}: {tls.trust_store.file} contains a certificate revocation list, which has no effect "
            f"unless {prefix}crl=true is set (set {prefix}crl=false to accept revoked certificates)"
        )


CLIENTS: Final = "ssl."
MEMBERS: Final = "ssl.quorum."

K = TypeVar("K", bound=Enum)

_PROTOCOLS: Final = ("TLSv1.2", "TLSv1.3")


def take_tls_settings(settings: dict[str, Any], prefix: str) -> TlsSettings:
    """Remove the keys that begin with `prefix`, and return them as `TlsSettings`. Raises `ConfigError`."""
    names = _CONVERT if prefix == MEMBERS else _CONVERT.keys() - _OF_MEMBERS
    taken = {name: settings.pop(prefix + name, None) for name in names}
    values = {
        name: _converted(deferred, _CONVERT[name])
        for name, deferred in taken.items()
        if deferred and deferred.text
    }
    return TlsSettings(
        key_store=_store(values, "keyStore"),
        connecting_key_store=_store(values, _CONNECTING),
        trust_store=_store(values, "trustStore"),
        client_auth=values.get("clientAuth", ClientAuth.NEED),
        protocols=values.get("enabledProtocols") or values.get("protocol", _PROTOCOLS),
        cipher_suites=values.get("ciphersuites", ()),
        hostname_verification=values.get("hostnameVerification", True),
        client_hostname_verification=values.get("clientHostnameVerification", prefix == MEMBERS),
        check_revoked=values.get("crl", False),
    )


def supported_keys() -> set[str]:
    """Return the TLS keys that coord reads."""
    return {MEMBERS + name for name in _CONVERT} | {CLIENTS + name for name in _CONVERT.keys() - _OF_MEMBERS}


def known_keys() -> set[str]:
    """Return the TLS keys that ZooKeeper has."""
    names = _CONVERT.keys() | _UNNEEDED
    return {MEMBERS + name for name in names} | {CLIENTS + name for name in names - _OF_MEMBERS}


def _converted(deferred: DeferredValue, convert: Callable[[str], Any]) -> Any:
    try:
        return convert(deferred.text)
    except InvalidValue as error:
        raise ConfigError(f"{deferred.where}: expected {error}") from None
    except ConfigError as error:
        raise ConfigError(f"{deferred.where}: {error}") from None


def _store(values: Mapping[str, Any], name: str) -> Store | None:
    file = values.get(f"{name}.location")
    if file is None:
        return None
    kind = values.get(f"{name}.type") or kind_of(file)
    password = values.get(f"{name}.password", "")
    return Store(file, kind, password, password_file=values.get(f"{name}.passwordPath"))


# -- values -------------------------------------------------------------------------------------------


def _file(text: str) -> Path:
    return Path(non_empty("a file")(text))


def _kind(text: str) -> StoreKind:
    if text.upper() == "BCFKS":
        return kind_of(Path("store.bcfks"))  # raises the error that says how to convert it
    return _choice(StoreKind, text.upper())


def _choice(kinds: type[K], text: str) -> K:
    try:
        return kinds(text)
    except ValueError:
        raise InvalidValue(", ".join(kind.value for kind in kinds)) from None


def _split_list(text: str) -> tuple[str, ...]:
    return tuple(part.strip() for part in text.split(",") if part.strip())


def _protocols(text: str) -> tuple[str, ...]:
    """Return the secure TLS versions in a list. Older versions in it are ignored."""
    requested = {part.lower() for part in _split_list(text)}
    allowed = tuple(name for name in _PROTOCOLS if name.lower() in requested)
    if not allowed:
        raise InvalidValue("TLSv1.2, TLSv1.3 or both")
    return allowed


def _allowed_by_context(text: str) -> tuple[str, ...]:
    """Return the versions that a Java SSLContext name allows: TLSv1.3 includes version 1.2."""
    return _protocols(text) if text.lower() == "tlsv1.2" else _PROTOCOLS


def _unsupported(what: str, *accepted: str) -> Callable[[str], None]:
    """Return a converter for a feature that coord lacks. It rejects all values except the `accepted` ones."""

    def convert(text: str) -> None:
        if text.lower() not in accepted:
            raise InvalidValue(f"{' or '.join(accepted) or 'no value'}: {what}")

    return convert


_CONNECTING: Final = "client.keyStore"
"""The key store for outgoing connections to other members, since ZooKeeper 3.10."""
_STORES: Final = ("keyStore", _CONNECTING, "trustStore")
_STORE: Final[Mapping[str, Callable[[str], Any]]] = {
    "location": _file,
    "type": _kind,
    "password": str,
    "passwordPath": _file,
}
_CONVERT: Final[Mapping[str, Callable[[str], Any]]] = {
    **{f"{store}.{name}": convert for store in _STORES for name, convert in _STORE.items()},
    "clientAuth": lambda text: _choice(ClientAuth, text.lower()),
    "protocol": _allowed_by_context,
    "enabledProtocols": _protocols,
    "ciphersuites": _split_list,
    "hostnameVerification": java_switch,
    "clientHostnameVerification": java_switch,
    "crl": java_switch,
    "ocsp": _unsupported("coord does not support OCSP; use revocation lists (crl) instead", "false"),
    "context.supplier.class": _unsupported("coord cannot load Java classes"),
}
"""The converter for each key, by its name after the prefix."""
_OF_MEMBERS: Final = frozenset(f"{_CONNECTING}.{name}" for name in _STORE)  # only under ssl.quorum.
_UNNEEDED: Final = {"allowReverseDnsLookup", "authProvider", "handshakeDetectionTimeoutMillis", "sslProvider"}
