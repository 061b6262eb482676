"""The TLS settings of the running command, and functions that open connections with them.

`using_tls` stores the settings in a context variable, so that they apply to all of the command's connections:
sessions, four-letter words and the sockets of `coord bench`.
"""

from __future__ import annotations

import socket
import ssl
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import cache
from pathlib import Path
from typing import Final

import trio

from coord.client.connection.hosts import LOCAL_PORT, Address, Host, OpenStream
from coord.client.connection.hosts import open_stream as open_plain_stream
from coord.security.tls_settings import TlsSettings

_TLS_RECORD_TYPES: Final = (b"\x15", b"\x16")
"""The first byte of a TLS alert record and of a TLS handshake record."""

_current: ContextVar[TlsSettings | None] = ContextVar("tls", default=None)


@contextmanager
def using_tls(settings: TlsSettings | None) -> Iterator[None]:
    """Use these settings for the connections that are opened in the block."""
    token = _current.set(settings)
    try:
        yield
    finally:
        _current.reset(token)


def current_tls() -> TlsSettings | None:
    return _current.get()


async def open_stream(host: Host) -> trio.abc.Stream:
    """Open a connection to the host, with TLS if the command uses it. Raises `OSError`."""
    address = Address(host, host.name)
    settings = current_tls()
    if settings is None:
        return await open_plain_stream(address)
    return await _opener(settings)(address)


async def needs_tls(host: Host) -> bool:
    """Whether the host answers a TLS ClientHello. That would explain why it closed a plaintext connection."""
    if current_tls() is not None:
        return False
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # only a ClientHello is sent
    incoming = ssl.MemoryBIO()
    outgoing = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        context.wrap_bio(incoming, outgoing).do_handshake()
    with suppress(OSError, trio.BrokenResourceError):
        async with await open_plain_stream(Address(host, host.name)) as stream:
            await stream.send_all(outgoing.read())
            return (await stream.receive_some(1)) in _TLS_RECORD_TYPES
    return False


def wrap_in_tls(sock: socket.socket, host: Host) -> socket.socket:
    """Wrap a socket to `host` in TLS, if the command uses TLS. The caller does the handshake."""
    settings = current_tls()
    if settings is None or host.port == LOCAL_PORT:  # the server of `local:` has no TLS
        return sock
    from coord.client.connection.tls import name_in_certificate

    name = name_in_certificate(host)
    return _context(settings).wrap_socket(sock, server_hostname=name, do_handshake_on_connect=False)


@cache
def _context(settings: TlsSettings) -> ssl.SSLContext:
    from coord.security.tls_context import create_client_context

    return create_client_context(settings)


@cache
def _opener(settings: TlsSettings) -> OpenStream:
    from coord.client.connection.tls import tls_opener  # imported late: most commands use no TLS

    return tls_opener(settings)


def tls_environment() -> dict[str, str]:
    """Return the environment variables that pass the current TLS settings to a nested `coord` command."""
    settings = current_tls()
    if settings is None:
        return {}
    files: dict[str, Path | None] = {}
    if settings.trust_store is not None:
        files["COORD_TLS_CA"] = settings.trust_store.file
    if settings.key_store is not None:
        files["COORD_TLS_CERT"] = settings.key_store.file
        files["COORD_TLS_KEY"] = settings.key_store.key_file
    return {"COORD_TLS": "1", **{name: str(file.absolute()) for name, file in files.items() if file}}
