"""The HTTP ports for operators: the keys `admin.*` and `metricsProvider.*`, with ZooKeeper's names.

The first release took any value for them, and so does this: a bad one is ignored with a warning, unless it is
to protect something.

Synopsis::

    add_admin(settings, notes)  # settings["admin"], and settings["metrics"] if Prometheus is asked for
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from coord.config.guards import clients_are_proven
from coord.config.key_groups import Group, take_group
from coord.config.keys import Notes
from coord.config.protection import protection_of
from coord.config.unread import ADMIN, METRICS, Unread
from coord.config.values import (
    ALL_INTERFACES,
    address,
    count,
    filled,
    java_number,
    java_switch,
    milliseconds,
    port,
    switch,
)
from coord.errors import ConfigError

if TYPE_CHECKING:
    from coord.config.settings import Config
    from coord.security.tls_settings import TlsSettings


class AdminSettings(NamedTuple):
    """The admin server. `Config.admin_enable_server` says whether there is one."""

    address: str = "127.0.0.1"
    """ZooKeeper's is 0.0.0.0, but its commands ask nobody for a password"""
    port: int = 8080
    """0: any free port"""
    command_url: str = "/commands"
    idle_ms: int = 30_000
    snapshot_enabled: bool = True
    interval_ms: int = 0
    """the shortest time between two commands `snapshot`. ZooKeeper's is 0.3 s, since it reads its default of
    300000 as microseconds"""
    tls: TlsSettings | None = None
    """the certificates for HTTPS; None: only HTTP is spoken"""
    https_only: bool = False
    problem: str = ""
    """why there can be no admin server in spite of `Config.admin_enable_server`"""


class MetricsSettings(NamedTuple):
    """A port that serves only metrics."""

    address: str = "0.0.0.0"
    port: int = 7000


def _url(text: str) -> str:
    return "/" + filled("a path")(text).strip("/")


def _on(text: str) -> bool:
    """`Boolean.parseBoolean`, for keys that are on by default."""
    return switch(text) if text else True


_ADMIN_KEYS: Final[Group] = {
    "serverAddress": ("address", address),
    "serverPort": ("port", java_number(port)),
    "commandURL": ("command_url", _url),
    "idleTimeout": ("idle_ms", java_number(milliseconds)),
    "snapshot.enabled": ("snapshot_enabled", _on),
    "rateLimiterIntervalInMS": ("interval_ms", java_number(count)),
    "portUnification": ("http_and_https", java_switch),
    "forceHttps": ("https_only", java_switch),
    "needClientAuth": ("need_client_auth", java_switch),
}
_HOST: Final = f"{METRICS}httpHost"
_ONLY_HTTP: Final = (
    "this port supports only HTTP; for HTTPS, remove the metricsProvider lines and set admin.serverPort=, "
    "admin.forceHttps=true and ssl.quorum.keyStore.location="
)
_METRICS_KEYS: Final[Group] = {
    "httpHost": ("address", address),
    "httpPort": ("port", port),
}


def add_admin(settings: dict[str, Any], notes: Notes) -> None:
    """Replace the keys by what they say together. Must be called before `certificates.add_tls`. Raises
    `ConfigError` if they ask for protection that the ports do not have."""
    where = {name: unread.where for name, unread in settings.items() if name.startswith(ADMIN)}
    unknown = [
        (name, unread)
        for name, unread in settings.items()
        if name.startswith(ADMIN) and name.removeprefix(ADMIN) not in _ADMIN_KEYS
    ]
    if _has_no_port(settings, f"{ADMIN}serverPort"):
        if settings.get("admin_enable_server"):
            notes.warning(f"{where['admin.serverPort']}: opens no port, regardless of admin.enableServer")
        settings["admin_enable_server"] = False
    guard = _guard(settings)
    found = take_group(settings, ADMIN, _ADMIN_KEYS, notes)
    settings.setdefault("admin_enable_server", "port" in found)
    both, only = found.pop("http_and_https", False), found.get("https_only", False)
    need_client_auth = found.pop("need_client_auth", False)
    if settings["admin_enable_server"] and need_client_auth and not only:
        needs = where["admin.needClientAuth"]
        if not both:
            raise ConfigError(f"{needs}: requires admin.forceHttps=true and certificates in ssl.quorum.*")
        notes.warning(
            f"{where['admin.portUnification']}: contradicts {needs}, which is stricter and takes "
            "precedence: only HTTPS is served"
        )
        found["https_only"] = True
    if settings["admin_enable_server"] and (both or only):
        demand = where["admin.needClientAuth"] if need_client_auth else ""
        found |= _https(settings, demand)
    settings["admin"] = AdminSettings(**found)
    if settings["admin_enable_server"]:
        _refuse_wishes(unknown, settings["admin"])
    _add_metrics(settings, notes)
    if guard and "metrics" in settings and settings["metrics"].address in ALL_INTERFACES:
        notes.warning(
            f"{guard}: does not protect the metrics: anyone can read them on port "
            f"{settings['metrics'].port} without TLS; set {_HOST}=127.0.0.1 to allow local access only"
        )


def _has_no_port(settings: dict[str, Any], name: str) -> bool:
    """Whether the port is -1, or `no`. The key is removed then."""
    is_closed = name in settings and protection_of(name, settings[name].text) > 0
    if is_closed:
        del settings[name]
    return is_closed


def look_at_admin_port(config: Config, notes: Notes) -> None:
    """Warn of a port that tells everybody what clients do, while these must prove who they are."""
    admin = config.admin
    is_open = config.admin_enable_server and admin.address in ALL_INTERFACES
    demands = admin.https_only and admin.tls is not None and admin.tls.demands_certificates
    if is_open and not demands and clients_are_proven(config):
        notes.warning(
            f"anyone can list clients and znodes on port {admin.port}; set {ADMIN}serverAddress=127.0.0.1 "
            "to allow local access only"
        )


