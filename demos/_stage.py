"""The framework of the small demos: their processes, their output, and the check of their claims.

Owns what the demos have in common, so that the file of each contains only its recipe and its story.

- Actors are real processes, because they are killed and frozen. Each runs the demo's own module, as ``coord
  demo NAME actor …``, in a process group of its own.
- What an actor prints becomes a line of the demo. Its standard error is that of the demo.
- No actor outlives the demo, however that ends: an actor ends when its standard input does.
- The exit status is 0 only if everything that the demo claims was observed in time.

Synopsis::

    async def play(stage: Stage) -> None:
        stage.step("somebody is greeted")
        await stage.start("anna", "hello")
        await stage.hears("hello")
        stage.prove("it was Anna who did", stage.lines[-1].who == "anna")


    async def actor(name: str, greeting: str) -> None:
        say(greeting)
        await trio.sleep_forever()


    def main(argv: Sequence[str] | None = None) -> int:
        return perform("greeting", __doc__, play, actor, argv)
"""

from __future__ import annotations

import argparse
import logging
import os
import re
import signal
import subprocess
import sys
import tempfile
import textwrap
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Final, NamedTuple

import trio
from trio_util import AsyncValue

from coord.child_python import child_environment, module_command

ACTOR: Final = "actor"
"""The first argument of a process that is an actor."""
COLUMNS: Final = 80
SECONDS_MAX: Final = 120.0
"""The time limit for a whole demo, on a busy machine. On an idle one it takes about 6 seconds."""
INTERRUPTED: Final = 130
BOLD, RED, GREEN = 1, 31, 32
"""the terminal's codes for these styles"""


class NotObserved(Exception):
    """Something did not happen in time, or something happened that must not."""


class Line(NamedTuple):
    who: str
    text: str


def say(text: str) -> None:
    """Print a line of the demo, as the actor of this process."""
    print(text, flush=True)


class Stage:
    """Runs the story of `demo`. Actors are started, killed, frozen and woken by their names."""

    def __init__(self, demo: str, nursery: trio.Nursery, directory: Path) -> None:
        self._demo = demo
        self.directory = directory
        """for files that actors share; deleted after the demo"""
        self.nursery = nursery
        """for tasks that run during the story"""
        self._began = trio.current_time()
        self._actors: dict[str, trio.Process] = {}
        self._count = AsyncValue(0)
        self._step_at = 0
        self.lines: list[Line] = []
        """all lines so far"""

    # -- the actors -------------------------------------------------------------------------------------

    async def start(self, name: str, *arguments: str) -> None:
        """Start an actor: a process that runs the demo's `actor(name, *arguments)`."""
        process = await open_actor(self._demo, ACTOR, name, *arguments, stdout=subprocess.PIPE)
        self._actors[name] = process
        self.nursery.start_soon(self._listen, name, process)

    async def kill(self, name: str) -> None:
        """Kill an actor with SIGKILL. Like after a power failure, its connections just end."""
        process = self._actors.pop(name)
        process.kill()
        await process.wait()

    def freeze(self, name: str) -> None:
        """Freeze an actor (SIGSTOP), like a machine that swaps, or a virtual one that is being moved."""
        self._actors[name].send_signal(signal.SIGSTOP)

    def wake(self, name: str) -> None:
        """Let a frozen actor continue (SIGCONT). It does not notice that it was frozen."""
        self._actors[name].send_signal(signal.SIGCONT)

    async def clear(self) -> None:
        for name in list(self._actors):
            await self.kill(name)

    async def _listen(self, name: str, process: trio.Process) -> None:
        assert process.stdout is not None
        rest = b""
        async for data in process.stdout:
            *lines, rest = (rest + data).split(b"\n")
            for line in lines:
                self.tell(line.decode(errors="replace"), who=name)
        if self._actors.get(name) is process:
            raise NotObserved(f"{name} has ended by itself")

    # -- the lines --------------------------------------------------------------------------------------

    def step(self, title: str) -> None:
        """Print the title of the next step. From here on, `hears` and `heard` only look at new lines."""
        self._step_at = len(self.lines)
        print(_styled(BOLD, "\n" + textwrap.fill(f"* {title}", COLUMNS, subsequent_indent="  ")), flush=True)

    def tell(self, text: str, *, who: str = "") -> None:
        """Print a line of the actor `who`, or of the demo itself."""
        before = f"{trio.current_time() - self._began:6.2f}  {who:<8} "
        print(textwrap.fill(text, COLUMNS, initial_indent=before, subsequent_indent=" " * len(before)))
        sys.stdout.flush()
        self.lines.append(Line(who, text))
        self._count.value += 1

    async def hears(self, pattern: str, who: str = "") -> Line:
        """Wait for a line of this step (and of this actor) that contains the regular expression, and return
        the first."""
        await self._count.wait_value(lambda _: bool(self.heard(pattern, who)))
        return self.heard(pattern, who)[0]

    def heard(self, pattern: str, who: str = "") -> list[Line]:
        """All such lines so far."""
        said = [line for line in self.lines[self._step_at :] if who in ("", line.who)]
        return [line for line in said if re.search(pattern, line.text)]

    def prove(self, claim: str, holds: bool) -> None:
        """Print a claim; raises `NotObserved` if it does not hold."""
        text = textwrap.fill(f"{'✓' if holds else '✗'} {claim}", COLUMNS, subsequent_indent="  ")
        print(_styled(GREEN if holds else RED, text), flush=True)
        if not holds:
            raise NotObserved(f"this claim does not hold: {claim}")


