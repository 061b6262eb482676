"""TLS servers other than coord's own: a TLS-terminating proxy, and Apache ZooKeeper.

Synopsis::

    async with tls_front("127.0.0.1:2181", context) as hosts:
        ...  # in trio

    with TlsFront("127.0.0.1:2181", context) as hosts:
        ...  # in a thread, for programs without trio

    with SecureZooKeeper(tmp_path, authority) as server:
        ...  # server.secure_hosts
"""

from __future__ import annotations

import ssl
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from queue import Queue
from types import TracebackType
from typing import Final

import trio

from benchmarks.harness.java import JAVA
from tests.support.certificates import Authority
from tests.support.servers import HOST, Implementation, ServerProcess, free_port
from tests.support.waiting import WAIT_SECONDS

NETTY: Final = (
    "codec",
    "handler",
    "common",
    "buffer",
    "transport",
    "resolver",
    "transport-native-unix-common",
)
"""The Netty jars that Apache ZooKeeper needs for TLS."""


@asynccontextmanager
async def tls_front(backend: str, context: ssl.SSLContext) -> AsyncIterator[str]:
    host, _, port = backend.rpartition(":")

    async def connected(client: trio.SSLStream[trio.SocketStream]) -> None:
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError, OSError):
            try:
                await client.do_handshake()
            except trio.BrokenResourceError:  # trio keeps the reason, which OpenSSL wants to send
                await client.transport_stream.send_all(client._outgoing.read())
                raise
            async with await trio.open_tcp_stream(host, int(port)) as server, trio.open_nursery() as nursery:
                nursery.start_soon(forward, client, server, nursery.cancel_scope)
                nursery.start_soon(forward, server, client, nursery.cancel_scope)

    async with trio.open_nursery() as nursery:
        serve = partial(trio.serve_ssl_over_tcp, host=HOST, https_compatible=True)
        listeners = await nursery.start(serve, connected, 0, context)
        yield f"{HOST}:{listeners[0].transport_listener.socket.getsockname()[1]}"
        nursery.cancel_scope.cancel()


async def forward(source: trio.abc.Stream, sink: trio.abc.Stream, scope: trio.CancelScope) -> None:
    with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
        async for data in source:
            await sink.send_all(data)
    scope.cancel()


class TlsFront:
    def __init__(self, backend: str, context: ssl.SSLContext) -> None:
        self._behind = backend
        self._context = context
        self._started: Queue[str] = Queue()

    def __enter__(self) -> str:
        self._thread = threading.Thread(target=trio.run, args=[self._run])
        self._thread.start()
        return self._started.get(timeout=WAIT_SECONDS)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._token.run_sync_soon(self._end.set)
        self._thread.join()

    async def _run(self) -> None:
        self._token, self._end = trio.lowlevel.current_trio_token(), trio.Event()
        async with tls_front(self._behind, self._context) as hosts:
            self._started.put(hosts)
            await self._end.wait()


class SecureZooKeeper(ServerProcess):
    """Apache ZooKeeper that demands certificates of `authority` on a second port."""

    def __init__(self, directory: Path, authority: Authority, **config: str) -> None:
        port = free_port()
        self.secure_hosts = f"{HOST}:{port}"
        settings = {
            "secureClientPort": str(port),
            "secureClientPortAddress": HOST,
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
            "ssl.keyStore.location": str(authority.issue(HOST, "localhost")),
            "ssl.trustStore.location": str(authority.file),
        }
        super().__init__(directory, settings | config, implementation=Implementation.ZOOKEEPER)

    def _command(self) -> list[str]:
        command = super()._command()
        index = command.index("-cp") + 1
        command[index] = ":".join([command[index], *(f"{JAVA}/netty-{part}.jar" for part in NETTY)])
        return command
