"""Sends the trial's HTTP requests, each from a thread, and checks every answer."""

from __future__ import annotations

import itertools
import time
from collections import Counter
from collections.abc import Callable, Collection
from concurrent.futures import Executor, Future
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse
from typing import NamedTuple

from tests.robustness.web_trial.web_server import WebServer


class Request(NamedTuple):
    id: str
    """The worker that receives the request records this in the journal."""
    status: Future[int | None]
    """The result is None if the worker was killed."""


class Visitors:
    def __init__(
        self, server: WebServer, pool: Executor, *, limit_seconds: float, statuses: Collection[int]
    ) -> None:
        """Each request must get one of `statuses` within `limit_seconds`."""
        self.locks: set[str] = set()
        """The paths of the locks that the requests have needed. The caller may clear it."""
        self.confirmed: set[int] = set()
        """The orders whose payment got the status 200."""
        self._server = server
        self._pool = pool
        self._limit_seconds = limit_seconds
        self._statuses = statuses
        self._numbers = itertools.count(1)
        self._answers: list[tuple[int | None, float]] = []

    def post(self, order: int, action: str = "pay") -> Request:
        def read(response: HTTPResponse) -> None:
            response.read()
            if response.status == 200 and action == "pay":
                self.confirmed.add(order)

        self.locks.add(f"/orders/{order}")
        return self._start("POST", f"/orders/{order}/{action}", read)

    def abort_download(self, kind: str, before_leaving: Callable[[str], None] | None = None) -> Request:
        """Disconnect after the first bytes of a download. `before_leaving` gets the path of its lock."""
        path = f"/{kind}/{next(self._numbers)}"

        def read(response: HTTPResponse) -> None:
            if before_leaving is None:
                with suppress(HTTPException, ConnectionError):  # a fault may abort the download first
                    response.read(10)
            elif response.status == 200:
                assert response.read(10) == b"row 0\nrow "
                before_leaving(path)

        self.locks.add(path)
        return self._start("GET", path, read)

    def summary(self) -> str:
        counts = Counter(str(status or "killed") for status, _ in self._answers)
        statuses = ", ".join(f"{status}: {count}" for status, count in sorted(counts.items()))
        slowest = max(seconds for _, seconds in self._answers)
        return f"{len(self._answers)} requests ({statuses}), the slowest took {slowest:.1f} s"

    def _start(self, method: str, path: str, read: Callable[[HTTPResponse], None]) -> Request:
        request_id = f"request{next(self._numbers)}"
        return Request(request_id, self._pool.submit(self._check, request_id, method, path, read))

    def _check(
        self, request_id: str, method: str, path: str, read: Callable[[HTTPResponse], None]
    ) -> int | None:
        began = time.monotonic()
        try:
            status = self._send(request_id, method, path, read, deadline=began + self._limit_seconds)
        except TimeoutError:
            raise AssertionError(f"{method} {path} got no answer in {self._limit_seconds:g} s") from None
        seconds = time.monotonic() - began
        self._answers.append((status, seconds))
        assert status is None or status in self._statuses, (
            f"{method} {path} got {status} after {seconds:.1f} s"
        )
        return status

    def _send(
        self, request_id: str, method: str, path: str, read: Callable[[HTTPResponse], None], deadline: float
    ) -> int | None:
        """A worker that exits closes the connections whose requests it has not passed to the application.
        Those requests are sent again, as a reverse proxy would do."""
        while (seconds := deadline - time.monotonic()) > 0:
            try:
                with closing(HTTPConnection("127.0.0.1", self._server.port, timeout=seconds)) as connection:
                    connection.request(method, f"{path}?{request_id}", headers={"Connection": "close"})
                    with connection.getresponse() as response:
                        read(response)
                        return response.status
            except (HTTPException, ConnectionError) as error:
                for pid in self._server.workers_that_recorded(request_id):
                    if pid in self._server.killed:
                        return None
                    raise AssertionError(f"worker {pid} dropped {method} {path}: {error!r}") from error
        raise TimeoutError