def _styled(style: int, text: str) -> str:
    """Style the text for a terminal; unchanged elsewhere."""
    return f"\x1b[{style}m{text}\x1b[0m" if sys.stdout.isatty() else text


# -- the programs -----------------------------------------------------------------------------------------


def perform(
    demo: str,
    doc: str,
    play: Callable[[Stage], Awaitable[None]],
    actor: Callable[..., Awaitable[None]],
    argv: Sequence[str] | None,
) -> int:
    """The `main` of a demo: runs the story or, in a process started by `Stage.start`, one actor.

    Returns the exit status. `doc` is the module's docstring; its first line is printed first.
    """
    arguments = list(sys.argv[1:] if argv is None else argv)
    if arguments[:1] == [ACTOR]:
        logging.basicConfig(stream=sys.stdout, format="%(message)s")  # print warnings as lines of the demo
        trio.run(while_input_lasts, lambda: actor(*arguments[1:]))
        return 0
    title, text, *_ = doc.split("\n\n")
    argparse.ArgumentParser(prog=f"coord demo {demo}", description=title, epilog=text).parse_args(arguments)
    print(title, flush=True)
    return trio.run(_perform, demo, play)


async def _perform(demo: str, play: Callable[[Stage], Awaitable[None]]) -> int:
    status = INTERRUPTED
    try:
        with tempfile.TemporaryDirectory(prefix="coord-") as directory:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(cancel_on_signal, nursery.cancel_scope)
                stage = Stage(demo, nursery, Path(directory))
                try:
                    with warnings_go_to(stage.tell), trio.fail_after(SECONDS_MAX):
                        await play(stage)
                    status = 0
                finally:
                    with trio.CancelScope(shield=True):  # SIGKILL ends a frozen process, too
                        await stage.clear()
                nursery.cancel_scope.cancel()
    except* NotObserved as group:
        print(f"coord demo {demo}: {_first(group)}", file=sys.stderr)
        status = 1
    except* trio.TooSlowError:
        print(f"coord demo {demo}: not everything was observed within {SECONDS_MAX:.0f} s", file=sys.stderr)
        status = 1
    return status


def _first(error: BaseException) -> BaseException:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


async def open_actor(
    demo: str, *arguments: str, stdout: int | None = None, stderr: IO[bytes] | None = None
) -> trio.Process:
    """Start a process that runs `demo`. Its outputs are ours unless they are given, and its input is a
    pipe."""
    return await trio.lowlevel.open_process(
        module_command("coord", "demo", demo, *arguments),
        env=child_environment(),
        stdin=subprocess.PIPE,  # an actor ends when its input does
        process_group=0,  # Ctrl-C is only for the demo; and a frozen actor dies when its group is orphaned
        stdout=stdout,
        stderr=stderr,
    )


async def while_input_lasts(work: Callable[[], Awaitable[object]]) -> None:
    """Run `work` until it is done or standard input ends, so that it does not outlive the parent process."""
    async with trio.open_nursery() as nursery:

        async def run() -> None:
            await work()
            nursery.cancel_scope.cancel()

        nursery.start_soon(run)
        async with trio.lowlevel.FdStream(os.dup(0)) as stdin:
            while await stdin.receive_some():
                pass
        nursery.cancel_scope.cancel()


class _Warnings(logging.Handler):
    """Passes warnings on, from any thread."""

    def __init__(self, tell: Callable[[str], object]) -> None:
        super().__init__(logging.WARNING)
        self._tell = tell
        self._trio = trio.lowlevel.current_trio_token()

    def emit(self, record: logging.LogRecord) -> None:
        self._trio.run_sync_soon(self._tell, record.getMessage())


@contextmanager
def warnings_go_to(tell: Callable[[str], object]) -> Iterator[None]:
    """Show warnings of the demo's own client as lines of the demo, because the story stops its server on
    purpose."""
    handler = _Warnings(tell)
    logging.getLogger().addHandler(handler)
    try:
        yield
    finally:
        logging.getLogger().removeHandler(handler)


async def cancel_on_signal(scope: trio.CancelScope) -> None:
    """End the demo on Ctrl-C or SIGTERM. On the way out, all processes are ended."""
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        async for _ in signals:
            scope.cancel()
