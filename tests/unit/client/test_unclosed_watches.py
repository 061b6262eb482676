"""Watches that are garbage-collected without being closed, or never entered."""

from __future__ import annotations

import gc

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

import coord
from coord.wire.records import Op
from tests.unit.client.scripted import client_of, open_scripted


def armed(zk: coord.Client) -> list[str]:
    return [path for _, path in zk._connector.watches.registered()]


async def test_a_loop_that_is_left_early_leaves_no_watch(autojump_clock: MockClock) -> None:
    async with open_scripted() as server, client_of(server) as zk:
        async for _ in zk.watch_data("/a"):
            break
        async for _ in zk.watch_children("/b"):
            break
        async for _ in zk.watch_exists("/c"):
            break
        with trio.fail_after(1):
            await server.wait_for_request(Op.REMOVE_WATCHES, 3)
        assert armed(zk) == []
        await server.drop()
        await zk.get("/a")
        assert Op.SET_WATCHES not in server.ops()


async def test_an_unreferenced_watch_is_removed(autojump_clock: MockClock) -> None:
    async with open_scripted() as server, client_of(server) as zk:
        kept = zk.watch()
        await zk.get("/kept", watch=kept)
        await zk.get("/dropped", watch=zk.watch())
        with trio.fail_after(1):
            await server.wait_for_request(Op.REMOVE_WATCHES)
        assert armed(zk) == ["/kept"]
        kept.close()
        assert armed(zk) == []


@pytest.mark.slow
async def test_a_watch_may_be_dropped_in_any_thread_and_after_its_client(autojump_clock: MockClock) -> None:
    async with open_scripted() as server:
        async with client_of(server) as zk:
            watches = [zk.watch(), zk.watch()]
            for watch in watches:
                await zk.get("/a", watch=watch)
            del watch
            await trio.to_thread.run_sync(watches.pop)
            await wait_all_tasks_blocked()
            assert armed(zk) == ["/a"], "somebody still has the other one"
        watches.clear()
        gc.collect()
        await wait_all_tasks_blocked()


async def test_waiting_for_events_needs_an_entered_watch(autojump_clock: MockClock) -> None:
    async with open_scripted() as server, client_of(server) as zk:
        with trio.fail_after(1), pytest.raises(RuntimeError, match="async with"):
            await anext(aiter(zk.add_watch("/a")))
