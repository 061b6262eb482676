"""A contender that runs each round in a short-lived process, forked like the worker of a web server.

The processes exit in various ways while they hold the lock.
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
from tests.robustness.recipe_soak.spec import ContenderSpec, emit
from tests.robustness.recipe_soak.store import Refused
from tests.robustness.recipe_soak.with_threads import blocking_store_client

PROGRAM_KINDS: list[Callable[[ContenderSpec], None]] = []


def variant(fn: Callable[[ContenderSpec], None]) -> Callable[[ContenderSpec], None]:
    PROGRAM_KINDS.append(fn)
    return fn


def work(spec: ContenderSpec, grant: Grant) -> None:
    with blocking_store_client(spec.store, grant) as visit:
        request = {"who": spec.who, "counter": spec.path, "token": grant.token}
        value = visit.request(request)
        visit.sleep(random.uniform(0, 0.02))
        visit.request(request | {"value": value + 1})
        emit("acknowledged", grant.token)


def client(spec: ContenderSpec, **options: Any) -> Client:
    # Never closed, so the exit handler must close it.
    return connect(spec.hosts, **spec.options, **options).start()


def lock(spec: ContenderSpec, zk: Client) -> Lock:
    return Lock(zk, spec.path, spec.who.encode(), strict=True, reentrant=True)


@variant
def exits(spec: ContenderSpec) -> None:
    with lock(spec, client(spec)) as grant:
        work(spec, grant)
        sys.exit(0)


@variant
def is_terminated(spec: ContenderSpec) -> None:
    """SIGTERM comes at any moment: before the lock is held, while it is, and while it is released."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    threading.Timer(random.uniform(0, 0.3), os.kill, (os.getpid(), signal.SIGTERM)).start()
    mine = lock(spec, client(spec))
    while True:
        with mine as grant:
            work(spec, grant)


@variant
def enters_twice_in_many_threads(spec: ContenderSpec) -> None:
    """Return from the main function while the threads are still working."""
    mine = lock(spec, client(spec))

    def job() -> None:
        with reported(), mine as grant, mine.acquire() as again:
            assert again.token == grant.token
            work(spec, again)

    for _ in range(3):
        threading.Thread(target=job).start()


@variant
def resumes_a_session(spec: ContenderSpec) -> None:
    """Detach a session, and resume it with a new client."""
    handle = client(spec).detach()
    with lock(spec, client(spec, session=handle)) as grant:
        work(spec, grant)


@variant
def hangs(spec: ContenderSpec) -> None:
    """Hang until `hold_at_most` ends the grant."""
    with (
        lock(spec, client(spec)).acquire(hold_at_most=0.2) as grant,
        blocking_store_client(spec.store, grant) as visit,
    ):
        visit.request({"who": spec.who, "counter": spec.path, "token": grant.token})
        visit.sleep(60)


@contextmanager
def reported() -> Iterator[None]:
    """Report lost locks and refusals, which are expected, and propagate all other errors."""
    try:
        yield
    except LockLost as lost:
        emit("lost", lost)
    except Refused:
        emit("refused")


def one_round(spec: ContenderSpec, ends: Callable[[ContenderSpec], None]) -> None:
    random.seed()
    with reported():
        ends(spec)


def run(spec: ContenderSpec, hold_requested: Event) -> None:
    ended = Event()
    signal.signal(signal.SIGTERM, lambda *_: ended.set())
    sys.stdin = None  # type: ignore[assignment]  # a thread reads it, so a forked process could not close it
    fork = multiprocessing.get_context("fork")
    while not ended.is_set():
        process = fork.Process(target=one_round, args=(spec, random.choice(PROGRAM_KINDS)))
        process.start()
        process.join()
        if process.exitcode != 0:
            sys.exit(f"a program ended with status {process.exitcode}")
        time.sleep(0.01)
