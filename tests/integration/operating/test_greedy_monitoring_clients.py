"""Measures how long expensive monitoring requests delay an ordinary client.

A greedy client requests each HTTP route and each four-letter word several times at once. The delay is counted
in function calls of the server (`benchmarks.server.counted`), so it is the same on every machine.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Final

import pytest

from benchmarks.harness.servers import Ensemble, Implementation
from benchmarks.server import work
from coord.operating.admin.commands import COMMANDS
from coord.wire.frames import FOUR_LETTER_WORDS
from coord.wire.records import CreateRequest, Op, SetWatchesRequest
from tests.support.rawclient import OPEN, RawClient
from tests.support.servers import free_port
from tests.support.waiting import WAIT_SECONDS

VISITORS = 5
CALLS_MAX = 700_000
"""About 0.1 s of work, the same limit as for other greedy clients."""
ZNODES = 20_000
CONNECTIONS = 50

PAGES: Final = [
    *("/live", "/ready", "/metrics", "/commands"),
    *(f"/commands/{name}" for name in sorted({command.names[0] for command in COMMANDS.values()})),
]
"""An alias of a command runs the same function, so only the first name is requested."""


@pytest.fixture(scope="module")
def busy() -> Iterator[tuple[Ensemble, int]]:
    """A server with many znodes, watches and connections, and the port for its pages."""
    admin = free_port()
    config = {
        "admin.enableServer": "true",
        "admin.serverPort": str(admin),
        "admin.serverAddress": "127.0.0.1",
        "4lw.commands.whitelist": "*",
        "maxClientCnxns": "0",
    }
    with (
        Ensemble.temporary(
            Implementation.COORD, 1, config=config, command=(*work.COMMAND, "--for-pages")
        ) as ensemble,
        ExitStack() as stack,
    ):
        port = ensemble.members[0].port
        clients = [stack.enter_context(RawClient.open(port)) for _ in range(CONNECTIONS)]
        clients[0].create("/many")
        paths = [f"/many/{number}" for number in range(ZNODES)]
        for first in range(0, ZNODES, 5000):
            clients[0].multi(
                *((Op.CREATE, CreateRequest(path, b"", OPEN, 0)) for path in paths[first : first + 5000])
            )
        clients[0].ask(Op.SET_WATCHES, SetWatchesRequest(1 << 60, paths, [], []).encode())
        yield ensemble, admin


def calls(ensemble: Ensemble) -> int:
    counts, _ = work._counts(ensemble)
    return counts["Python calls"] + counts["C calls"]


def ask_all_at_once(ensemble: Ensemble, port: int, request: bytes) -> int:
    """Return how many calls the server made until it had answered a client that came after the visitors."""
    with RawClient.open(ensemble.members[0].port) as zk, ExitStack() as stack:
        visitors = [
            stack.enter_context(socket.create_connection(("127.0.0.1", port), WAIT_SECONDS))
            for _ in range(VISITORS)
        ]
        most = 0
        for turn in range(5):
            before = calls(ensemble)
            for visitor in visitors if not turn else ():
                visitor.sendall(request)
            zk.exists("/")
            most = max(most, calls(ensemble) - before)
        for visitor in visitors:
            while visitor.recv(1 << 20):
                pass
        return most


@pytest.mark.slow
@pytest.mark.parametrize("page", PAGES)
def test_a_page_holds_up_no_client(page: str, busy: tuple[Ensemble, int]) -> None:
    ensemble, admin = busy
    request = f"GET {page} HTTP/1.1\r\nHost: 127.0.0.1:{admin}\r\nConnection: close\r\n\r\n"
    most = ask_all_at_once(ensemble, admin, request.encode())
    assert most < CALLS_MAX


@pytest.mark.slow
@pytest.mark.parametrize("word", sorted(FOUR_LETTER_WORDS))
def test_a_four_letter_word_holds_up_no_client(word: str, busy: tuple[Ensemble, int]) -> None:
    ensemble, _ = busy
    most = ask_all_at_once(ensemble, ensemble.members[0].port, word.encode())
    assert most < CALLS_MAX
