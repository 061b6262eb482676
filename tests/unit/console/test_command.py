"""`coord console` prints its URL and serves it, and reports a missing optional dependency."""

from __future__ import annotations

import re
import sys
from functools import partial
from pathlib import Path
from typing import Any

import httpx2
import pytest
import trio

from coord.cli.command_line import cli
from coord.cli.job import ExitWith
from coord.cli.output import Printer
from coord.cli.runner import Target
from coord.errors import how_to_install
from coord.testing import EmbeddedServer
from tests.support.waiting import until


async def run(hosts: str, **options: Any) -> None:
    """Run the command until it is cancelled."""
    command = cli.all_commands()["console"]
    assert command.callback is not None
    given = {"port": 0, "address": "127.0.0.1", "names": (), "archives": (), "writable": False, **options}
    job = command.callback(**given)
    await job.run(Target(hosts, 10.0, ()), Printer())


@pytest.mark.slow
@pytest.mark.trio(run=trio.run)
async def test_it_prints_where_it_serves(
    server: EmbeddedServer, capfd: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(run, server.connect_string, archives=(tmp_path,)))
        printed = ""

        def has_printed_a_line() -> bool:
            nonlocal printed
            printed += capfd.readouterr().out
            return printed.endswith("\n")

        await until(has_printed_a_line)
        assert re.fullmatch(r"http://127\.0\.0\.1:\d+/\n", printed)
        async with httpx2.AsyncClient(base_url=printed.strip(), timeout=None) as browser:
            facts = (await browser.get("api/console")).json()
            assert (facts["hosts"], facts["has_archive"]) == (server.connect_string, True)
            port = browser.base_url.port
        with pytest.raises(
            ExitWith, match=f"cannot listen on port {port} of 127.0.0.1: Address already in use"
        ):
            await run(server.connect_string, port=port)
        nursery.cancel_scope.cancel()


async def test_a_missing_extra_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "coord.web.http_server", raising=False)
    monkeypatch.setitem(sys.modules, "hypercorn", None)
    with pytest.raises(ExitWith, match=re.escape(how_to_install("admin"))):
        await run("127.0.0.1:1")
