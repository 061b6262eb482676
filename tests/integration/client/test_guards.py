"""A forked child cannot use its parent's guards or client."""

from __future__ import annotations

import os
import warnings
from collections.abc import Callable
from functools import partial

import pytest
import trio

from coord import ForkedClient
from coord.wire.records import Op
from tests.unit.client.guard_state import ask
from tests.unit.client.scripted import client_of, open_scripted


def in_child(ask: Callable[[], object]) -> str:
    """Return what the function returns or raises in a forked child."""
    reading, writing = os.pipe()
    child = os.fork()
    if child == 0:
        warnings.simplefilter("ignore", RuntimeWarning)  # trio's, at `run` in a fork of a run
        try:
            try:
                said = repr(ask())
            except Exception as error:
                said = type(error).__name__
            os.write(writing, said.encode())
        finally:
            os._exit(0)
    os.close(writing)
    with open(reading, "rb") as pipe:
        said = pipe.read().decode()
    os.waitpid(child, 0)
    return said


@pytest.mark.slow
@pytest.mark.trio(run=trio.run)
async def test_a_forked_child_cannot_use_the_client() -> None:
    async with open_scripted() as server, client_of(server) as zk:
        with zk.session.guard() as guard:
            assert in_child(lambda: ask(guard)) == repr((True, ForkedClient))
            guard.ensure()
        assert in_child(lambda: guard.lost) == "False", "the block was over before the fork"
        use = partial(trio.run, zk.get, "/a")  # a thread, and so its child, is not in this run of trio's
        assert await trio.to_thread.run_sync(in_child, use) == "ForkedClient"
        assert Op.GET_DATA not in server.ops()
        await zk.get("/a")
