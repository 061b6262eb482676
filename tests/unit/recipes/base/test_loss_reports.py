"""A loss is logged when it happens, and a test server's `expire_session` reports it before it returns."""

# ruff: noqa: PT012 (what has to raise here is a whole `with` block)

from __future__ import annotations

import asyncio

import pytest
import trio

import coord
from coord import aio, blocking
from coord.testing import embedded_ensemble, embedded_server, ensemble_in_thread, server_in_thread
from recipes import Election, GrantLost, Lock, LockLost, Semaphore
from tests.support.waiting import wait_until

TIMEOUT = 12.0
RECIPES = {
    "lock": lambda zk: Lock(zk, "/job").acquire(),
    "permit": lambda zk: Semaphore(zk, "/job", 2).acquire(),
    "leadership": lambda zk: Election(zk, "/job").lead(),
}


def losses(caplog):
    return [message for message in caplog.messages if "/job lost: " in message]


# -- the log --------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("recipe", RECIPES)
@pytest.mark.parametrize(("fault", "lost_after"), [("deletion", 0), ("expiry", 0), ("partition", 10)])
async def test_a_loss_is_logged_once_while_the_block_still_runs(
    recipe, fault, lost_after, caplog, autojump_clock
):
    async with embedded_server() as server, coord.connect(server.connect_string, timeout=TIMEOUT) as zk:
        with pytest.raises(GrantLost):
            async with RECIPES[recipe](zk) as grant:
                await trio.sleep(3 * TIMEOUT)
                assert losses(caplog) == []
                with trio.CancelScope(shield=True):  # as while the block waits for a thread
                    if fault == "deletion":
                        await zk.delete(grant.path)
                    elif fault == "expiry":
                        await server.expire_session(zk.session.id)
                    else:
                        server.partition()
                    await trio.sleep(lost_after + 0.5)
                    logged_in_block = losses(caplog)
                    server.heal()
        assert len(logged_in_block) == 1
        assert losses(caplog) == logged_in_block


async def test_the_end_of_the_maximum_hold_time_is_logged_on_time(zk, caplog):
    with pytest.raises(LockLost):
        async with Lock(zk, "/job").acquire(hold_at_most=2):
            with trio.CancelScope(shield=True):
                await trio.sleep(1)
                before = losses(caplog)
                await trio.sleep(1.5)
                after = losses(caplog)
    assert before == []
    assert len(after) == 1
    assert "maximum hold time" in after[0]


@pytest.mark.slow
async def test_a_released_lock_logs_nothing_when_its_deadline_passes(caplog, autojump_clock):
    async with embedded_server() as server, coord.connect(server.connect_string, timeout=TIMEOUT) as zk:
        async with Lock(zk, "/job"):
            pass
        with server.partition():
            await trio.sleep(2 * TIMEOUT)
    assert losses(caplog) == []


def test_a_thread_logs_its_loss_while_it_still_runs(caplog):
    with (
        server_in_thread() as server,
        blocking.connect(server.connect_string, timeout=30) as zk,
        pytest.raises(LockLost),
        blocking.Lock(zk, "/job") as grant,
    ):
        zk.delete(grant.path)
        wait_until(lambda: losses(caplog))
    assert len(losses(caplog)) == 1


# -- expire_session -------------------------------------------------------------------------------------
# The client is cut off in these tests, so it cannot win a race by noticing the expiry itself.


@pytest.mark.slow
@pytest.mark.parametrize("open_server", [embedded_server, embedded_ensemble])
async def test_expire_session_cancels_a_trio_block_at_once(open_server, autojump_clock):
    async with open_server() as server, coord.connect(server.connect_string, timeout=30) as zk:
        members = getattr(server, "members", [server])
        began = trio.current_time()
        with pytest.raises(LockLost, match="the session has expired"):
            async with Lock(zk, "/job"):
                for member in members:
                    member.partition()
                await server.expire_session(zk)
                await trio.lowlevel.checkpoint_if_cancelled()
                pytest.fail("the block has continued")
        assert trio.current_time() - began < 2, "the attempt to release takes a second"
        for member in members:
            member.heal()
        async with Lock(zk, "/job") as grant:
            assert not grant.lost


async def test_with_a_session_id_the_client_is_not_told(autojump_clock):
    async with embedded_server() as server, coord.connect(server.connect_string, timeout=30) as zk:
        with zk.session.guard() as guard, server.partition():
            await server.expire_session(zk.session.id)
            assert not guard.lost


@pytest.mark.slow
@pytest.mark.parametrize("open_server", [server_in_thread, ensemble_in_thread])
@pytest.mark.parametrize("connect", [blocking.connect, blocking.LazyClient])
def test_expire_session_ends_the_grants_of_threads(open_server, connect):
    with open_server() as server, connect(server.connect_string, timeout=30) as zk:
        members = getattr(server, "members", [server])
        with pytest.raises(LockLost), blocking.Lock(zk, "/job") as grant:
            for member in members:
                member.partition()
            server.expire_session(zk)
            is_lost = grant.lost
            for member in members:
                member.heal()
        assert is_lost


def test_expire_session_ends_the_grants_of_asyncio():
    async def main():
        async with aio.connect(server.connect_string, timeout=30) as zk:
            with pytest.raises(LockLost):
                async with aio.Lock(zk, "/job") as grant:
                    with server.partition():
                        server.expire_session(zk)
                        is_lost = grant.lost
                        await asyncio.Event().wait()
        assert is_lost

    with server_in_thread() as server:
        asyncio.run(main())


@pytest.mark.parametrize("from_thread", [False, True])
def test_a_server_in_a_thread_ends_the_grants_of_a_trio_client(from_thread):
    def expire(zk, grant):
        server.expire_session(zk)
        seen.append(grant.lost)

    async def main():
        async with coord.connect(server.connect_string, timeout=60) as zk:
            with pytest.raises(LockLost, match="the session has expired"):
                async with Lock(zk, "/job") as grant:
                    with server.partition():
                        if from_thread:
                            await trio.to_thread.run_sync(expire, zk, grant)
                        else:
                            expire(zk, grant)
                        await trio.sleep_forever()

    seen = []
    with server_in_thread() as server:
        trio.run(main)
    assert seen == [True]


# -- Ctrl-C ---------------------------------------------------------------------------------------------


async def test_ctrl_c_cannot_interrupt_the_report_of_a_loss(zk, caplog):
    """It would crash the client, which would then leave its session open."""
    protected = []

    def note_protection(record):
        protected.append(trio.lowlevel.currently_ki_protected())
        return True

    caplog.handler.addFilter(note_protection)
    try:
        async with Lock(zk, "/job").acquire(hold_at_most=1, on_loss="move_on"):
            with trio.CancelScope(shield=True):
                await trio.sleep(2)
    finally:
        caplog.handler.removeFilter(note_protection)
    assert len(losses(caplog)) == 1
    assert protected == [True]
