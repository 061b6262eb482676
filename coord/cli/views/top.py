"""`coord top`: shows live statistics of an ensemble's servers, full-screen or as lines.

It polls each server with the four-letter words `srvr` and `mntr`, without a session. A server that does not
respond is shown as ``unreachable``, and does not delay the others. `coord.tools.server_table` computes
the cells.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import Final

import trio
from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from coord.cli.views.screen import Screen
from coord.client.connection.hosts import Host, servers_in
from coord.internal.tasks import background_task
from coord.tools.command_io import Output
from coord.tools.results import Message, Note
from coord.tools.server_queries import query_status
from coord.tools.server_table import (
    COLUMNS,
    LEFT_ALIGNED,
    SORT_KEYS,
    Overview,
    Rates,
    Row,
    Sample,
    aligned,
    cells,
    columns_that_fit,
    rates,
    split_ensemble_warning,
)
from coord.wire.server_status import READ_ONLY, UNREACHABLE, WAITING, ServerStatus

COLORS: Final = {"leader": "bold green", UNREACHABLE: "bold red", WAITING: "yellow", READ_ONLY: "yellow"}
FIRST_FRAME_SECONDS: Final = 0.5
"""How long the first frame waits for servers that have not responded yet."""
HINT: Final = "q: quit   s: sort by "


@dataclass(frozen=True)
class TopOptions:
    """The options of `coord top`. `interval` is in seconds, and `order` is a key of `SORT_KEYS`."""

    interval: float = 1.0
    order: str = "server"
    once: bool = False


class ServerPoller:
    """Polls the servers in a connection string, and keeps the latest sample and rates of each."""

    def __init__(self, servers: str) -> None:
        self._servers = servers
        self._hosts: list[Host] = []
        self._latest: dict[Host, tuple[Sample, Rates]] = {}

    async def poll_once(self) -> Overview:
        """Poll all servers concurrently, and wait for each. The first call raises `OSError` if the servers
        are given as DNS SRV records and the lookup fails."""
        await self._find_hosts()
        async with trio.open_nursery() as nursery:
            for host in self._hosts:
                nursery.start_soon(self._poll, host)
        return self.overview()

    @asynccontextmanager
    async def polling(self, interval: float) -> AsyncIterator[None]:
        """Poll each server independently every `interval` seconds while the block runs. The block starts when
        all servers have responded, or after `FIRST_FRAME_SECONDS`. Raises like `poll_once`."""
        await self._find_hosts()

        async def poll_all() -> None:
            async with trio.open_nursery() as nursery:
                for host in self._hosts:
                    nursery.start_soon(self._poll_forever, host, interval)

        async with background_task(poll_all):
            with trio.move_on_after(FIRST_FRAME_SECONDS):
                while len(self._latest) < len(self._hosts):
                    await self._updated.wait()
            yield

    def overview(self) -> Overview:
        return Overview(tuple(self._latest.get(host) or _unanswered(host) for host in self._hosts))

    async def _find_hosts(self) -> None:
        self._hosts = self._hosts or await servers_in(self._servers)
        self._updated = trio.Event()

    async def _poll_forever(self, host: Host, interval: float) -> None:
        while True:
            await self._poll(host)
            await trio.sleep(interval)

    async def _poll(self, host: Host) -> None:
        status = await query_status(host)
        new = Sample(str(host), trio.current_time(), status)
        old = self._latest.get(host)
        self._latest[host] = new, rates(new, old and old[0])
        self._updated.set()
        self._updated = trio.Event()


def _unanswered(host: Host) -> tuple[Sample, Rates]:
    return Sample(str(host), 0.0, ServerStatus(UNREACHABLE, reason="no answer yet")), Rates()


async def top(servers: str, out: Output, options: TopOptions, *, live: bool, as_json: bool = False) -> int:
    """Show the servers until cancelled or until `q` is pressed. With `live`, use a full-screen view.

    With ``options.once``, print a single sample, which has no rates, and return 1 if no server is serving.
    """
    poller = ServerPoller(servers)
    if options.once:
        overview = await poller.poll_once()
        await _print(overview, out, options.order, as_json=as_json)
        return 0 if any(sample.status.is_serving for sample, _ in overview.pairs) else 1
    async with poller.polling(options.interval):
        if live:
            await _show_live(poller, options)
            return 0
        while True:
            await _print(poller.overview(), out, options.order, as_json=as_json)
            await trio.sleep(options.interval)


async def _print(overview: Overview, out: Output, order: str, *, as_json: bool) -> None:
    widths = tuple(max(map(len, column)) for column in zip(*_rows(overview, order), strict=True))
    if not as_json:
        out(Message(aligned(tuple(COLUMNS), widths)))
    for sample, rate in overview.sorted(order):
        out(Row(sample, rate, widths))
    if warning := split_ensemble_warning(overview.statuses):
        out(Note(warning))
    await out.drain()


def _rows(overview: Overview, order: str) -> list[tuple[str, ...]]:
    return [tuple(COLUMNS), *(cells(sample, rate) for sample, rate in overview.sorted(order))]


async def _show_live(poller: ServerPoller, options: TopOptions) -> None:
    def draw() -> RenderableType:
        return render_table(poller.overview(), options, screen.console.width)

    def on_key(key: str) -> bool:
        nonlocal options
        if key == "s":
            orders = list(SORT_KEYS)
            options = replace(options, order=orders[(orders.index(options.order) + 1) % len(orders)])
        return key in "qQ"

    async def refresh() -> None:
        while True:
            await trio.sleep(options.interval)
            screen.redraw()

    screen = Screen(draw, on_key)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(refresh)
        await screen.run()
        nursery.cancel_scope.cancel(reason="a key has ended it")


def render_table(overview: Overview, options: TopOptions, width: int) -> RenderableType:
    """Render the headline, as many columns as fit into `width`, any warnings, and the key hints."""
    rows = _rows(overview, options.order)
    count = columns_that_fit(rows, width)
    table = Table(box=None, padding=(0, 2, 0, 0), pad_edge=False, header_style="reverse", expand=True)
    for name in list(COLUMNS)[:count]:
        table.add_column(name, justify="left" if name in LEFT_ALIGNED else "right", no_wrap=True)
    for (sample, _), row in zip(overview.sorted(options.order), rows[1:], strict=True):
        table.add_row(*map(Text, row[:count]), style=_row_style(sample.status))
    hint = f"{HINT}{options.order}   every {options.interval:g} s"
    warnings = [Text(line, "yellow") for line in overview.warnings()]
    below = [Text(), *warnings, *([Text()] if warnings else []), Text(hint, "dim")]
    return Group(Text(overview.headline(), "bold"), Text(), table, *below)


def _row_style(status: ServerStatus) -> str:
    if status.is_serving and status.reason:
        return "bold red"  # it serves, but is not healthy
    return COLORS.get(status.mode, "")
