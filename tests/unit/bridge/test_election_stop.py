"""`Election.stop` ends a `run` in another thread or task, in every state of the candidate."""

from __future__ import annotations

import asyncio
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from coord import aio
from coord.blocking import Barrier, Election, SessionState, connect
from tests.support.signals import SPARE_SIGNAL, signal_main_thread
from tests.support.waiting import WAIT_SECONDS, until, wait_until

PATH = "/leader"


@pytest.fixture
def pool():
    with ThreadPoolExecutor() as pool:
        yield pool


@pytest.fixture
def zk(pool, world):
    """The client is closed before the pool is joined, which ends a `run` that a failed test has left."""
    with connect(world.hosts) as zk:
        yield zk


def never_called(term):
    raise AssertionError("a stopped candidate has become the leader")


def test_before_run(zk):
    election = Election(zk, PATH)
    election.stop()
    election.stop()
    assert election.run(never_called) is None
    assert zk.exists(PATH) is None


def test_while_campaigning(zk, pool):
    election = Election(zk, PATH)
    with Election(zk, PATH, data=b"other").lead():
        runs = [pool.submit(election.run, never_called) for _ in range(2)]
        wait_until(lambda: len(election.contenders()) == 3)
        election.stop()
        assert [run.result(WAIT_SECONDS) for run in runs] == [None, None]
        assert [contender.data for contender in election.contenders()] == [b"other"]


def check_after_waiting(zk, term):
    term.wait_lost()
    term.ensure()


WORK = {
    "wait_lost": lambda zk, term: term.wait_lost(),
    "lost": lambda zk, term: wait_until(lambda: term.lost),
    "ensure": check_after_waiting,
    "call": lambda zk, term: Barrier(zk, "/gate").wait(),
}


@pytest.mark.sampled
@pytest.mark.parametrize("again", [False, True])
@pytest.mark.parametrize("work", WORK.values(), ids=WORK)
def test_a_leader_leads_until_it_has_cleaned_up(world, zk, pool, caplog, work, again):
    election = Election(zk, PATH)
    leading = threading.Event()
    is_cleaning_up = threading.Event()
    candidates_in_cleanup = []
    Barrier(zk, "/gate").close()

    def serve(term):
        leading.set()
        try:
            work(zk, term)
        finally:
            is_cleaning_up.set()
            candidates_in_cleanup.append(len(election.contenders()))
        return "a result after the stop"

    run = pool.submit(election.run, serve, again=again)
    wait_until(leading.is_set)
    election.stop()
    if work is WORK["call"]:
        world.pass_time_until(is_cleaning_up.is_set)  # the grace period
    assert run.result(WAIT_SECONDS) is None
    assert candidates_in_cleanup == [1]
    assert election.contenders() == []
    assert ["`grace=`" in message for message in caplog.messages] == ([True] if work is WORK["call"] else [])


def test_an_error_in_the_cleanup_is_raised(zk):
    election = Election(zk, PATH)

    def serve(term):
        election.stop()
        term.wait_lost()
        raise ValueError("the cleanup has failed")

    with pytest.raises(ValueError, match="the cleanup has failed"):
        election.run(serve, again=True)


def test_during_the_pause_after_a_loss(zk, pool):
    election, terms = Election(zk, PATH), []

    def serve(term):
        zk.delete(term.path)
        term.wait_lost()
        terms.append(threading.current_thread())

    run = pool.submit(election.run, serve, pause=3600)  # the virtual time stands still
    wait_until(lambda: terms and not terms[0].is_alive())
    assert election.contenders() == []
    election.stop()
    assert run.result(WAIT_SECONDS) is None
    assert len(terms) == 1


@pytest.mark.parametrize("state", ["starting", "campaigning", "leading"])
def test_during_an_outage(world, zk, pool, state):
    election, leading = Election(zk, PATH), threading.Event()

    def serve(term):
        leading.set()
        term.wait_lost()

    if state == "campaigning":
        zk.create(f"{PATH}/{'0' * 32}__lock__", sequential=True, make_parents=True)
    if state != "starting":
        run = pool.submit(election.run, serve, again=True)
        wait_until(leading.is_set if state == "leading" else lambda: len(election.contenders()) == 2)
    world.portal.call(world.server.kill)
    wait_until(lambda: zk.session.state.value is not SessionState.CONNECTED)
    if state == "starting":
        run = pool.submit(election.run, serve, again=True)
        wait_until(run.running)
    election.stop()
    assert run.result(WAIT_SECONDS) is None
    assert leading.is_set() == (state == "leading")


def test_from_a_signal_handler(zk):
    election = Election(zk, PATH)

    def serve(term):
        signal_main_thread(SPARE_SIGNAL)
        term.wait_lost()

    previous = signal.signal(SPARE_SIGNAL, lambda *_: election.stop())
    try:
        assert election.run(serve) is None
    finally:
        signal.signal(SPARE_SIGNAL, previous)


def test_lead_is_not_affected(zk):
    election = Election(zk, PATH)
    with election.lead() as term:
        election.stop()
        term.verify()
    with election.lead() as term:
        term.verify()


def test_in_asyncio(world):
    events = []

    async def main():
        async with aio.connect(world.hosts) as zk:
            election = aio.Election(zk, PATH)

            async def serve(term):
                events.append("leading")
                try:
                    await asyncio.Event().wait()
                finally:
                    events.append(len(await election.contenders()))

            run = asyncio.create_task(election.run(serve))
            await until(lambda: events)
            election.stop()
            assert await asyncio.wait_for(run, WAIT_SECONDS) is None
            assert await election.contenders() == []

    asyncio.run(main())
    assert events == ["leading", 1]
