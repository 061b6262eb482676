"""Compares the Java options of a running ZooKeeper with a `Config`, for a takeover. Sans-I/O.

`properties` always maps the names of Java system properties, such as ``zookeeper.snapCount``, to their
values. The options for SASL need the JAAS file, so `coord.operating.takeover.sasl_options` compares them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Final

from coord.config.authentication import BUILT_IN_PROVIDERS
from coord.config.deferred_keys import ADMIN, THROTTLE, is_tls_key
from coord.config.ignored_settings import EffectiveSecurity
from coord.config.key_parser import masked
from coord.config.keys import KEY_BY_OPTION, KEYS, NOT_IN_JAVA, SECURITY_KEYS, WHITELIST
from coord.config.properties import parse
from coord.config.security_keys import Ignored, strictest
from coord.config.settings import Config
from coord.config.strictness import is_off
from coord.config.tls_keys import supported_keys
from coord.config.values import InvalidValue, names
from coord.config.zookeeper_keys import PREFIX

ADMISSION_KEYS: Final = ("enforce.auth.enabled", "enforce.auth.schemes", "sessionRequireClientSASLAuth")
"""The keys that make a server refuse anonymous clients."""

_OPENS_STORE: Final = (".password", ".passwordPath", ".type")
"""coord has opened its own stores, so it does not matter how ZooKeeper opens them."""


def written_settings(config: Config) -> dict[str, str]:
    """Return the text of each key in coord's zoo.cfg and Java options. Secrets are masked."""
    in_file = {key: line.value for key, line in strictest(parse(config.text)).items()}
    return in_file | dict(config.java_settings)


def missing_options(config: Config, properties: Mapping[str, str]) -> dict[str, str]:
    """Return advice for each key for which ZooKeeper's option is stricter than `config`."""
    options = {
        name.removeprefix(PREFIX): value for name, value in properties.items() if name.startswith(PREFIX)
    }
    security = EffectiveSecurity(config, [Ignored("", "", key, value) for key, value in options.items()])
    return {
        key: security.advice(key, value, "zoo.cfg")
        for key, value in options.items()
        if key in SECURITY_KEYS and key not in (*NOT_IN_JAVA, WHITELIST) and security.lacks(key, value)
    }


def differing_options(config: Config, properties: Mapping[str, str], skip: Collection[str]) -> Iterator[str]:
    """Yield a line of zoo.cfg for each supported option whose value `config` lacks, except for the keys in
    `skip`. Secrets are masked."""
    for name, text in properties.items():
        key = KEY_BY_OPTION.get(name, name.removeprefix(PREFIX))
        if not text or key in skip:
            continue
        if name in KEY_BY_OPTION:
            differs = _field_differs(config, key, text)
        else:
            differs = name.startswith(PREFIX) and _deferred_key_differs(config, key, text.strip())
        if differs:
            yield f"{key}={masked(key, text)}"


def _field_differs(config: Config, key: str, text: str) -> bool:
    try:
        return bool(KEYS[key].convert(text) != getattr(config, KEYS[key].field))
    except (InvalidValue, ValueError):  # ZooKeeper then uses its default, and coord would refuse the line
        return False


def _deferred_key_differs(config: Config, key: str, text: str) -> bool:
    if key.startswith("authProvider"):
        return not BUILT_IN_PROVIDERS.fullmatch(text)  # coord cannot load any other class
    if key == "enforce.auth.schemes":
        return bool(config.enforced_schemes) and names(text) != config.enforced_schemes
    if not _is_compared(config, key):
        return False
    ours = written_settings(config).get(key), EffectiveSecurity(config).value(key)
    return text.lower() not in [value.lower() for value in ours if value is not None]


def _is_compared(config: Config, key: str) -> bool:
    """Whether the key is supported, and belongs to a feature that `config` enables."""
    if is_tls_key(key):
        tls = config.quorum_tls if key.startswith("ssl.quorum.") else config.tls
        return tls is not None and key in supported_keys() and not key.endswith(_OPENS_STORE)
    if key == "allowSaslFailedClients":
        return config.sasl is not None and not config.sasl.required
    if key.startswith(ADMIN):
        return not is_off(written_settings(config).get("admin.enableServer", ""))
    if key.startswith(THROTTLE):
        return config.connect_throttle.tokens > 0
    return key in ADMISSION_KEYS
