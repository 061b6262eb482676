"""The demo of barriers, in which one worker is killed during a step."""

from __future__ import annotations

import pytest
import trio

from coord.testing import embedded_server
from demos.barriers import WORKERS, worker
from tests.integration.demos.playing import confirmed_claims, play
from tests.support.waiting import until


@pytest.mark.nightly
def test_a_killed_worker_breaks_the_barrier_and_a_new_group_finishes() -> None:
    assert confirmed_claims(play("barriers")).splitlines() == [
        "no worker passes the closed barrier",
        "the job does not start with two of three workers",
        "no worker begins step 2 while carl is in step 1",
        "the others get BarrierBroken, which names carl",
        "no worker continues without a full group",
        "a new group takes all steps, and finishes",
    ]


@pytest.mark.slow
async def test_a_worker_that_loses_its_session_joins_a_new_group(capsys: pytest.CaptureFixture[str]) -> None:
    lines: list[str] = []

    def count(text: str) -> int:
        lines.extend(capsys.readouterr().out.splitlines())
        return sum(text in line for line in lines)

    async with embedded_server() as server, trio.open_nursery() as nursery:
        for name in WORKERS:
            nursery.start_soon(worker, name, server.connect_string, "hangs")
        await until(lambda: count("begins step 1") == len(WORKERS))
        await server.expire_session(min(server.sessions()))
        await until(lambda: count("begins step 1") == 2 * len(WORKERS))
        nursery.cancel_scope.cancel()
    assert count("gets BarrierLost") == 1
