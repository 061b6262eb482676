"""The console of a server starts a process that reads a znode's versions from the server's files."""

from __future__ import annotations

import base64
import json
from pathlib import Path

import pytest
import trio

import coord
from coord.config import Config
from coord.operating.hooks import server_with_hooks
from tests.support.servers import HOST, free_port
from tests.unit.operating.admin_ports import ADMIN, opened
from tests.unit.operating.fake_view import FakeView


@pytest.mark.slow
async def test_the_console_of_a_server_reads_its_files(
    caplog: pytest.LogCaptureFixture, tmp_path: Path
) -> None:
    config = Config(
        data_dir=tmp_path,
        client_port=free_port(),
        client_port_address=HOST,
        admin_enable_server=True,
        admin=ADMIN,
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(server_with_hooks(config).run)
        async with (
            opened(caplog, config, FakeView()) as port,
            coord.connect(f"{HOST}:{config.client_port}") as zk,
        ):
            await zk.create("/a", b"old")
            await zk.set("/a", b"new")
            answer = (await port.get("/console/api/versions?path=/a")).text
            *versions, end = map(json.loads, answer.splitlines())
            assert [base64.b64decode(version["data"]) for version in versions] == [b"new", b"old"]
            assert end == {"end": "all"}
        nursery.cancel_scope.cancel()
