"""A timeout blames the server only if the server is silent."""

# ruff: noqa: PT012 (the whole `async with` block is expected to raise)

from __future__ import annotations

import pytest
import trio

from coord.recipes.base.timeouts import WaitLimit
from coord.wire.records import Op
from recipes import Once
from tests.unit.client.scripted import client_of, open_scripted


def one_second(zk):
    return WaitLimit.start(1).enforce_after_wait(zk, "/a", "was not granted")


async def test_a_delayed_liveness_check_does_not_blame_the_server(autojump_clock):
    async with open_scripted() as server:
        server.acks_reliable = False
        server.timeout_ms = 10_000
        async with client_of(server, timeout=10) as zk:
            with zk.session.guard():
                await trio.sleep(2)
            autojump_clock.jump(5)  # the program blocks its event loop
            await zk.get("/a")
            with pytest.raises(trio.TooSlowError, match="has not yet confirmed the session"):
                async with one_second(zk):
                    await zk.session.confirm()
            assert zk.session.is_responsive()
            assert await zk.session.confirm()


async def test_a_server_that_keeps_answering_is_not_blamed(autojump_clock):
    async with open_scripted() as server, client_of(server) as zk:
        server.pause = 0.1
        with pytest.raises(trio.TooSlowError, match="still in progress"):
            async with one_second(zk):
                for _ in range(20):
                    await zk.get("/a")


async def test_a_silent_server_is_blamed_and_not_awaited_again(autojump_clock):
    async with open_scripted() as server, client_of(server) as zk:
        began = trio.current_time()
        with pytest.raises(trio.TooSlowError, match="does not answer"):
            async with one_second(zk):
                await zk.get("/a")
                server.unanswered.add(Op.GET_DATA)
                await zk.get("/a")
        assert trio.current_time() - began == pytest.approx(1.25)
        assert not zk.session.is_responsive()


async def time_out_with_lookup(zk, requests):
    async def look_up():
        for _ in range(requests):
            await zk.get("/a")
        return "held by somebody"

    with pytest.raises(trio.TooSlowError) as caught:
        async with WaitLimit.start(1).enforce(zk, "/a", "was not granted", reason=look_up):
            await trio.sleep_forever()
    return str(caught.value)


@pytest.mark.parametrize(("requests", "reason"), [(1, ": held by somebody"), (3, "")])
async def test_a_lookup_does_not_blame_a_distant_server(autojump_clock, requests, reason):
    async with open_scripted() as server, client_of(server) as zk:
        await zk.get("/a")
        server.pause = 0.22
        assert await time_out_with_lookup(zk, requests) == f"/a was not granted within 1 s{reason}"
        assert zk.session.is_responsive()


async def test_an_unanswered_lookup_blames_the_server(autojump_clock):
    async with open_scripted() as server, client_of(server) as zk:
        server.unanswered.add(Op.GET_DATA)
        assert "does not answer" in await time_out_with_lookup(zk, 1)
        assert not zk.session.is_responsive()


async def test_the_idle_time_before_a_request_is_not_silence(autojump_clock):
    async with open_scripted() as server, client_of(server) as zk:
        await zk.get("/a")
        server.pause = 0.25
        with pytest.raises(trio.TooSlowError, match="still in progress"):
            async with one_second(zk):
                await trio.sleep(1.2)
                await zk.get("/a")


async def test_a_named_turn_blames_a_silent_server(autojump_clock):
    async with open_scripted() as server, client_of(server) as zk:
        await zk.get("/a")
        server.unanswered.update([Op.SYNC, Op.GET_DATA])
        with pytest.raises(trio.TooSlowError, match="does not answer"):
            async with Once(zk, "/jobs/report").turn("today", timeout=1):
                pytest.fail("the block ran")
