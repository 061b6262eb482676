"""The manual's example of a failing barrier handles the loss of the member's own session."""

import re
import textwrap
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import trio

import coord
import recipes
from coord.testing import embedded_server
from tests.support.waiting import WAIT_SECONDS, time_limit

PAGE = (Path(__file__).parents[3] / "docs" / "howto" / "barriers.md").read_text()
EXAMPLE = re.findall(r"## When a member fails.*?```python\n(.*?)```", PAGE, re.DOTALL)[0]


async def test_the_example_survives_a_lost_session(capsys: pytest.CaptureFixture[str]) -> None:
    async def other_member() -> None:
        with suppress(recipes.BarrierBroken):
            async with recipes.CyclicBarrier(other, "/load", count=2) as member:
                await member.wait()  # returns only when the example is in its block
                await server.expire_session(zk)
                await trio.sleep_forever()

    names: dict[str, Any] = {name: getattr(recipes, name) for name in recipes.__all__} | {"trio": trio}
    body = EXAMPLE.replace("timeout=1)", f"timeout={WAIT_SECONDS})")
    exec("async def example(zk):\n" + textwrap.indent(body, "    "), names)
    async with (
        embedded_server() as server,
        coord.connect(server.connect_string) as zk,
        coord.connect(server.connect_string) as other,
    ):
        with time_limit("both members end"):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(other_member)
                await names["example"](zk)
    assert "place in the cyclic barrier /load lost" in capsys.readouterr().out
