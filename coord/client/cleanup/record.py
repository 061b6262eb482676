"""`SessionRecord`: what the cleanup process needs to resume a session, and its encoding as JSON."""

from __future__ import annotations

import json
from dataclasses import dataclass, fields, replace
from enum import Enum
from pathlib import Path
from typing import Any, Final, Self

from coord.client.connection.hosts import Host
from coord.client.protocol.calls import NO_PASSWORD
from coord.security.tls_settings import ClientAuth, Store, StoreKind, TlsSettings

_STORES: Final = ("key_store", "connecting_key_store", "trust_store")
_PATHS: Final = ("file", "key_file", "password_file")


@dataclass(frozen=True, kw_only=True, repr=False)  # no `repr`, because most fields are secrets
class SessionRecord:
    """A session and its client's settings. `hosts` are in the order in which they should be tried."""

    id: int = 0
    password: bytes = NO_PASSWORD
    timeout: float = 0.0
    hosts: tuple[Host, ...]
    connect_timeout: float
    renews_timeout: bool = False
    auth: tuple[tuple[str, bytes], ...]
    sasl: tuple[str, str] | None
    tls: TlsSettings | None

    def encode(self) -> bytes:
        return json.dumps(vars(self), default=_to_json).encode()

    @classmethod
    def decode(cls, data: bytes) -> Self:
        values = json.loads(data)
        values["password"] = bytes.fromhex(values["password"])
        values["hosts"] = tuple(Host(*host) for host in values["hosts"])
        values["auth"] = tuple((scheme, bytes.fromhex(secret)) for scheme, secret in values["auth"])
        values["sasl"] = values["sasl"] and tuple(values["sasl"])
        values["tls"] = values["tls"] and _tls_from_json(values["tls"])
        return cls(**values)


def with_absolute_paths(tls: TlsSettings) -> TlsSettings:
    """Return settings that name the same files in every working directory."""
    stores: dict[str, Any] = {}
    for name in _STORES:
        if (store := getattr(tls, name)) is not None:
            paths = {key: Path(path).absolute() for key in _PATHS if (path := getattr(store, key))}
            stores[name] = replace(store, **paths)
    return replace(tls, **stores)


def _to_json(value: object) -> object:
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, Path):
        return str(value)
    if isinstance(value, Enum):
        return value.value
    for kind in (TlsSettings, Store):
        if isinstance(value, kind):
            return {field.name: getattr(value, field.name) for field in fields(kind)}
    raise TypeError(f"a value of type {type(value).__name__} cannot be passed to the cleanup process")


def _tls_from_json(values: dict[str, Any]) -> TlsSettings:
    for name in _STORES:
        values[name] = values[name] and _store_from_json(values[name])
    values["client_auth"] = ClientAuth(values["client_auth"])
    values["protocols"] = tuple(values["protocols"])
    values["cipher_suites"] = tuple(values["cipher_suites"])
    return TlsSettings(**values)


def _store_from_json(values: dict[str, Any]) -> Store:
    for name in _PATHS:
        values[name] = values[name] and Path(values[name])
    values["kind"] = StoreKind(values["kind"])
    return Store(**values)
