"""Ctrl-C at any step of a thread: what it was acquiring or releasing is free afterwards."""

from __future__ import annotations

import errno
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import count
from types import FrameType

import pytest

from coord.blocking import Client, Lock, connect
from coord.bridge.threads import leave_newest
from tests.unit.bridge.conftest import World


class Interruption:
    """Raises `kind` at this step of its block, and suppresses it. A step is a place where Python
    looks for signals: the start of a Python function, or the return of one in C."""

    def __init__(self, step: int, spared: Callable[..., object] | None, kind: type[BaseException]) -> None:
        self._kind = kind
        self.has_come = False
        self._left = step
        self._spared = getattr(spared, "__code__", None)

    def __enter__(self) -> None:
        self._before = sys.getprofile()
        sys.setprofile(self._look)

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> bool:
        sys.setprofile(self._before)
        return kind is self._kind and self.has_come

    def _look(self, frame: FrameType, event: str, _: object) -> None:
        may_come = event == "c_return" or (event == "call" and frame.f_code is not self._spared)
        if may_come and not _is_outside(frame):
            self._left -= 1
            if self._left == 0:
                self.has_come = True
                raise self._kind(errno.EINTR, "at a step")


def _is_outside(frame: FrameType | None) -> bool:
    """Whether it belongs to the test itself, or to a destructor, in which Python drops an interruption."""
    own = frame is not None and frame.f_globals["__name__"].startswith("tests.")
    while frame is not None and frame.f_code.co_name != "__del__":
        frame = frame.f_back
    return own or frame is not None


def interruptions(
    *, spared: Callable[..., object] | None = None, kind: type[BaseException] = KeyboardInterrupt
) -> Iterator[Interruption]:
    """One for each step of the block that it guards. The start of `spared` is not interrupted."""
    for step in count(1):
        yield (interruption := Interruption(step, spared, kind))
        if not interruption.has_come:
            assert step > 10
            return


def left_of(zk: Client) -> list[str]:
    zk.janitor.idle()
    return zk.children("/a") if zk.exists("/a") else []


@pytest.fixture
def zk(world: World) -> Iterator[Client]:
    with connect(world.hosts) as zk:
        yield zk


def test_a_block_is_left(zk: Client) -> None:
    """Python leaves no block that is interrupted right at the start of `__exit__`."""
    for interruption in interruptions(spared=leave_newest):
        lock = Lock(zk, "/a")
        with interruption, lock:
            pass
        assert (lock._blocks, left_of(zk)) == ([], [])


def test_what_was_acquired_can_be_released(zk: Client) -> None:
    """Or the program is told that it has nothing."""
    for interruption in interruptions():
        lock = Lock(zk, "/a")
        with interruption:
            lock.acquire()
        with suppress(RuntimeError):
            lock.release()
        assert (lock._held, left_of(zk)) == ({}, [])


def test_a_client_is_closed(world: World) -> None:
    blocks = list(world.portal.blocks)
    for interruption in interruptions(spared=leave_newest):
        with interruption, connect(world.hosts) as zk:
            zk.exists("/")
        assert world.portal.call_sync(lambda: list(world.portal.blocks)) == blocks
