"""After an exception, `stopping` ends the loops of other threads and tasks, and `lost` stays as it was."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
import trio

import coord
from coord import aio, blocking
from coord.testing import server_in_thread
from recipes import Lock
from tests.support.waiting import WAIT_SECONDS


@pytest.fixture
def hosts() -> Iterator[str]:
    with server_in_thread(max_session_timeout=WAIT_SECONDS) as server:
        yield server.connect_string


@pytest.fixture
def zk(hosts: str) -> Iterator[blocking.Client]:
    with blocking.connect(hosts, timeout=WAIT_SECONDS) as zk:
        yield zk


@pytest.mark.parametrize("error", [ValueError, KeyboardInterrupt, None])
def test_threads_that_wait_during_the_block(zk: blocking.Client, error: type[BaseException] | None) -> None:
    with ThreadPoolExecutor() as pool:
        with suppress(ValueError, KeyboardInterrupt), blocking.Lock(zk, "/lock") as grant:
            stopping = pool.submit(grant.wait_stopping)
            lost = pool.submit(grant.wait_lost)
            if error is not None:
                raise error
        has_failed = error is not None
        assert stopping.result(WAIT_SECONDS) is has_failed
        assert lost.result(WAIT_SECONDS) is False
    assert [grant.stopping, grant.wait_stopping(), grant.wait_stopping(timeout=0)] == [has_failed] * 3
    assert [grant.lost, grant.wait_lost(), grant.wait_lost(timeout=0)] == [False] * 3


def test_an_error_of_a_leader_is_no_request_to_stop(zk: blocking.Client) -> None:
    terms = []
    election = blocking.Election(zk, "/leader")

    def lead(term: blocking.Grant) -> None:
        terms.append(term)
        if len(terms) == 1:
            raise coord.ConnectionLost
        assert not term.stopping
        election.stop()

    election.run(lead, again=True, pause=0)
    failed, _ = terms
    assert (failed.stopping, failed.wait_stopping(), failed.lost) == (True, True, False)


def test_only_the_outermost_block_of_a_reentrant_lock_counts(zk: blocking.Client) -> None:
    lock = blocking.Lock(zk, "/lock", reentrant=True)
    with suppress(KeyError), lock as outer:
        with suppress(ValueError), lock:
            raise ValueError
        assert not outer.stopping
        raise KeyError
    assert outer.stopping


def test_a_cancelled_asyncio_task(hosts: str) -> None:
    async def main() -> None:
        async with aio.connect(hosts, timeout=WAIT_SECONDS) as zk:
            with suppress(TimeoutError):
                async with asyncio.timeout(None) as limit, aio.Lock(zk, "/lock") as grant:
                    stopping = asyncio.create_task(grant.wait_stopping())
                    limit.reschedule(0)
                    await asyncio.Event().wait()
            assert await stopping
            assert not await grant.wait_lost()

    asyncio.run(main())


@pytest.mark.trio(run=trio.run)  # The server runs in a thread, for which a virtual clock does not wait.
async def test_a_cancelled_trio_task(hosts: str) -> None:
    async with coord.connect(hosts, timeout=WAIT_SECONDS) as zk:
        with trio.CancelScope() as scope:
            async with Lock(zk, "/lock") as grant:
                scope.cancel()
                await trio.sleep_forever()
        assert await grant.wait_stopping()
        assert not await grant.wait_lost()
