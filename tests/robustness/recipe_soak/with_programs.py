"""Contenders as ordinary programs are: each round is a short-lived process, forked like the worker of a web
server, that ends in another way while it holds the lock.
"""

from __future__ import annotations

import multiprocessing
import os
import random
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Event
from typing import Any

from coord.blocking import Client, Grant, Lock, LockLost, connect
from tests.robustness.recipe_soak.order import Order, say
from tests.robustness.recipe_soak.store import Refused
from tests.robustness.recipe_soak.with_threads import by_thread

WAYS: list[Callable[[Order], None]] = []


def way(fn: Callable[[Order], None]) -> Callable[[Order], None]:
    WAYS.append(fn)
    return fn


def work(order: Order, grant: Grant) -> None:
    with by_thread(order.store, grant) as visit:
        request = {"who": order.who, "counter": order.path, "token": grant.token}
        value = visit.ask(request)
        visit.rest(random.uniform(0, 0.02))
        visit.ask(request | {"value": value + 1})
        say("acknowledged", grant.token)


def client(order: Order, **options: Any) -> Client:
    return connect(order.hosts, timeout=order.timeout, **options).start()  # never closed: the exit has to


def lock(order: Order, zk: Client) -> Lock:
    return Lock(zk, order.path, order.who.encode(), strict=True, reentrant=True)


@way
def exits(order: Order) -> None:
    with lock(order, client(order)) as grant:
        work(order, grant)
        sys.exit(0)


@way
def is_terminated(order: Order) -> None:
    """SIGTERM comes at any moment: before the lock is held, while it is, and while it is released."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    threading.Timer(random.uniform(0, 0.3), os.kill, (os.getpid(), signal.SIGTERM)).start()
    mine = lock(order, client(order))
    while True:
        with mine as grant:
            work(order, grant)


@way
def enters_twice_in_many_threads(order: Order) -> None:
    """The main function returns while the threads are at work."""
    mine = lock(order, client(order))

    def job() -> None:
        with reported(), mine as grant, mine.acquire() as again:
            assert again.token == grant.token
            work(order, again)

    for _ in range(3):
        threading.Thread(target=job).start()


@way
def resumes_a_session(order: Order) -> None:
    """With a longer timeout than it was opened with."""
    handle = client(order).detach()
    with lock(order, client(order, session=handle)) as grant:
        work(order, grant)


@way
def hangs(order: Order) -> None:
    """Until it is told that it has held the lock for too long."""
    with (
        lock(order, client(order)).acquire(hold_at_most=0.2) as grant,
        by_thread(order.store, grant) as visit,
    ):
        visit.ask({"who": order.who, "counter": order.path, "token": grant.token})
        visit.rest(60)


@contextmanager
def reported() -> Iterator[None]:
    """Reports losses, which are part of the game, and lets everything else pass."""
    try:
        yield
    except LockLost as lost:
        say("lost", lost)
    except Refused:
        say("refused")


def one_round(order: Order, ends: Callable[[Order], None]) -> None:
    random.seed()
    with reported():
        ends(order)


def run(order: Order, asked: Event) -> None:
    ended = Event()
    signal.signal(signal.SIGTERM, lambda *_: ended.set())
    sys.stdin = None  # type: ignore[assignment]  # a thread reads it, so a forked process could not close it
    fork = multiprocessing.get_context("fork")
    while not ended.is_set():
        process = fork.Process(target=one_round, args=(order, random.choice(WAYS)))
        process.start()
        process.join()
        if process.exitcode != 0:
            sys.exit(f"a program ended with status {process.exitcode}")
        time.sleep(0.01)
