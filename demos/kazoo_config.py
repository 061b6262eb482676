"""Workers that follow settings and each other, with kazoo and with coord.

Each worker registers in a list, follows the settings in a znode, and knows the other workers. When its
session ends, kazoo's watches continue in the next one. But its entry is gone, and nothing creates it again:
the worker keeps running, but the others cannot see it. coord recreates the entry in each session.

Both versions use the same paths, so their workers see each other.

This demo runs one worker without a failure, so both versions print the same settings. The session ends only
in `tests/integration/demos/test_kazoo_config.py`.

Synopsis::

    coord demo kazoo_config                  # or: python -m demos.kazoo_config
"""

from __future__ import annotations

import json
import logging
import sys
from collections.abc import Callable, Sequence
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any, Final

import trio

import coord
from coord.recipes import Party, watch_config

from ._support.ported import report, run_demo

if TYPE_CHECKING:
    from kazoo.client import KazooClient

CONFIG: Final = "/app/config"
WORKERS: Final = "/app/workers"

log = logging.getLogger("demos.kazoo_config")

OnChange = Callable[[dict[str, Any], list[str]], None]
"""A callback that receives the settings and the workers, initially and after each change."""


# -- with kazoo --------------------------------------------------------------------------------------


def follow_with_kazoo(client: KazooClient, name: str, on_change: OnChange) -> None:
    """Set the watches and return. kazoo's thread then calls `on_change`. `client` must be started."""
    from kazoo.exceptions import ConnectionClosedError

    settings: dict[str, Any] = {}
    workers: list[str] = []
    party = client.Party(WORKERS, identifier=name)
    party.join()

    @client.DataWatch(CONFIG)  # type: ignore[untyped-decorator, unused-ignore]  # kazoo has no types
    def settings_changed(data: bytes | None, stat: object) -> None:
        nonlocal settings
        if data is not None:
            try:
                settings = json.loads(data)
            except ValueError:
                log.exception("the settings are invalid; the last ones stay")
        on_change(settings, workers)

    @client.ChildrenWatch(WORKERS)  # type: ignore[untyped-decorator, unused-ignore]  # kazoo has no types
    def workers_changed(children: list[str]) -> None:
        nonlocal workers
        try:
            workers = sorted(party)
        except ConnectionClosedError:
            return  # the client is stopped
        on_change(settings, workers)


# -- with coord --------------------------------------------------------------------------------------


async def follow_with_coord(zk: coord.Client, name: str, on_change: OnChange) -> None:
    """Follow until cancelled."""
    party = Party(zk, WORKERS)
    workers: list[str] = []
    no_settings: dict[str, Any] = {}

    async def follow_workers() -> None:
        nonlocal workers
        async with party.watch() as views:
            async for view in views:
                workers = sorted(member.data.decode() for member in view)
                on_change(config.value, workers)

    async with (
        watch_config(zk, CONFIG, default=no_settings) as config,
        party.join(name.encode()),
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(follow_workers)
        async for settings in config.eventual_values():  # invalid settings are logged, and the last ones stay
            on_change(settings, workers)


# -- the programs ------------------------------------------------------------------------------------


def run_with_kazoo(hosts: str) -> None:
    from kazoo.client import KazooClient

    received = SimpleQueue[str]()

    def on_change(settings: dict[str, Any], workers: list[str]) -> None:
        if settings and workers:
            received.put(f"{settings}, workers: {', '.join(workers)}")

    client = KazooClient(hosts, timeout=10)
    client.start()
    try:
        follow_with_kazoo(client, "host1", on_change)
        client.create(CONFIG, json.dumps({"batch": 50}).encode(), makepath=True)
        report(received.get(timeout=10))  # kazoo's thread would only log an error of the output
    finally:
        client.stop()
        client.close()


async def run_with_coord(hosts: str) -> None:
    def on_change(settings: dict[str, Any], workers: list[str]) -> None:
        if settings and workers:
            report(f"{settings}, workers: {', '.join(workers)}")
            nursery.cancel_scope.cancel()

    async with coord.connect(hosts, timeout=10) as zk, trio.open_nursery() as nursery:
        nursery.start_soon(follow_with_coord, zk, "host1", on_change)
        await zk.create(CONFIG, json.dumps({"batch": 50}).encode(), make_parents=True)


def main(argv: Sequence[str] | None = None) -> int:
    return run_demo("kazoo_config", __doc__, run_with_kazoo, run_with_coord, argv)


if __name__ == "__main__":
    sys.exit(main())
