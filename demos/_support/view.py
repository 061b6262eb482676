"""Displays the broker cluster demo, as plain lines or as a live view if rich and a terminal are available."""

from __future__ import annotations

import shutil
import sys
import sysconfig
import textwrap
from collections.abc import Container, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol

import trio

from .monitor import ClusterMonitor

if TYPE_CHECKING:
    from rich.console import RenderableType
    from rich.table import Table

FRAME_SECONDS: Final = 0.1
COLUMNS_MIN: Final = 80
LINES_MIN: Final = 24
"""The smallest terminal for the live view."""
LARGE_COLUMNS: Final = 116
LARGE_LINES: Final = 40
"""The size that is needed to show all columns and rows of the tables."""
TABLE_LINES: Final = 20
TABLE_LINES_LARGE: Final = 37
"""The height of the tables. The list of events gets the remaining lines."""


STEPS_SHOWN: Final = 6
"""The number of steps that a small terminal shows around the current one."""
INTRODUCTION: Final = (
    "Three coord servers store a cluster's metadata, as ZooKeeper does for Kafka.\n"
    "Four brokers replicate a log of messages, and use the servers to elect leaders.\n"
    "The demo kills a server, kills and freezes brokers, and checks the log (40 s)."
)
WITH_KAFKA: Final = (
    "Three coord servers store a cluster's metadata, in place of ZooKeeper.\n"
    "Three Apache Kafka brokers hold a topic, and use the servers to elect leaders.\n"
    "The demo kills a server and a broker, and checks the recovery (1 min)."
)
SUMMARY_TITLE: Final = "Results of the checks"


class StepLike(Protocol):
    title: str
    observed: str
    seconds: float | None
    failed: bool


class View(Protocol):
    async def run(self) -> None:
        """Display events until cancelled."""

    def close(self) -> None:
        """Print the summary of all steps."""


def can_show_live() -> bool:
    """Whether standard output is a terminal that is large enough, and rich is installed."""
    columns, lines = shutil.get_terminal_size()
    large = columns >= COLUMNS_MIN and lines >= LINES_MIN
    return sys.stdout.isatty() and large and find_spec("rich") is not None


def make_view(
    monitor: ClusterMonitor,
    steps: Sequence[StepLike],
    server: str,
    *,
    live: bool,
    introduction: str = INTRODUCTION,
) -> View:
    """The live view, or plain lines."""
    return (LiveView if live else PlainView)(monitor, steps, server, introduction)


def verdict(steps: Sequence[StepLike]) -> str:
    """Return the demo's last two lines: the outcome of its checks, and what to do next."""
    passed = sum(step.seconds is not None for step in steps)
    score = f"{passed} of {len(steps)} checks passed"
    if any(step.failed for step in steps):
        return (
            f"FAILED: {score}, and check {passed + 1} failed.\n"
            "Next, read the events before the failure. The option --plain prints all of them."
        )
    if passed < len(steps):
        return f"INTERRUPTED: {score}.\nNext, run the demo again, and let it finish."
    program = Path(".venv", Path(sysconfig.get_path("scripts")).name, "coord")
    return (
        f"PASSED: {score}. The cluster survived every failure.\n"
        f"Next, run `coord demo --list` for more demos (`{program}` in a checkout)."
    )


class PlainView:
    """Prints a line for each event."""

    def __init__(
        self,
        monitor: ClusterMonitor,
        steps: Sequence[StepLike],
        server: str,
        introduction: str = INTRODUCTION,
    ) -> None:
        self._monitor = monitor
        self._steps = steps
        self._printed = 0
        print(f"{introduction}\nservers: {server}", flush=True)

    async def run(self) -> None:
        while True:
            self._print_new_events()
            await self._monitor.changed()

    def _print_new_events(self) -> None:
        for event in self._monitor.events[self._printed :]:
            print(_wrapped(f"{event.at:6.2f}  ", event.text), flush=True)
        self._printed = len(self._monitor.events)

    def close(self) -> None:
        self._print_new_events()
        print(f"\n{SUMMARY_TITLE}:")
        for step in self._steps:
            print(f"{_mark(step)} {_time(step):>7}  {step.title}")
            if step.observed:
                print(_wrapped(" " * 12, step.observed))
        sys.stdout.flush()


