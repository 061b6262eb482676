"""`coord console` prints its URL and serves it, and reports a missing optional dependency."""

from __future__ import annotations

import re
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import httpx2
import pytest
import trio

import coord
from coord.cli.command_line import cli
from coord.cli.job import ExitWith
from coord.cli.output import Printer
from coord.cli.runner import Target
from coord.errors import how_to_install
from coord.testing import EmbeddedServer
from tests.support.servers import HOST, free_port
from tests.support.waiting import until

ANN = (("digest", "ann:secret"),)


async def run(target: Target, **options: Any) -> None:
    """Run the command until it is cancelled."""
    command = cli.all_commands()["console"]
    assert command.callback is not None
    given = {"port": 0, "address": "127.0.0.1", "names": (), "archives": (), "writable": False, **options}
    job = command.callback(**given)
    await job.run(target, Printer())


@asynccontextmanager
async def visiting(
    capfd: pytest.CaptureFixture[str], target: Target, **options: Any
) -> AsyncIterator[httpx2.AsyncClient]:
    """Run the command, and yield a client for the URL that it prints."""
    printed = ""

    def has_printed_a_line() -> bool:
        nonlocal printed
        printed += capfd.readouterr().out
        return printed.endswith("\n")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(run, target, **options))
        await until(has_printed_a_line)
        async with httpx2.AsyncClient(base_url=printed.removesuffix("\n"), timeout=None) as browser:
            yield browser
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.trio(run=trio.run)
async def test_it_prints_where_it_serves(
    server: EmbeddedServer, capfd: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    target = Target(server.connect_string, 10.0, ())
    async with visiting(capfd, target, archives=(tmp_path,)) as browser:
        assert re.fullmatch(r"http://127\.0\.0\.1:\d+/", str(browser.base_url))
        facts = (await browser.get("api/console")).json()
        assert (facts["hosts"], facts["has_archive"]) == (server.connect_string, True)
        port = browser.base_url.port
        with pytest.raises(
            ExitWith, match=f"cannot listen on port {port} of 127.0.0.1: Address already in use"
        ):
            await run(target, port=port)


@pytest.mark.slow
@pytest.mark.trio(run=trio.run)
@pytest.mark.parametrize("address", ["127.0.0.1", "localhost"])
async def test_only_the_printed_url_lends_the_credentials(
    server: EmbeddedServer, capfd: pytest.CaptureFixture[str], address: str
) -> None:
    async with coord.connect(server.connect_string, auth=ANN) as zk:
        await zk.create("/private", b"hidden", acl=coord.CREATOR_ACL)
    async with visiting(capfd, Target(server.connect_string, 10.0, ANN), address=address) as browser:
        assert "hidden" in (await browser.get("api/export?path=/private")).text
        for path in "/", "/api/export?path=/private", f"/{'0' * 32}/api/export?path=/private":
            refusal = await browser.get(browser.base_url.join(path))
            assert refusal.status_code == 403
            assert "open the URL that `coord console` has printed" in refusal.text
            assert browser.base_url.path not in refusal.text
        without_slash = str(browser.base_url).removesuffix("/")
        assert (await browser.get(without_slash, follow_redirects=True)).status_code == 200


@pytest.mark.slow
@pytest.mark.trio(run=trio.run)
async def test_tls_settings_and_a_local_server_get_a_new_random_url(
    capfd: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    with_tls = Target(f"{HOST}:{free_port()}", 10.0, (), coord.TlsSettings())
    local = Target(f"local:{tmp_path}", 10.0, ())
    paths = set()
    for target in with_tls, local:
        async with visiting(capfd, target) as browser:
            assert re.fullmatch("/[0-9a-f]{32}/", browser.base_url.path)
            paths.add(browser.base_url.path)
    assert len(paths) == 2


@pytest.mark.slow
@pytest.mark.trio(run=trio.run)
async def test_a_shared_console_keeps_its_url(
    server: EmbeddedServer, capfd: pytest.CaptureFixture[str]
) -> None:
    target = Target(server.connect_string, 10.0, ANN)
    async with visiting(capfd, target, names=("console.example.org",)) as browser:
        assert browser.base_url.path == "/"
        assert (await browser.get("api/console")).status_code == 200


async def test_a_missing_extra_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "coord.web.http_server", raising=False)
    monkeypatch.setitem(sys.modules, "hypercorn", None)
    with pytest.raises(ExitWith, match=re.escape(how_to_install("admin"))):
        await run(Target("127.0.0.1:1", 10.0, ()))
