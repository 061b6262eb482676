"""A forked child does not disturb its parent's direct reads."""

from __future__ import annotations

import os
import sys

import pytest
import trio

from coord.bridge.fast_path import DirectReader
from tests.unit.client.connected_sockets import shared

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="direct reads need epoll, which only Linux has"),
]


async def test_a_forked_child_does_not_change_the_owner() -> None:
    reader = DirectReader()
    async with shared() as (ownership, _, far, _):
        assert ownership.transfer_to("a", reader)
        child = os.fork()
        if child == 0:
            os._exit(ownership.finish_read("a", 0))
        assert await trio.to_thread.run_sync(os.waitpid, child, 0) == (child, 0)
        await far.send_all(b"answer")
        assert reader.epoll.poll(1)
        assert ownership.finish_read("a", 0)