def _guard(settings: Mapping[str, Any]) -> str:
    """Return what keeps others from the admin port; "" if no line asks for that."""
    if settings.get("admin_enable_server") is False:
        return "admin.enableServer=false"
    for name in ("admin.needClientAuth", "admin.forceHttps", "admin.serverAddress"):
        if name in settings and protection_of(name, settings[name].text) > 0:
            return f"{settings[name].where}"
    return ""


def _refuse_wishes(unknown: Iterable[tuple[str, Unread]], admin: AdminSettings) -> None:
    """Raise `ConfigError` if an unknown key seems to ask for a port that is closed, or less open."""
    for name, (where, text) in unknown:
        if line := _wish(name.removeprefix(ADMIN).lower(), text, admin):
            raise ConfigError(f"{where}: unknown key; did you mean {line}?")


def _wish(name: str, text: str, admin: AdminSettings) -> str:
    """Return the line that does what an unknown key seems to ask for; "" if it asks for nothing new."""
    address_key = f"{ADMIN}serverAddress"
    strictness = protection_of(address_key, text)
    is_address = strictness > 1 or re.search("address|bind|host|interface|listen", name)
    says_no, says_yes = text.lower() in ("false", "no", "off"), text.lower() in ("true", "yes", "on")
    if text and is_address and not says_no and not says_yes:
        is_open = strictness > protection_of(address_key, admin.address)
        return f"{address_key}={text}" if is_open else ""
    if says_yes if "disable" in name else says_no:
        if "snapshot" in name:
            return f"{ADMIN}snapshot.enabled=false" if admin.snapshot_enabled else ""
        return f"{ADMIN}enableServer=false" if re.search("able|active|listen|server|start", name) else ""
    if says_yes and re.search("https|secure|ssl|tls", name) and not admin.https_only:
        return f"{ADMIN}forceHttps=true"
    if text and not says_no and re.search("auth|user|password|secret|token", name):
        return f"{ADMIN}needClientAuth=true"
    return ""


def _add_metrics(settings: dict[str, Any], notes: Notes) -> None:
    provider = settings.pop(f"{METRICS}className", None)
    if provider is None or not provider.text.endswith("PrometheusMetricsProvider"):
        for name in [name for name in settings if name.startswith(METRICS)]:
            notes.info(f"{settings.pop(name).where}: accepted but has no effect")
        if provider is not None:
            notes.info(f"{provider.where}: accepted but has no effect")
        return
    for name, unread in settings.items():
        if name.startswith((f"{METRICS}https", f"{METRICS}ssl.")) and protection_of(name, unread.text) > 0:
            raise ConfigError(f"{unread.where}: {_ONLY_HTTP}")
        if name.startswith(METRICS) and name.removeprefix(METRICS) not in _METRICS_KEYS:
            _refuse_metrics_wish(name.removeprefix(METRICS).lower(), unread)
    is_closed = _has_no_port(settings, f"{METRICS}httpPort")
    found = take_group(settings, METRICS, _METRICS_KEYS, notes)
    if not is_closed:
        settings["metrics"] = MetricsSettings(**found)


def _refuse_metrics_wish(name: str, unread: Unread) -> None:
    """Raise `ConfigError` if an unknown key seems to ask for a port that is closed, or less open."""
    where, text = unread
    says_no = text.lower() in ("false", "no", "off")
    if protection_of(_HOST, text) > 1 or re.search("address|bind|host|interface|listen", name):
        raise ConfigError(f"{where}: unknown key; did you mean {_HOST}?")
    if re.search("enable|active", name) and says_no:
        raise ConfigError(f"{where}: unknown key; remove {METRICS}className to close the port")
    if re.search("auth|https|password|secure|ssl|tls|user", name) and text and not says_no:
        raise ConfigError(f"{where}: {_ONLY_HTTP}")


def _https(settings: dict[str, Any], demand: str) -> dict[str, Any]:
    """Return the fields of `AdminSettings` about certificates. `demand` is the line by which clients need
    one; "": they need none. Raises `ConfigError` if revoked ones would do."""
    from coord.config.certificates import refuse_ignored_list  # few servers need them
    from coord.config.tls_keys import MEMBERS

    says_about_lists = f"{MEMBERS}crl" in settings
    try:
        tls = _members_tls(settings, need_client_auth=bool(demand))
        if demand and tls.trust_store is None:
            raise ConfigError(f"{demand}: also requires {MEMBERS}trustStore.location=FILE")
    except ConfigError as error:
        return {"problem": str(error)}
    if demand and not says_about_lists:
        refuse_ignored_list(tls, MEMBERS, demand)
    return {"tls": tls}


def _members_tls(settings: dict[str, Any], *, need_client_auth: bool) -> TlsSettings:
    """As in ZooKeeper, the certificates are those between members. If members use them, the keys stay."""
    from coord.config.tls_keys import MEMBERS, take_tls_settings  # few servers need them
    from coord.security.tls_settings import ClientAuth

    members_too = settings.get("ssl_quorum") or settings.get("port_unification")
    demand = settings.get(f"{MEMBERS}clientAuth")  # of members, not of operators: it stays
    tls = take_tls_settings(dict(settings) if members_too else settings, MEMBERS)
    if demand:
        settings[f"{MEMBERS}clientAuth"] = demand
    return replace(tls, client_auth=ClientAuth.NEED if need_client_auth else ClientAuth.NONE)
