"""What the trial adds to each worker: a journal, frequent garbage collections and a careless download."""

from __future__ import annotations

import gc
import os
import threading
import time
from contextlib import suppress

from coord.blocking import RECIPE_ERRORS, ClientClosed, Counter, LazyClient, Lock

COLLECTION_INTERVAL_SECONDS = 0.25

zk = LazyClient(os.environ["COORD_SERVER"])


def record(event):
    """Append a line to the journal, which tells the trial what each worker has started to do."""
    with open("journal", "ab", buffering=0) as journal:
        journal.write(f"{event} {os.getpid()}\n".encode())


def start_worker():
    gc.freeze()  # a full collection then skips the imported modules, and is cheap
    gc.set_threshold(200, 5, 5)
    threading.Thread(target=_collect_in_background_thread, daemon=True).start()
    record("started")


def _collect_in_background_thread():
    """Any allocation can start a collection in coord's own thread. `Counter.update` makes that certain,
    because it calls its function there."""

    def collect(value):
        gc.collect()
        return value

    counter = Counter(zk, f"/collections/{os.getpid()}")
    while True:
        time.sleep(COLLECTION_INTERVAL_SECONDS)
        with suppress(ClientClosed, *RECIPE_ERRORS):
            counter.update(collect)


def locked_rows(report):
    """A plain generator that holds a lock."""
    with Lock(zk, f"/careless/{report}").acquire(timeout=30):
        for number in range(1_000_000):
            yield f"row {number}\n"


class Unclosed:
    """Hides a generator's `close` from a WSGI server, and leaves the generator to the garbage collector."""

    def __init__(self, rows):
        self._rows = rows
        self._cycle = self

    def __iter__(self):
        return self

    def __next__(self):
        return next(self._rows)


def with_journal(wsgi_application):
    def application(environment, start_response):
        record(environment["QUERY_STRING"])
        return wsgi_application(environment, start_response)

    return application
