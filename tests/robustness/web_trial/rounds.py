"""Each round of the trial sends one kind of traffic or injects one fault. `settle` checks the result."""

from __future__ import annotations

import threading
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Final

from coord import blocking
from tests.robustness.web_trial.database import Database
from tests.robustness.web_trial.programs import WORKERS, Application
from tests.robustness.web_trial.visitors import Request, Visitors
from tests.robustness.web_trial.web_server import WebServer
from tests.support.servers import ServerProcess
from tests.support.waiting import wait_until

DOWNLOADS: Final = ("exports", "careless")
"""The manual's download, and a plain generator that is abandoned with its lock."""
ELECTION: Final = "/shop/leader"
RELEASE_SECONDS: Final = 30.0

_wait_until = partial(wait_until, interval=0.05)


def _statuses(requests: Iterable[Request]) -> list[int | None]:
    return [request.status.result() for request in list(requests)]


@dataclass
class Rounds:
    application: Application
    with_faults: bool
    coord: ServerProcess
    zk: blocking.Client
    database: Database
    server: WebServer
    visitors: Visitors

    def settle(self) -> None:
        """Check that no order was charged twice, that all locks are released, and that one worker leads."""
        self.database.check(set(self.visitors.confirmed))
        self.server.wait_for_workers(without=self.server.killed)
        while self.visitors.locks:
            path = self.visitors.locks.pop()
            is_free = partial(self._has_contenders, path, 0)
            _wait_until(is_free, f"the release of {path}", timeout=RELEASE_SECONDS)
        if self.application.has_leader:
            _wait_until(partial(self._has_contenders, ELECTION, WORKERS), "a candidate in each worker")
            _wait_until(lambda: len(self.server.leaders(may_overlap=self.with_faults)) == 1, "one leader")

    def _has_contenders(self, path: str, count: int) -> bool:
        try:
            return len(blocking.Lock(self.zk, path).contenders()) == count
        except (blocking.ConnectionLost, blocking.SessionExpired):  # an outage also affects this client
            return False

    # -- traffic --------------------------------------------------------------------------------------

    def double_clicks(self) -> None:
        for _ in range(10):
            _statuses(self._double_click())

    def _double_click(self) -> list[Request]:
        order = self.database.new_order()
        return [self.visitors.post(order), self.visitors.post(order)]

    def burst(self) -> None:
        """Send more requests for one order than the workers have threads. The trial holds the order's lock
        until a thread pool is full."""
        order, threads = self.database.new_order(), self.application.threads
        action = self.application.threaded_action
        with blocking.Lock(self.zk, f"/orders/{order}").acquire(on_loss="move_on") as grant:
            requests = [self.visitors.post(order, action) for _ in range(WORKERS * threads + 20)]

            def is_full() -> bool:
                has_waiters = len(self.zk.children(f"/orders/{order}")) > threads
                return has_waiters or grant.lost or any(request.status.done() for request in requests)

            _wait_until(is_full, "a full thread pool")
            if action != "pay":  # the async endpoint must not need the pool
                _statuses([*self._double_click(), *self._double_click()])
        _statuses(requests)

    def aborted_downloads(self) -> None:
        def check_held(path: str) -> None:
            assert self._has_contenders(path, 1), f"{path} is not locked during its download"

        before_leaving = None if self.with_faults else check_held
        for _ in range(3):
            downloads = [self.visitors.abort_download(kind, before_leaving) for kind in DOWNLOADS]
            _statuses([*downloads, *self._double_click()])

    @contextmanager
    def _steady_traffic(self) -> Iterator[None]:
        has_ended = threading.Event()

        def send() -> None:
            while not has_ended.wait(0.2):
                _statuses([*self._double_click(), *map(self.visitors.abort_download, DOWNLOADS)])

        with ThreadPoolExecutor(1) as pool:
            sender = pool.submit(send)
            try:
                yield
            finally:
                has_ended.set()
            sender.result()

    # -- faults ---------------------------------------------------------------------------------------

    def reload(self) -> None:
        with self._steady_traffic():
            self.server.reload()

    def killed_worker(self) -> None:
        with self._interrupted_payment() as payment:
            [pid] = self.server.workers_that_recorded(payment.id)
            self.server.kill_worker(pid)

    def crash_of_coord(self) -> None:
        with self._interrupted_payment():
            self.coord.kill()
            self._check_refusal()
            self.coord.start()

    def pause_of_coord(self) -> None:
        with self._interrupted_payment():
            self.coord.pause()
            self._check_refusal()
            self.coord.resume()

    def _check_refusal(self) -> None:
        """The programs' timeout is longer than the session timeout, so all locks are lost meanwhile."""
        status = self.visitors.post(self.database.new_order()).status.result()
        assert status != 200, "an order was paid during an outage"

    @contextmanager
    def _interrupted_payment(self) -> Iterator[Request]:
        """Run the block while a payment is in its commit. A second payment for the order then gets as far as
        it can before that commit completes. Without the row lock, it would charge the order again."""
        order = self.database.new_order()
        with self._steady_traffic():
            with self.database.commit_held(order):
                first, backend = self._pay_until_commit(order)
                yield first
                second = self.visitors.post(order)
                _wait_until(lambda: second.status.done() or self.database.blocked_backends() - backend)
            _statuses([first, second])
            _wait_until(lambda: _statuses([self.visitors.post(order)]) == [200], f"order {order} is paid")

    def _pay_until_commit(self, order: int) -> tuple[Request, set[int]]:
        """Return the request and its backend. Workers may refuse requests for a while after a fault."""
        requests = [self.visitors.post(order)]

        def backend_in_commit() -> set[int]:
            if requests[-1].status.done():
                requests.append(self.visitors.post(order))
            return self.database.backends_in_commit(order)

        backend = _wait_until(backend_in_commit, f"the commit of order {order}")
        _statuses(requests[:-1])
        return requests[-1], backend


WITHOUT_FAULTS: Final = (Rounds.double_clicks, Rounds.burst, Rounds.aborted_downloads, Rounds.reload)
FAULTS: Final = (Rounds.killed_worker, Rounds.pause_of_coord, Rounds.crash_of_coord)