class LiveView:
    """Shows brokers, partitions, steps and events on the terminal's alternate screen."""

    def __init__(
        self,
        monitor: ClusterMonitor,
        steps: Sequence[StepLike],
        server: str,
        introduction: str = INTRODUCTION,
    ) -> None:
        from rich.console import Console

        self._monitor = monitor
        self._steps = steps
        self._server = server
        self._introduction = introduction
        self._console = Console()

    async def run(self) -> None:
        from rich.live import Live

        with Live(self._render(), console=self._console, auto_refresh=False, screen=True) as live:
            while True:
                live.update(self._render(), refresh=True)
                with trio.move_on_after(FRAME_SECONDS * 5):  # keep the displayed clock running
                    await self._monitor.changed()
                await trio.sleep(FRAME_SECONDS)

    def close(self) -> None:
        from rich.table import Table

        table = Table(title=SUMMARY_TITLE, title_justify="left", expand=False)
        table.add_column("")
        table.add_column("Step")
        table.add_column("Result", style="cyan")
        table.add_column("Time", justify="right", no_wrap=True)
        for step in self._steps:
            table.add_row(_mark(step), step.title, step.observed, _time(step))
        self._console.print(table)

    def _render(self) -> RenderableType:
        from rich.console import Group

        if self._is_large:
            parts = (
                self._side_by_side(self._brokers(), self._partitions()),
                self._side_by_side(self._progress(), self._ensemble()),
            )
        else:
            left = Group(self._ensemble(), "", self._brokers())
            parts = (self._side_by_side(left, self._partitions()), self._progress())
        heading = f"[bold]{self._introduction}[/]\n[dim]{self._server}  {self._monitor.now:5.1f} s[/]"
        return Group(heading, *parts, self._events())

    def _side_by_side(self, left: RenderableType, right: RenderableType) -> RenderableType:
        from rich.table import Table

        grid = Table.grid(padding=(0, 2))
        grid.add_row(left, right)
        return grid

    @property
    def _is_large(self) -> bool:
        return self._console.width >= LARGE_COLUMNS and self._console.height >= LARGE_LINES

    def _table(self, title: str, *headings: str, right: Container[str] = ()) -> Table:
        from rich import box
        from rich.table import Table

        if self._is_large:
            table = Table(title=title, title_justify="left", box=box.HEAVY_HEAD)
        else:
            table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0))
        for heading in headings:
            table.add_column(heading, justify="right" if heading in right else "left")
        return table

    def _ensemble(self) -> RenderableType:
        table = self._table("Servers", "server", "mode", "last write", right=("server", "last write"))
        for server, status in sorted(self._monitor.servers.items()):
            if status.mode == "silent":
                table.add_row(f"[dim]{server}[/]", "[red]down[/]", "")
            else:
                colour = {"leader": "yellow", "follower": "green"}.get(status.mode, "red")
                zxid = f"{status.zxid:#x}" if status.zxid else ""
                table.add_row(str(server), f"[{colour}]{status.mode}[/]", zxid)
        return table

    def _brokers(self) -> RenderableType:
        monitor = self._monitor
        extra_columns = self._if_large("epoch")
        right = ("broker", "leads", "epoch")
        table = self._table(
            "Brokers", "broker", "rack", "state", "leads", "role", *extra_columns, right=right
        )
        for broker, info in sorted(monitor.known_brokers.items()):
            registration = monitor.brokers.get(broker)
            rack = info.rack or ""
            role = "[yellow]controller[/]" if broker == monitor.controller else ""
            if registration is None:
                table.add_row(f"[dim]{broker}[/]", rack, "[red]down[/]", "", role)
            else:
                led = str(len(monitor.led_by(broker)))
                epoch = self._if_large(f"{registration.epoch:#x}")
                table.add_row(str(broker), rack, "[green]up[/]", led, role, *epoch)
        return table

    def _partitions(self) -> RenderableType:
        monitor = self._monitor
        extra_columns = self._if_large("epoch")
        message_column = ("messages",) if monitor.messages else ()
        headings = ("partition", "leader", "ISR", *message_column, *extra_columns)
        table = self._table("Partitions", *headings, right=message_column)
        for partition, replicas in monitor.assignments.items():
            state = monitor.partitions.get(partition)
            if state is None:
                continue
            preferred = state.leader == replicas[0]
            leader = f"[{'green' if preferred else 'yellow'}]{state.leader}[/]"
            isr = " ".join(
                str(replica) if replica in state.isr else f"[dim strike]{replica}[/]" for replica in replicas
            )
            messages = [str(monitor.messages.get(partition, ""))] if message_column else []
            table.add_row(str(partition), leader, isr, *messages, *self._if_large(str(state.leader_epoch)))
        return table

    def _if_large(self, *cells: str) -> tuple[str, ...]:
        """Return the cells if the terminal is large enough for their columns, and otherwise nothing."""
        return cells if self._is_large else ()

    def _progress(self) -> RenderableType:
        from rich.text import Text

        width = min(self._console.width - 14, max(len(step.title) for step in self._steps))
        current_index = next(
            (n for n, step in enumerate(self._steps) if step.seconds is None), len(self._steps)
        )
        current = self._steps[current_index] if current_index < len(self._steps) else None
        shown = len(self._steps) if self._is_large else STEPS_SHOWN
        first = max(0, min(current_index - shown // 2, len(self._steps) - shown))
        lines = Text(no_wrap=True, overflow="crop")
        for step in self._steps[first : first + shown]:
            title = step.title if len(step.title) <= width else step.title[: width - 1] + "…"
            if step is current:
                style = "bold"
            elif step.seconds is None:
                style = "dim"
            else:
                style = ""
            mark = "▸" if step is current and not step.failed else _mark(step)
            lines.append(f" {mark}  {title:<{width}} {_time(step):>8}\n", style)
        lines.rstrip()
        return lines

    def _events(self) -> RenderableType:
        from rich.panel import Panel
        from rich.text import Text

        table_lines = TABLE_LINES_LARGE if self._is_large else TABLE_LINES
        height = max(1, self._console.height - table_lines)
        lines = [f"{at:6.2f}  {text}" for at, text in self._monitor.events[-height:]]
        lines += [""] * (height - len(lines))
        text = Text("\n".join(lines), no_wrap=True, overflow="crop")
        if not self._is_large:
            text.stylize("dim")
            return text
        return Panel(text, title="Events", title_align="left", border_style="dim")


def _wrapped(prefix: str, text: str) -> str:
    """Wrap the text; lines after the first are indented."""
    indent = " " * (len(prefix) + len(text) - len(text.lstrip()) + 2)
    return textwrap.fill(text, COLUMNS_MIN, initial_indent=prefix, subsequent_indent=indent)


def _mark(step: StepLike) -> str:
    if step.failed:
        return "✗"
    return "·" if step.seconds is None else "✓"


def _time(step: StepLike) -> str:
    return "" if step.seconds is None else f"{step.seconds:.2f} s"
