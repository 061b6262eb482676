"""Keeps a client's current session registered with the cleanup process, until its password is read.

`opt_out` may run in any thread, or interrupt any other method, and takes no lock. It records the password and
then clears the entry, whereas `connected` publishes the entry and then checks the password. Whichever is
second therefore sees the other, and the cleanup process never has both a record and a matching slot for a
session whose password the program knows.
"""

from __future__ import annotations

import ssl
from collections.abc import Iterable, Sequence
from dataclasses import replace

from coord.client.cleanup.process import cleanup_process
from coord.client.cleanup.record import SessionRecord, with_absolute_paths
from coord.client.cleanup.table import Entry, SessionTable
from coord.client.connection.hosts import Host
from coord.client.protocol.calls import SessionHandle
from coord.errors import BadArguments
from coord.internal.api.values import bytes_of
from coord.security.tls_settings import TlsSettings


class Registration:
    """The arguments are those of `connect`. The session that the client was given, if any, has the
    `resumed_password`. Raises `BadArguments` for a setting that cannot be passed to another process."""

    def __init__(
        self,
        resumed_password: bytes,
        hosts: Sequence[Host],
        connect_timeout: float,
        auth: Iterable[tuple[str, bytes | str]],
        sasl: tuple[str, str] | None,
        tls: bool | TlsSettings | ssl.SSLContext | None,
        *,
        renews_timeout: bool = False,
    ) -> None:
        if isinstance(tls, ssl.SSLContext):
            raise BadArguments(
                'end_with_process="always" needs tls=True or a coord.TlsSettings, got an ssl.SSLContext, '
                "which cannot be passed to the cleanup process; use TlsSettings.from_files"
            )
        settings = TlsSettings() if tls is True else tls
        self._record = SessionRecord(
            hosts=tuple(hosts),
            connect_timeout=connect_timeout,
            renews_timeout=renews_timeout,
            auth=tuple((scheme, bytes_of(credentials)) for scheme, credentials in auth),
            sasl=sasl,
            tls=with_absolute_paths(settings) if settings else None,
        )
        self._revealed = {bytes(resumed_password)}
        self._process = cleanup_process()
        self._table: SessionTable | None = None
        self._entry: Entry | None = None  # of the session in `_record`
        self._has_stopped = False

    async def start(self) -> None:
        """Start the cleanup process if necessary. Call this before the first connection."""
        self._process = cleanup_process()  # the program may have forked since `connect`
        self._table = await self._process.start()

    def connected(self, session: SessionHandle, server: Host) -> None:
        """Register the session, or update its record. Call this before the connection sends a request."""
        if self._table is None or not self._is_active:
            return
        password = bytes(session.password)
        if (session.id, password) != (self._record.id, self._record.password):
            self.session_closed()
        hosts = sorted(self._record.hosts, key=lambda host: host != server)
        self._record = replace(
            self._record, id=session.id, password=password, timeout=session.timeout, hosts=tuple(hosts)
        )
        if self._entry is None:
            self._entry = self._table.add()
        if self._entry is None:
            self._process.warn_once("the program has too many sessions")
        self._send()

    def set_hosts(self, hosts: Sequence[Host]) -> None:
        self._record = replace(self._record, hosts=tuple(hosts))
        self._send()

    def add_auth(self, scheme: str, credentials: bytes) -> None:
        """Add credentials that the server has accepted."""
        if (scheme, credentials) not in self._record.auth:
            self._record = replace(self._record, auth=(*self._record.auth, (scheme, credentials)))
            self._send()

    def opt_out(self, password: bytes) -> None:
        """Make sure that the session with this password is never closed. A forked child may call this."""
        self._revealed.add(bytes(password))
        entry = self._entry
        if self._table is not None and entry is not None and password == self._record.password:
            self._table.clear(entry)

    def session_closed(self) -> None:
        if self._table is not None and self._entry is not None and not self._has_stopped:
            entry = self._entry
            self._table.clear(entry)  # first, because `opt_out` does nothing without the entry
            self._entry = None
            self._table.free(entry)

    def client_stopped(self) -> None:
        """If the session was not closed, keep it registered until it has timed out."""
        if self._table is not None and self._entry is not None and not self._has_stopped:
            self._table.retire(self._entry, self._record.timeout)
        self._has_stopped = True

    @property
    def _is_active(self) -> bool:
        """Whether the client runs in this process. A forked child cannot change its parent's records."""
        return not self._has_stopped and self._process is cleanup_process()

    def _send(self) -> None:
        if self._entry is not None and self._is_active and self._record.password not in self._revealed:
            self._process.send(self._entry, self._record)
