"""Opens a server's HTTP ports, and sends requests to them."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import NamedTuple
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
import trio

from coord.config import Config
from coord.config.settings import AdminSettings
from coord.operating.admin.ports import run_admin_ports
from coord.operating.monitoring.server_view import ServerView
from coord.server.server import Server
from tests.support.waiting import until

ADMIN = AdminSettings(port=0)


class Answer(NamedTuple):
    status: int
    text: str
    headers: Mapping[str, str]


class Ports:
    """The ports of `config`, as the log names them."""

    def __init__(self, log: pytest.LogCaptureFixture) -> None:
        self._log = log

    async def get(self, path: str, **headers: str) -> Answer:
        return await trio.to_thread.run_sync(self._get, path, headers)

    @property
    def address(self) -> str:
        opened = [record for record in self._log.records if record.message == "listening for HTTP"]
        return str(opened[-1].fields["address"])

    def _get(self, path: str, headers: Mapping[str, str]) -> Answer:
        request = Request(f"http://{self.address}{path}", headers=dict(headers))
        try:
            with urlopen(request) as reply:
                return Answer(reply.status, reply.read().decode(errors="replace"), reply.headers)
        except HTTPError as refusal:
            with refusal:
                return Answer(refusal.code, refusal.read().decode(), refusal.headers)


@asynccontextmanager
async def opened(
    log: pytest.LogCaptureFixture,
    config: Config,
    view: ServerView | None,
    *,
    says: str = "listening for HTTP",
    server: Server | None = None,
) -> AsyncIterator[Ports]:
    """Open the ports, and yield them as soon as this message is logged."""
    log.set_level(logging.INFO)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_admin_ports, config, lambda: view, lambda: server)
        await until(lambda: says in log.text)
        yield Ports(log)
        nursery.cancel_scope.cancel()
