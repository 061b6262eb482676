"""The TLS settings of the running command, and functions that open connections with them.

`using_tls` stores the settings in a context variable, so that they apply to all of the command's connections:
sessions, four-letter words and the sockets of `coord bench`. The sessions then also find out whether TLS is
the reason why a server closes their connections.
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

from coord.client.connection.diagnosis import current_diagnosis
from coord.client.connection.hosts import LOCAL_PORT, Address, Host, OpenStream
from coord.client.connection.hosts import open_stream as open_plain_stream
from coord.errors import ConfigError
from coord.security.tls_settings import TlsSettings

DIAGNOSIS_SECONDS: Final = 2.0
NEEDS_TLS: Final = "it needs TLS"
MAY_REFUSE_CERTIFICATE: Final = "it may have refused the client's certificate (see its log)"
"""A server sends no alert if the certificate is trusted, but is not valid for the client's address."""

_TLS_RECORD_TYPES: Final = (b"\x15", b"\x16")
"""The first byte of a TLS alert record and of a TLS handshake record."""

_current: ContextVar[TlsSettings | None] = ContextVar("tls", default=None)


@contextmanager
def using_tls(settings: TlsSettings | None) -> Iterator[None]:
    """Use these settings for the connections that are opened in the block."""
    token = _current.set(settings)
    diagnosis_token = current_diagnosis.set(diagnose_closure)
    try:
        yield
    finally:
        current_diagnosis.reset(diagnosis_token)
        _current.reset(token)


def current_tls() -> TlsSettings | None:
    return _current.get()


async def open_stream(host: Host) -> trio.abc.Stream:
    """Open a connection to the host, with TLS if the command uses it. Raises `OSError`."""
    return await _open(Address(host, host.name))


async def _open(address: Address) -> trio.abc.Stream:
    settings = current_tls()
    if settings is None:
        return await open_plain_stream(address)
    return await _opener(settings)(address)


async def diagnose_closure(address: Address) -> str:
    """Return how TLS explains that a server has closed a new session's connection, or "" if it does not.

    A server that answers `srvr` has another reason, such as a missing quorum. It may still answer a
    ClientHello, because a port can accept both TLS and plaintext.
    """
    if address.host.port == LOCAL_PORT:
        return ""
    with trio.move_on_after(DIAGNOSIS_SECONDS), suppress(OSError, ConfigError):
        async with await _open(address) as stream:
            answer = await _first_byte(stream, b"srvr\n")  # A TLS server may wait for a header of five bytes.
        if answer and answer not in _TLS_RECORD_TYPES:
            return ""
        if current_tls() is not None:
            return MAY_REFUSE_CERTIFICATE
        if await _answers_client_hello(address):
            return f"{NEEDS_TLS} (pass --tls or --tls-ca, and --tls-cert if it requires a certificate)"
    return ""


async def explain_unanswered_word(host: Host) -> str:
    """Return why a server has closed the connection, without a TLS alert, instead of answering a word."""
    closed = "it closed the connection"
    if host.port == LOCAL_PORT:
        return closed
    if current_tls() is not None:
        return f"{closed}; {MAY_REFUSE_CERTIFICATE}"
    return NEEDS_TLS if await _answers_client_hello(Address(host, host.name)) else closed


async def _answers_client_hello(address: Address) -> bool:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False  # only a ClientHello is sent
    incoming = ssl.MemoryBIO()
    outgoing = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        context.wrap_bio(incoming, outgoing).do_handshake()
    with suppress(OSError):
        async with await open_plain_stream(address) as stream:
            return await _first_byte(stream, outgoing.read()) in _TLS_RECORD_TYPES
    return False


async def _first_byte(stream: trio.abc.Stream, request: bytes) -> bytes:
    """Send `request`, and return the first byte of the response, or b"" if the connection ends first."""
    with suppress(trio.BrokenResourceError):
        await stream.send_all(request)
        return bytes(await stream.receive_some(1))
    return b""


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
