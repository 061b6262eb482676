"""Generates docs/images/top.svg: ``coord top`` with three servers under load, one of which is killed.

Ports, zxids and digests differ between runs, so they are replaced by fixed values.

Synopsis::

    python -m docs.screenshots.top
"""

from __future__ import annotations

import re
import sys
from pathlib import Path

import trio

import coord
from coord.testing import LocalEnsemble, LocalServer, local_ensemble
from docs.screenshots.picture import draw
from tests.integration.cli.terminal import Terminal

PICTURE = Path(__file__).parent.parent / "images" / "top.svg"
ZNODES = 40
PAUSE_SECONDS = 0.01
"""The interval between a client's writes."""
BUSY = re.compile(r"leader +0x\w+ +\d+ +\d{2,} ")


async def main() -> None:
    async with local_ensemble() as ensemble, trio.open_nursery() as nursery:
        leader = None
        for server in ensemble.servers:
            if (await server.status()).mode == "leader":
                leader = server
        victim = next(server for server in ensemble.servers if server is not leader)
        for server in ensemble.servers:
            if server is not victim:
                await nursery.start(work, server)
        await trio.to_thread.run_sync(show, ensemble, victim)
        nursery.cancel_scope.cancel()


async def work(server: LocalServer, task_status: trio.TaskStatus[None]) -> None:
    """Run a client that creates znodes, sets a watch and keeps writing."""
    async with coord.connect(f"127.0.0.1:{server.port}") as zk:
        root = f"/app-{server.id}"
        await zk.ensure_path(root)
        for number in range(ZNODES // 2):
            await zk.create(f"{root}/{number}", ephemeral=True)
        async with zk.watch_children(root) as states:
            await states.receive()
            task_status.started()
            while True:
                await zk.set(root, b"x")
                await trio.sleep(PAUSE_SECONDS)


def show(ensemble: LocalEnsemble, victim: LocalServer) -> None:
    command = ["--server", ensemble.connect_string, "top", "--interval", "0.5"]
    with Terminal([sys.executable, "-m", "coord", *command], columns=122, lines=10) as terminal:
        terminal.wait_for(BUSY)
        trio.from_thread.run(victim.kill)
        terminal.wait_for("unreachable;")
        terminal.wait_for(BUSY)
        draw(terminal, PICTURE, title="coord top", masks=masks(ensemble))
        terminal.type("q")
        terminal.wait_end()


def masks(ensemble: LocalEnsemble) -> dict[str, str]:
    ports = {
        rf"127\.0\.0\.1:{server.port}( leads|\b)": rf"zk{server.id}:2181\1" for server in ensemble.servers
    }
    return {**ports, r"0x[0-9a-f]{9}\b": "0x1000009c4", r"\b[0-9a-f]{16}\b": "5f0c3b1e9a7d2468"}


if __name__ == "__main__":
    trio.run(main)
