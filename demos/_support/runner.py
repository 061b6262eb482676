"""Runs the single-recipe demos: starts their processes, prints their output and checks their claims.

A demo consists of two functions. The *scenario* runs in the main process and injects failures. The *actor*
uses the recipe, and runs in several child processes so that it can be killed and frozen.

- Each actor runs the demo's own module as ``coord demo NAME actor …``, in its own process group.
- The standard output of an actor becomes lines of the demo. Its standard error is inherited.
- An actor exits when its standard input closes, so it never outlives the demo.
- The exit status is 0 only if all checks passed in time.

Synopsis::

    async def scenario(runner: Runner) -> None:
        runner.step("anna starts")
        await runner.start("anna", "hello")
        line = await runner.wait_for_line("hello")
        runner.check("anna printed the line", line.who == "anna")


    async def actor(name: str, text: str) -> None:
        report(text)
        await trio.sleep_forever()


    def main(argv: Sequence[str] | None = None) -> int:
        return run_demo("hello", __doc__, scenario, actor, argv)
"""

from __future__ import annotations

import argparse
import logging
import re
import signal
import subprocess
import sys
import textwrap
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Final, NamedTuple, TypeVar

import trio

from coord.internal.child_python import child_environment, module_command
from coord.internal.guest.async_values import AsyncValue
from coord.internal.system.files import temporary_directory
from coord.internal.system.pipes import wait_for_end_of_input
from coord.internal.system.process_groups import freeze, kill_process_group, open_process_group, resume

from .ending import INTERRUPTED, ends_quietly

ACTOR: Final = "actor"
"""The first argument of a process that is an actor."""
COLUMNS: Final = 80
SECONDS_MAX: Final = 120.0
"""The time limit for a whole demo, on a busy machine. On an idle one it takes about 6 seconds."""
BOLD, RED, GREEN = 1, 31, 32
"""ANSI style codes."""

T = TypeVar("T")


class CheckFailed(Exception):
    """An expected event did not happen in time, or a forbidden one happened."""


class Line(NamedTuple):
    who: str
    text: str


def report(text: str) -> None:
    """Print a line from an actor. The main process shows it with the actor's name."""
    print(text, flush=True)


class Runner:
    """The interface through which a scenario starts, kills, freezes and resumes actors by name."""

    def __init__(self, demo: str, nursery: trio.Nursery, directory: Path) -> None:
        self._demo = demo
        self.directory = directory
        """A temporary directory for files that the actors share."""
        self.nursery = nursery
        """A nursery for background tasks of the scenario."""
        self._began = trio.current_time()
        self._actors: dict[str, trio.Process] = {}
        self._count = AsyncValue(0)
        self._step_start = 0
        self.lines: list[Line] = []
        """All lines printed so far."""

    # -- the actors -------------------------------------------------------------------------------------

    async def start(self, name: str, *arguments: str) -> None:
        """Start an actor: a process that runs the demo's `actor(name, *arguments)`."""
        process = await open_actor(self._demo, ACTOR, name, *arguments, stdout=subprocess.PIPE)
        self._actors[name] = process
        self.nursery.start_soon(self._forward_output, name, process)

    async def kill(self, name: str) -> None:
        """Kill an actor, so that it cannot close its session."""
        await kill_process_group(self._actors.pop(name))

    def freeze(self, name: str) -> None:
        """Freeze an actor, as if its machine were swapping or being migrated."""
        freeze(self._actors[name])

    def resume(self, name: str) -> None:
        """Let a frozen actor continue. It does not notice that it was frozen."""
        resume(self._actors[name])

    async def kill_all(self) -> None:
        for name in list(self._actors):
            await self.kill(name)

    async def _forward_output(self, name: str, process: trio.Process) -> None:
        assert process.stdout is not None
        rest = b""
        async for data in process.stdout:
            *lines, rest = (rest + data).split(b"\n")
            for line in lines:
                self.add_line(line.decode(errors="replace").removesuffix("\r"), who=name)
        if self._actors.get(name) is process:
            raise CheckFailed(f"{name} has ended by itself")

    # -- the lines --------------------------------------------------------------------------------------

    def step(self, title: str) -> None:
        """Print the title of the next step. `wait_for_line` and `find_lines` ignore earlier lines."""
        self._step_start = len(self.lines)
        print(_styled(BOLD, "\n" + textwrap.fill(f"* {title}", COLUMNS, subsequent_indent="  ")), flush=True)

    def add_line(self, text: str, *, who: str = "") -> None:
        """Print a line of the actor `who`, or of the demo itself."""
        before = f"{trio.current_time() - self._began:6.2f}  {who:<8} "
        print(textwrap.fill(text, COLUMNS, initial_indent=before, subsequent_indent=" " * len(before)))
        sys.stdout.flush()
        self.lines.append(Line(who, text))
        self._count.value += 1

    async def wait_for_line(self, pattern: str, who: str = "") -> Line:
        """Wait until `find_lines` has a result, and return the first line."""
        await self._count.wait_value(lambda _: bool(self.find_lines(pattern, who)))
        return self.find_lines(pattern, who)[0]

    def find_lines(self, pattern: str, who: str = "") -> list[Line]:
        """Return the lines of this step that match `pattern`, optionally only from the actor `who`."""
        lines = [line for line in self.lines[self._step_start :] if who in ("", line.who)]
        return [line for line in lines if re.search(pattern, line.text)]

    def check(self, claim: str, holds: bool) -> None:
        """Print a claim; raises `CheckFailed` if it does not hold."""
        text = textwrap.fill(f"{'✓' if holds else '✗'} {claim}", COLUMNS, subsequent_indent="  ")
        print(_styled(GREEN if holds else RED, text), flush=True)
        if not holds:
            raise CheckFailed(f"this claim does not hold: {claim}")


