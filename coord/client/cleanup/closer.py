"""Closes the sessions of a program that has ended. This runs in the cleanup process, which limits its time.

A session that cannot be closed expires, and does not affect the others.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from random import Random
from typing import Final

import trio

from coord.client.cleanup.record import SessionRecord
from coord.client.client import resume_and_close
from coord.client.connection.host_provider import HostProvider
from coord.client.connection.hosts import LOCAL_PORT, OpenStream, open_stream
from coord.client.local import local_server
from coord.client.protocol.calls import SessionHandle

RETRY_SECONDS: Final = 0.05
CONCURRENT_SESSIONS_MAX: Final = 30
"""For each list of hosts. Servers accept only 60 connections from one address by default."""


def close_sessions(records: Iterable[bytes]) -> None:
    trio.run(_close_all, [SessionRecord.decode(record) for record in records])


async def _close_all(records: list[SessionRecord]) -> None:
    limiters = {frozenset(record.hosts): trio.Semaphore(CONCURRENT_SESSIONS_MAX) for record in records}
    async with trio.open_nursery() as nursery:
        for record in records:
            nursery.start_soon(_close, record, limiters[frozenset(record.hosts)])


async def _close(record: SessionRecord, limiter: trio.Semaphore) -> None:
    with suppress(Exception):  # such as refused credentials, or a deleted key file
        async with limiter:
            while True:
                if await _attempt(record):
                    return
                await trio.sleep(RETRY_SECONDS)


async def _attempt(record: SessionRecord) -> bool:
    addresses = HostProvider(list(record.hosts), Random())
    addresses.hosts.sort(key=record.hosts.index)
    session = SessionHandle(record.id, record.password, record.timeout)
    opener = _opener(record)
    return await resume_and_close(
        session,
        addresses,
        opener,
        record.connect_timeout,
        record.auth,
        record.sasl,
        renews_timeout=record.renews_timeout,
    )


def _opener(record: SessionRecord) -> OpenStream:
    if record.hosts[0].port == LOCAL_PORT:
        # A new server would outlive this process, and would recreate a deleted directory.
        connect = partial(local_server.open_stream, record.hosts[0].name, may_start=False)
        return lambda _: connect()
    if record.tls is None:
        return open_stream
    from coord.client.connection.tls import tls_opener  # imported lazily, to close other sessions sooner

    return tls_opener(record.tls)
