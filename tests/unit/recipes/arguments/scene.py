"""Runs a program with one of its arguments replaced, on a server of its own, and records what happens."""

from __future__ import annotations

import logging
import re
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from math import inf

import trio

import coord
from coord.testing import EmbeddedServer, embedded_server
from tests.unit.recipes.arguments.variants import Variant, variants_of

SESSION_SECONDS = 120
HANG_SECONDS = 1500
"""Every program ends long before this much virtual time has passed."""
INSTANT = 0.01
"""Virtual time advances only while all tasks are blocked, so even this sleep lets them finish their steps."""

_UNIQUE_PARTS = re.compile(r"[0-9a-f]{8}[0-9a-f-]*|\d+")
"""The uuids, times and sequence numbers in the names of znodes."""


class PlannedFailure(Exception):
    """A program's job fails on purpose."""


@dataclass(frozen=True)
class FromScene:
    """A valid argument that exists only while the program runs. `example` is a value of the same type."""

    get: Callable[[Scene], object]
    example: object


CLIENT = FromScene(lambda scene: scene.zk, example=object())
ACL = list(coord.OPEN_ACL)


def with_scene(function: Callable[..., Awaitable[object]]) -> FromScene:
    """Return an argument that is `function`, with the scene as its first argument."""
    return FromScene(lambda scene: partial(function, scene), example=function)


@contextmanager
def stopped_clock() -> Iterator[None]:
    """Stop virtual time, which would otherwise run ahead while a thread computes."""
    clock = trio.lowlevel.current_clock()
    clock.autojump_threshold = inf
    try:
        yield
    finally:
        clock.autojump_threshold = 0


@dataclass(frozen=True)
class Program:
    """Code that passes arguments to coord, and then causes the fault or the stop at which they matter."""

    main: Callable[[Scene, Given], Awaitable[None]]
    bystander: Callable[[coord.Client], Awaitable[object]] | None
    """What another client must still be able to do afterwards."""
    arguments: dict[str, object]

    @property
    def name(self) -> str:
        return self.main.__name__

    def variants(self, argument: str, scene: Scene | None = None) -> dict[str, Variant]:
        return variants_of(self.valid_value(argument, scene))

    def valid_value(self, argument: str, scene: Scene | None) -> object:
        value = self.arguments[argument]
        if not isinstance(value, FromScene):
            return value
        return value.get(scene) if scene else value.example


def program(bystander=None, /, **arguments) -> Callable[..., Program]:
    """Declare a program and the valid values of its arguments. A float is a duration."""
    return lambda main: Program(main, bystander, arguments)


@dataclass
class Outcome:
    trace: list[tuple] = field(default_factory=list)
    """The program's notes, followed by the znodes that it has left."""
    log: list[logging.LogRecord] = field(default_factory=list)
    """The warnings and errors that were logged."""
    error: Exception | None = None
    """The first exception in any task of the program."""
    is_late: bool = False
    """Whether time passed or a znode changed between the use of the argument and `error`."""
    hangs: bool = False
    client_error: Exception | None = None
    bystander_error: Exception | None = None


class Given:
    """The arguments of one run, as attributes. A program reads each one in the call that takes it."""

    def __init__(self, read: Callable[[str], object]) -> None:
        self._read = read

    def __getattr__(self, argument: str):
        return self._read(argument)


