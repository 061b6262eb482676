"""Work that a signal interrupts is not recorded as done, even if the program exits with status 0."""

from __future__ import annotations

import signal
import sys
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest

from coord.blocking import Client, Lock, Once, Queue, connect
from tests.unit.bridge.world import World


@pytest.fixture
def zk(world: World) -> Any:
    with connect(world.hosts) as zk:
        yield zk


class Program:
    def end(self, number: int, frame: object) -> None:
        signal.signal(number, signal.SIG_DFL)  # a second signal kills
        self.clean_up()

    def clean_up(self) -> None:
        sys.exit()


class Rebinding:
    def __call__(self, *_: object) -> None:
        for _ in range(4):
            pass
        sys.exit(0)

    def uninstall(self, number: int, frame: object) -> None:
        del frame
        signal.signal(number, signal.SIG_IGN)
        sys.exit(0)


def delete_arguments(status: int, number: int, frame: object) -> None:
    del number, frame
    sys.exit(status)


def rebind_in_a_closure(_number: int, frame: object) -> None:
    def forget() -> None:
        nonlocal frame
        frame = None

    forget()
    sys.exit(0)


HANDLERS = {
    "lambda": lambda *_: sys.exit(0),
    "method": Program().end,
    "partial": partial(lambda status, *_: sys.exit(status), 0),
    "object that rebinds": Rebinding(),
    "method that deletes and uninstalls": Rebinding().uninstall,
    "partial that deletes": partial(delete_arguments, 0),
    "closure that rebinds": rebind_in_a_closure,
}


@pytest.fixture(params=HANDLERS.values(), ids=HANDLERS)
def terminated(request: pytest.FixtureRequest) -> Iterator[Callable[[], None]]:
    before = signal.signal(signal.SIGTERM, request.param)
    yield partial(signal.raise_signal, signal.SIGTERM)
    signal.signal(signal.SIGTERM, before)


@pytest.mark.sampled
def test_a_turn_is_done_again(zk: Client, terminated: Callable[[], None]) -> None:
    nightly = Once(zk, "/jobs/nightly")
    with pytest.raises(SystemExit), nightly.turn("monday"):
        terminated()
    with pytest.raises(SystemExit), nightly.turn("monday") as grant, grant.transaction() as writes:  # noqa: PT012  # a block is tested
        writes.create("/report")
        sys.exit(0)
    assert zk.exists("/report")
    with nightly.turn("monday") as grant:
        assert grant is None


def test_an_item_is_taken_again(zk: Client, terminated: Callable[[], None]) -> None:
    queue = Queue(zk, "/queue")
    queue.put(b"4711")
    with pytest.raises(SystemExit), queue.take() as item, item.consume():
        terminated()
    with queue.take(wait=False) as item:
        assert item.data == b"4711"


def test_a_transaction_is_not_committed(zk: Client, terminated: Callable[[], None]) -> None:
    with Lock(zk, "/lock") as grant, pytest.raises(SystemExit), grant.transaction() as writes:  # noqa: PT012  # a block is tested
        writes.create("/half")
        terminated()
    assert zk.exists("/half") is None


def test_a_job_that_calls_its_handler_itself_has_succeeded(zk: Client) -> None:
    def shut_down(number: int | None = None, frame: object = None) -> None:
        print([number for _ in range(2)], lambda: frame)  # closures that only read the parameters
        sys.exit(0)

    queue = Queue(zk, "/queue")
    queue.put(b"4711")
    before = signal.signal(signal.SIGTERM, shut_down)
    try:
        with pytest.raises(SystemExit), queue.take():
            shut_down()
    finally:
        signal.signal(signal.SIGTERM, before)
    assert queue.size() == 0


def test_an_exit_that_replaces_that_of_a_handler_is_no_success(
    zk: Client, terminated: Callable[[], None]
) -> None:
    def job() -> None:
        try:
            terminated()
        except SystemExit:
            sys.exit(0)

    queue = Queue(zk, "/queue")
    queue.put(b"4711")
    with pytest.raises(SystemExit), queue.take():
        job()
    assert queue.size() == 1


def test_a_job_in_the_cleanup_after_a_signal_can_succeed(zk: Client, terminated: Callable[[], None]) -> None:
    def drain() -> None:
        with pytest.raises(SystemExit), queue.take():
            sys.exit(0)

    queue = Queue(zk, "/queue")
    queue.put(b"4711")
    try:
        terminated()
    except SystemExit:
        drain()
    assert queue.size() == 0
