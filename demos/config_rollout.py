"""Three services follow one configuration: rolled out, rejected, rolled back.

The configuration is a JSON document in one znode. A new release reaches all services at once. A broken one is
rejected by each service, which shows the error and keeps the last valid value. The server is restarted
without any effect on the services. The next release reaches them, too, and is rolled back.

Synopsis::

    coord demo config_rollout                # or: python -m demos.config_rollout
"""

from __future__ import annotations

import json
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

import trio

import coord
from coord.recipes import watch_config
from coord.testing import embedded_server

from ._support.runner import Runner, report, run_demo

SERVICES: Final = ("anna", "bert", "carl")
SESSION_SECONDS: Final = 10.0
CONFIG: Final = "/config/app"


@dataclass(frozen=True)
class Settings:
    """The settings of the services. An object of this class is always valid."""

    release: int
    rate: int
    """Requests per second."""

    @classmethod
    def parse(cls, document: bytes) -> Self:
        """Parse a document. Any exception means that it is invalid."""
        settings = cls(**json.loads(document))
        if settings.rate < 1:
            raise ValueError(f"a rate of {settings.rate} would stop the service")
        return settings


# -- a service, which runs in its own process --------------------------------------------------------


async def service(name: str, server: str) -> None:
    async with (
        coord.connect(server, timeout=SESSION_SECONDS) as zk,
        watch_config(zk, CONFIG, Settings.parse) as config,
    ):
        async for settings in config.eventual_values():  # `config.value` always has the current value
            report(f"uses release {settings.release}: {settings.rate} requests per second")


# -- the scenario ------------------------------------------------------------------------------------


async def scenario(runner: Runner) -> None:
    with tempfile.TemporaryDirectory(prefix="coord-") as directory:
        async with (
            embedded_server(data_dir=Path(directory)) as server,
            coord.connect(server.connect_string, timeout=SESSION_SECONDS) as zk,
        ):
            runner.step("three services start with release 1")
            first = b'{"release": 1, "rate": 100}'
            await zk.create(CONFIG, first, make_parents=True)
            for name in SERVICES:
                await runner.start(name, server.connect_string)
            await all_report(runner, "uses release 1")

            runner.step("release 2 is rolled out")
            second = b'{"release": 2, "rate": 200}'
            await roll_out(runner, zk, second)

            runner.step("release 3 is broken: first the document is empty, then its rate is 0")
            await zk.set(CONFIG, b"")
            await all_report(runner, "keeping the last valid value: JSONDecodeError")
            await zk.set(CONFIG, b'{"release": 3, "rate": 0}')
            await all_report(runner, "keeping the last valid value: ValueError")
            runner.check("all services rejected both, and kept release 2", not runner.find_lines("uses"))

            runner.step("the server is restarted, and release 4 is rolled out")
            await server.stop()
            runner.add_line("is stopped", who="server")
            await server.start()
            runner.add_line("is back", who="server")
            await roll_out(runner, zk, b'{"release": 4, "rate": 400}')
            runner.check("no service has lost its session", not runner.find_lines("session ended"))

            runner.step("release 4 has a bug, so release 2 is restored")
            await roll_out(runner, zk, second)


async def roll_out(runner: Runner, zk: coord.Client, document: bytes) -> None:
    """Write a document with a version check, and verify that all services use it."""
    _, stat = await zk.get(CONFIG)
    began = trio.current_time()
    await zk.set(CONFIG, document, version=stat.version)
    release = Settings.parse(document).release
    await all_report(runner, f"uses release {release}")
    milliseconds = 1000 * (trio.current_time() - began)
    runner.check(
        f"all services use release {release}, {milliseconds:.0f} ms later",
        len(runner.find_lines("uses")) == len(SERVICES),
    )


async def all_report(runner: Runner, text: str) -> None:
    for name in SERVICES:
        await runner.wait_for_line(text, name)


def main(argv: Sequence[str] | None = None) -> int:
    return run_demo("config_rollout", __doc__, scenario, service, argv)


if __name__ == "__main__":
    sys.exit(main())
