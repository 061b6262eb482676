"""A service with one active instance, written with kazoo and with coord.

The instances campaign in an election. The leader works in rounds, the others stand by. Both versions step
down when their session is lost. But kazoo learns of that only from a server. So an instance that is cut off
from all servers keeps working after another one is elected. coord knows how long its session is guaranteed
to last, and steps down before another instance can be elected.

This demo runs one instance without a failure, so both versions work for three rounds. An instance is cut off
only in `tests/integration/demos/test_kazoo_service.py`.

Synopsis::

    coord demo kazoo_service                 # or: python -m demos.kazoo_service
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Final

import trio

import coord
from coord.recipes import Election, Grant

from ._support.ported import report, run_demo

if TYPE_CHECKING:
    from kazoo.client import KazooClient

LEADER: Final = "/service/leader"
PERIOD_SECONDS: Final = 0.02
"""The interval between rounds. A real service would use a longer one."""
ROUNDS: Final = 3


# -- with kazoo --------------------------------------------------------------------------------------


def serve_with_kazoo(
    client: KazooClient, host: str, work: Callable[[], None], stopping: threading.Event
) -> None:
    """Work until `stopping` is set. `client` must be started."""
    from kazoo.client import KazooState

    lost = threading.Event()

    def on_state_change(state: str) -> None:
        if state == KazooState.LOST:
            lost.set()

    def lead() -> None:
        lost.clear()
        while not lost.is_set() and not stopping.is_set():
            work()
            stopping.wait(PERIOD_SECONDS)

    client.add_listener(on_state_change)
    while not stopping.is_set():
        client.Election(LEADER, identifier=host).run(lead)


# -- with coord --------------------------------------------------------------------------------------


async def serve_with_coord(zk: coord.Client, host: str, work: Callable[[int], Awaitable[None]]) -> None:
    """Work until cancelled. `work` gets the fencing token of the term."""

    async def lead(term: Grant) -> None:  # cancelled when the term is over
        while True:
            await work(term.token)
            await trio.sleep(PERIOD_SECONDS)

    await Election(zk, LEADER, data=host.encode()).run(lead)


# -- the programs ------------------------------------------------------------------------------------


def run_with_kazoo(hosts: str) -> None:
    from kazoo.client import KazooClient

    stopping = threading.Event()
    rounds = iter(range(1, ROUNDS + 1))

    def work() -> None:
        number = next(rounds)
        report(f"round {number}")
        if number == ROUNDS:
            stopping.set()

    client = KazooClient(hosts, timeout=10)
    client.start()
    try:
        serve_with_kazoo(client, "host1", work, stopping)
    finally:
        client.stop()
        client.close()


async def run_with_coord(hosts: str) -> None:
    rounds = iter(range(1, ROUNDS + 1))

    async def work(token: int) -> None:
        number = next(rounds)
        report(f"round {number} of term {token:#x}")
        if number == ROUNDS:
            nursery.cancel_scope.cancel()

    async with coord.connect(hosts, timeout=10) as zk, trio.open_nursery() as nursery:
        nursery.start_soon(serve_with_coord, zk, "host1", work)


def main(argv: Sequence[str] | None = None) -> int:
    return run_demo("kazoo_service", __doc__, run_with_kazoo, run_with_coord, argv)


if __name__ == "__main__":
    sys.exit(main())