def _styled(style: int, text: str) -> str:
    """Style the text for a terminal; unchanged elsewhere."""
    return f"\x1b[{style}m{text}\x1b[0m" if sys.stdout.isatty() else text


# -- the programs ------------------------------------------------------------------------------------


@ends_quietly
def run_demo(
    demo: str,
    doc: str,
    scenario: Callable[[Runner], Awaitable[None]],
    actor: Callable[..., Awaitable[None]],
    argv: Sequence[str] | None,
) -> int:
    """Run the scenario or, in a process started by `Runner.start`, one actor. Return the exit status.

    `doc` is the demo's module docstring, which provides its title and help text.
    """
    arguments = list(sys.argv[1:] if argv is None else argv)
    if arguments[:1] == [ACTOR]:
        logging.basicConfig(stream=sys.stdout, format="%(message)s")  # print warnings as lines of the demo
        trio.run(run_until_stdin_closes, lambda: actor(*arguments[1:]))
        return 0
    title, text, *_ = doc.split("\n\n")
    argparse.ArgumentParser(prog=f"coord demo {demo}", description=title, epilog=text).parse_args(arguments)
    print(title, flush=True)
    return run_interruptibly(lambda: _run_scenario(demo, scenario))


async def _run_scenario(demo: str, scenario: Callable[[Runner], Awaitable[None]]) -> int:
    status = INTERRUPTED
    try:
        with temporary_directory("coord-") as directory:
            async with trio.open_nursery() as nursery:
                await nursery.start(cancel_on_signal, nursery.cancel_scope)
                runner = Runner(demo, nursery, Path(directory))
                try:
                    with redirect_warnings(runner.add_line), trio.fail_after(SECONDS_MAX):
                        await scenario(runner)
                    status = 0
                finally:
                    with trio.CancelScope(shield=True):  # SIGKILL ends a frozen process, too
                        await runner.kill_all()
                nursery.cancel_scope.cancel()
    except* CheckFailed as group:
        print(f"coord demo {demo}: {_first_leaf(group)}", file=sys.stderr)
        status = 1
    except* trio.TooSlowError:
        print(f"coord demo {demo}: not everything was observed within {SECONDS_MAX:.0f} s", file=sys.stderr)
        status = 1
    return status


def _first_leaf(error: BaseException) -> BaseException:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


async def open_actor(
    demo: str, *arguments: str, stdout: int | None = None, stderr: IO[bytes] | None = None
) -> trio.Process:
    """Start ``coord demo DEMO`` with a pipe as its standard input. By default it inherits our output."""
    return await open_process_group(
        module_command("coord", "demo", demo, *arguments),
        env=child_environment(),
        stdin=subprocess.PIPE,  # the actor exits when this pipe closes
        stdout=stdout,
        stderr=stderr,
    )


async def run_until_stdin_closes(work: Callable[[], Awaitable[object]]) -> None:
    """Run `work` until it is done or standard input ends, so that it does not outlive the parent process."""
    async with trio.open_nursery() as nursery:

        async def run() -> None:
            await work()
            nursery.cancel_scope.cancel()

        nursery.start_soon(run)
        await wait_for_end_of_input()
        nursery.cancel_scope.cancel()


class _WarningHandler(logging.Handler):
    """Passes log warnings from any thread to a function in the trio thread."""

    def __init__(self, add_line: Callable[[str], object]) -> None:
        super().__init__(logging.WARNING)
        self._add_line = add_line
        self._trio = trio.lowlevel.current_trio_token()

    def emit(self, record: logging.LogRecord) -> None:
        self._trio.run_sync_soon(self._show, record.getMessage())

    def _show(self, text: str) -> None:
        with suppress(BrokenPipeError):  # it would crash trio here; the demo ends at its next line
            self._add_line(text)


@contextmanager
def redirect_warnings(add_line: Callable[[str], object]) -> Iterator[None]:
    """Show log warnings as lines of the demo. They are expected, because scenarios stop servers."""
    handler = _WarningHandler(add_line)
    logging.getLogger().addHandler(handler)
    try:
        yield
    finally:
        logging.getLogger().removeHandler(handler)


def run_interruptibly(work: Callable[[], Awaitable[T]]) -> T:
    """Run `work` in trio. Ctrl-C cancels it, and raises `KeyboardInterrupt` only after it has ended.

    Ctrl-C therefore cannot interrupt the code that closes a client or restores the terminal.
    """

    async def run() -> T:
        token = trio.lowlevel.current_trio_token()
        with trio.CancelScope() as scope:
            previous = signal.signal(signal.SIGINT, lambda *_: token.run_sync_soon(scope.cancel))
            try:
                return await work()
            finally:
                signal.signal(signal.SIGINT, previous)
        raise KeyboardInterrupt

    return trio.run(run)


async def cancel_on_signal(scope: trio.CancelScope, task_status: trio.TaskStatus[None]) -> None:
    """Cancel `scope` on Ctrl-C or SIGTERM."""
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        task_status.started()
        async for _ in signals:
            scope.cancel()