class Scene:
    """The server, the client and the background tasks of one run."""

    def __init__(self, server: EmbeddedServer, zk: coord.Client, nursery: trio.Nursery, outcome: Outcome):
        self.hosts = server.connect_string
        self.zk = zk
        self._server = server
        self._nursery = nursery
        self._outcome = outcome
        self._ended = trio.Event()
        self._passed_at: float | None = None
        self._znodes_before: set[tuple[str, int]] = set()

    # -- for programs ---------------------------------------------------------------------------------

    @property
    def nodes(self):
        """The server's znodes, by path."""
        return self._server.server.replica.machine.tree.nodes

    def note(self, *facts: object) -> None:
        """Add an entry to the trace."""
        self._outcome.trace.append(facts)

    async def note_data(self, path: str) -> None:
        data, _ = await self.zk.get(path)
        self.note(data)

    async def start(self, function, /, *arguments, **options) -> None:
        """Call `function` in a background task, and let it run until it blocks."""
        self._nursery.start_soon(self._record_error, partial(function, *arguments, **options))
        await trio.sleep(INSTANT)

    async def enter(self, block, seconds: float = inf):
        """Enter `block` in a background task that stays there for `seconds`, and return its value."""
        send, receive = trio.open_memory_channel(1)

        async def stay():
            async with block as value:
                send.send_nowait(value)
                await trio.sleep(seconds)

        self._nursery.start_soon(self._record_error, stay)
        return await receive.receive()

    async def drop_connections(self) -> None:
        self._server.drop_connections()
        await trio.sleep(5)

    async def expire_session(self, zk: coord.Client) -> None:
        await self._server.expire_session(zk.session.id)
        await trio.sleep(5)

    async def hold_during_disconnection(self, block) -> None:
        """Note whether the grant of `block` survives a lost connection, which depends on its policy."""
        try:
            async with block as grant:
                await self.drop_connections()
                self.note("lost", grant.lost)
        except coord.recipes.GrantLost:
            self.note("interrupted")
        await trio.sleep(5)

    # -- for `run` ------------------------------------------------------------------------------------

    async def play(self, program: Program, argument: str | None, choose: Callable[[Scene], object]) -> None:
        """Run the program until it returns, any of its tasks raises, or it counts as hanging."""

        def read(name: str) -> object:
            return self._pass(choose(self)) if name == argument else program.valid_value(name, self)

        async def main() -> None:
            await program.main(self, Given(read))
            await trio.sleep(INSTANT)
            self.note(sorted({_UNIQUE_PARTS.sub("#", path) for path, _ in self._znodes()}))
            self._ended.set()

        self._nursery.start_soon(self._record_error, main)
        with trio.move_on_after(HANG_SECONDS) as limit:
            await self._ended.wait()
        self._outcome.hangs = limit.cancelled_caught
        assert argument is None or self._passed_at is not None, f"{program.name} never read {argument}"

    def _pass(self, value: object) -> object:
        if self._passed_at is None:
            self._passed_at = trio.current_time()
            self._znodes_before = self._znodes()
        if isinstance(value, list | bytearray):
            self._nursery.start_soon(_reuse, value)
        return value

    def _znodes(self) -> set[tuple[str, int]]:
        return {(path, node.mzxid) for path, node in self.nodes.items()}

    async def _record_error(self, function: Callable[[], Awaitable[object]]) -> None:
        try:
            await function()
        except Exception as error:
            if self._outcome.error is None:
                # Deletions do not count, because the blocks that the error has left delete their znodes.
                has_written = not self._znodes() <= self._znodes_before
                self._outcome.is_late = has_written or trio.current_time() != self._passed_at
                self._outcome.error = error
            self._ended.set()


async def _reuse(buffer: list | bytearray) -> None:
    """Empty a mutable argument after the call, as a caller does that uses it for something else."""
    await trio.sleep(INSTANT)
    buffer.clear()


async def run(program: Program, argument: str | None = None, choose=None) -> Outcome:
    """Run `program` with ``choose(scene)`` as the value of `argument`, and valid values for the others.

    If the client's background task crashes, this raises its error.
    """
    outcome = Outcome()
    # An idle server wakes ten times per tick, so a long tick saves real time.
    async with embedded_server(tick_time=100, max_session_timeout=SESSION_SECONDS) as server:
        with _recording(outcome.log):
            async with _connect(server) as zk:
                async with trio.open_nursery() as nursery:
                    await Scene(server, zk, nursery, outcome).play(program, argument, choose)
                    if program.bystander:
                        async with _connect(server) as other:
                            outcome.bystander_error = await _error_of(program.bystander, other)
                    nursery.cancel_scope.cancel()
                server.drop_connections()  # The client must send its credentials and watches again.
                await trio.sleep(5)
                outcome.client_error = await _error_of(zk.exists, "/")
    return outcome


def _connect(server: EmbeddedServer) -> coord.Client:
    return coord.connect(server.connect_string, timeout=SESSION_SECONDS)


async def _error_of(function, *arguments) -> Exception | None:
    try:
        with trio.fail_after(HANG_SECONDS):
            await function(*arguments)
    except Exception as error:
        return error
    return None


@contextmanager
def _recording(records: list[logging.LogRecord]) -> Iterator[None]:
    handler = logging.Handler(logging.WARNING)
    handler.emit = records.append
    logger = logging.getLogger()
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)
