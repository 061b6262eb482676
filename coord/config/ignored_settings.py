"""Decides whether a server may start although it ignores a security setting.

A setting is ignored if it is misspelled, is in a source that coord does not read, or needs a port or a
feature that is missing. The code that reads zoo.cfg, Java options, environment files and container variables
only collects such settings. This module compares them with the finished `Config`:

- The server refuses to start only if it would be less secure than the setting asks for. Even then,
  `requireClientAuthScheme` (`KAFKA_SASL`), `4lw.commands.whitelist` and other programs' options only warn.
- The error then lists every line that the configuration needs, so a server with these lines starts.

Sans-I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from coord.config.deferred_keys import JAAS_FILE
from coord.config.effective_values import EffectiveValues, as_text
from coord.config.keys import WHITELIST
from coord.config.member_ports import has_unprotected_member_ports
from coord.config.properties import parse
from coord.config.security_features import clients_must_authenticate
from coord.config.security_keys import (
    ANY_AUTHENTICATION,
    KAFKA_SASL,
    METRICS_TLS,
    QUORUM_SASL,
    UNSUPPORTED,
    Ignored,
    accepted_value,
    is_stricter,
    requests_security,
    strictest,
    strictness_of,
)
from coord.config.settings import Config
from coord.config.strictness import is_off
from coord.config.values import names
from coord.errors import ConfigError

if TYPE_CHECKING:
    from coord.security.tls_settings import TlsSettings

GENERATED_HEADER: Final = (
    "# Written from the ZOO_ variables at each start. To keep your changes, delete this line.\n"
)
"""The first line of a zoo.cfg that `coord serve --from-environment` has written."""

_ENFORCED: Final = "enforce.auth.enabled"
_SCHEMES: Final = "enforce.auth.schemes"
_SASL_REQUIRED: Final = "sessionRequireClientSASLAuth"


def where_to_add_lines(file: Path | None, text: str) -> str:
    """Return where an operator adds lines: the file, or a variable if its `text` is generated."""
    if text.startswith(GENERATED_HEADER):
        return "ZOO_CFG_EXTRA"
    return str(file) if file else "a zoo.cfg, and pass that file to coord serve"


def check_ignored(
    config: Config,
    ignored: Sequence[Ignored],
    target: str,
    warn: Callable[[str], object],
    *,
    joins: bool = False,
    warn_if_harmless: bool = True,
) -> None:
    """Raise `ConfigError` or warn, by the rules above. `target` is where the operator adds lines, and `joins`
    is true for `coord serve --join`."""
    if not ignored:
        return
    security = EffectiveSecurity(config, ignored, joins=joins)
    for setting in ignored:
        problem = f"{setting.where}: {setting.reason}"
        if not security.lacks(setting.key, setting.value):
            if warn_if_harmless:
                warn(problem)
            continue
        advice = setting.remedy or security.advice(setting.key, setting.value, target)
        if setting.key == KAFKA_SASL:
            warn(
                f"{setting.where}: UNAUTHENTICATED CLIENTS ARE ACCEPTED, because this setting has no effect, "
                f"even in ZooKeeper; to reject them, {advice}"
            )
        elif setting.key == WHITELIST or not setting.is_for_server:
            warn(problem)
        else:
            raise ConfigError(f"{problem}; {advice}")


class EffectiveSecurity:
    """The security that a `Config` provides, expressed in the keys of zoo.cfg."""

    def __init__(self, config: Config, ignored: Sequence[Ignored] = (), *, joins: bool = False) -> None:
        self._config = config
        self._effective = EffectiveValues(config, joins)
        self._in_file = {key: line.value for key, line in strictest(parse(config.text)).items()}
        # What the operator wrote, whether or not it is applied. `_effective` is what the server does.
        self._written = {setting.key: setting.value for setting in ignored} | self._in_file

    def lacks(self, key: str, value: str) -> bool:
        """Whether the server is less secure than this setting asks for."""
        config = self._config
        if key.startswith("ssl."):
            return self._lacks_tls(key, value)
        if key in (ANY_AUTHENTICATION, KAFKA_SASL):
            return not clients_must_authenticate(config) and not is_off(value)
        if key == _SCHEMES:
            is_enough = clients_must_authenticate(config) or ("digest" in value and config.enforced_schemes)
            return not is_enough and not self._is_switched_off(_ENFORCED)
        if key == JAAS_FILE:
            return config.sasl is None and not clients_must_authenticate(config)
        if key == "largeRequestMaxBytes" and key not in self._in_file and value.isdecimal():
            return 0 < int(value[:20]) < config.large_request_max_bytes  # this limit has a default
        effective = self._effective.of(key)
        return effective is not None and is_stricter(key, value, effective)

    def value(self, key: str) -> str | None:
        """Return the text that describes what the server does, or None if that is not known for this key."""
        if not key.startswith("ssl."):
            return self._effective.of(key)
        tls = self._config.quorum_tls if key.startswith("ssl.quorum.") else self._config.tls
        name = key.removeprefix("ssl.").removeprefix("quorum.")
        return None if tls is None else dict(_tls_values(tls)).get(name)

    def _lacks_tls(self, key: str, value: str) -> bool:
        config = self._config
        if key.startswith("ssl.quorum."):
            if not self._effective.has_member_ports:
                return False
            tls = config.quorum_tls
            switch = "sslQuorum"
            name = key.removeprefix("ssl.quorum.")
        else:
            tls = config.tls
            switch = "secureClientPort"
            name = key.removeprefix("ssl.")
        if tls is None:
            # `clientAuth=need` implies TLS although it is the default. `hostnameVerification=true` does not.
            needs_tls = (
                requests_security(key, value) if name == "clientAuth" else strictness_of(key, value) > 0
            )
            return needs_tls and not self._is_switched_off(switch)
        effective = dict(_tls_values(tls))
        return name in effective and is_stricter(key, value, effective[name])

    def _is_switched_off(self, key: str) -> bool:
        return is_off(self._written.get(key, ""))

    def advice(self, key: str, value: str, target: str) -> str:
        """Tell the operator how to get the security that the server `lacks`."""
        for ending, reason in UNSUPPORTED.items():
            if key.endswith(ending):
                return f"{reason}, so remove the setting"
        lines = {
            name: text
            for name, text in self._lines(key, accepted_value(key, value))
            if (not self._in_file.get(name) if text == "FILE" else self._in_file.get(name) != text)
        }
        *first, last = [f"{name}={text}" for name, text in lines.items()] or [f"{key}={value}"]
        advice = f"add {', '.join(first)}{' and ' if first else ''}{last} to {target}"
        if key.startswith(QUORUM_SASL):
            return f"to authenticate members with a shared secret, {advice}"
        if key.startswith(METRICS_TLS):
            return f"to close the metrics port, {advice}, and read /metrics from the admin port over HTTPS"
        return advice

    def _lines(self, key: str, value: str) -> Iterator[tuple[str, str]]:
        """Yield the lines that provide what a setting asks for, and their prerequisites. "FILE" is a path."""
        config = self._config
        if key in (ANY_AUTHENTICATION, KAFKA_SASL, _SASL_REQUIRED):
            yield _SASL_REQUIRED, "true"
            yield from self._lines_for_schemes({"sasl"})
        elif key in (_ENFORCED, _SCHEMES):
            schemes = set(names(self._written.get(_SCHEMES, "")) & {"digest", "sasl", "x509"}) or {"sasl"}
            yield from ((_ENFORCED, "true"), (_SCHEMES, ",".join(sorted(schemes))))
            yield from self._lines_for_schemes(schemes)
        elif key.startswith(QUORUM_SASL):
            yield "memberSecretFile", "FILE"
        elif key.startswith(METRICS_TLS):
            yield "metricsProvider.httpPort", "-1"
        elif key == "clientPortAddress" and config.client_port < 0:
            yield "secureClientPortAddress", value
        elif key.startswith(("ssl.quorum.", "sslQuorum")):
            if config.quorum_tls is None or key == "sslQuorum":
                yield "sslQuorum", "true"
            yield from (*_missing_stores("ssl.quorum.", config.quorum_tls), (key, value))
        elif key.startswith(("ssl.", "secureClientPort")):
            if config.tls is None or key.startswith("secureClientPort"):
                yield from self._lines_for_tls_port(value if key == "secureClientPort" else "2281")
            yield from (*_missing_stores("ssl.", config.tls), (key, value))
            client_auth = value if key == "ssl.clientAuth" else self._in_file.get("ssl.clientAuth", "need")
            if client_auth.lower() == "need":
                yield from self._lines_for_member_ports()
        elif key in ("admin.needClientAuth", "admin.forceHttps", "admin.portUnification"):
            yield key, value
            if key == "admin.needClientAuth" and not config.admin.https_only:
                yield "admin.forceHttps", "true"
            yield from _missing_stores("ssl.quorum.", config.quorum_tls or config.admin.tls)
        else:
            yield key, value

    def _lines_for_schemes(self, schemes: set[str]) -> Iterator[tuple[str, str]]:
        if "sasl" in schemes and self._config.sasl is None:
            yield JAAS_FILE, "FILE"
        if "x509" in schemes and "x509" not in self._config.enabled_schemes:
            yield from self._lines("ssl.clientAuth", "need")
        if "digest" not in schemes:
            yield from self._lines_for_member_ports()

    def _lines_for_member_ports(self) -> Iterator[tuple[str, str]]:
        """Yield what the member ports need once clients must authenticate."""
        if has_unprotected_member_ports(self._config):
            yield "memberSecretFile", "FILE"

    def _lines_for_tls_port(self, port: str) -> Iterator[tuple[str, str]]:
        config = self._config
        if config.secure_client_port >= 0:
            return
        yield "secureClientPort", port
        if port == str(config.client_port):
            yield "clientPort", "0"
        if strictness_of("clientPortAddress", config.client_port_address) > 0:
            yield "secureClientPortAddress", config.client_port_address


def _missing_stores(prefix: str, tls: TlsSettings | None) -> Iterator[tuple[str, str]]:
    if tls is None:
        yield f"{prefix}keyStore.location", "FILE"
    if tls is None or tls.trust_store is None:
        yield f"{prefix}trustStore.location", "FILE"


def _tls_values(tls: TlsSettings) -> Iterator[tuple[str, str]]:
    """Yield the effective value of each TLS key, without the key's prefix `ssl.` or `ssl.quorum.`."""
    yield "clientAuth", tls.client_auth.value
    yield "hostnameVerification", as_text(tls.hostname_verification)
    yield "context.supplier.class", ""
    if tls.client_auth.value != "none":
        yield "trustStore.location", "FILE" if tls.trust_store else ""
        yield "authProvider", "x509"
    yield "clientHostnameVerification", as_text(tls.client_hostname_verification)
    yield "crl", as_text(tls.check_revoked)
    yield "ocsp", "false"
