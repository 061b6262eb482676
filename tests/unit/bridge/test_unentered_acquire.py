"""In trio and asyncio, `acquire()` holds nothing until it is entered, and reports any other use as an
error."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
import trio

import coord
import recipes
from coord import aio, blocking
from tests.unit.bridge.world import World


async def misuse(acquire: Any) -> None:
    with pytest.raises(
        TypeError, match=r"Lock\.acquire\(\) holds nothing until it is entered: use `async with"
    ):
        bool(acquire())
    with pytest.raises(TypeError, match=r"Lock\.acquire\(\) cannot be awaited: use `async with"):
        await acquire()
    with pytest.warns(RuntimeWarning, match="never entered") as warned:
        acquire()
    assert [warning.filename for warning in warned] == [__file__]
    async with acquire() as grant:
        grant.ensure()


def test_a_plain_with_block_raises_in_trio(world: World) -> None:
    async def main() -> None:
        async with coord.connect(world.hosts) as zk:
            await misuse(recipes.Lock(zk, "/a").acquire)
            lock: Any = recipes.Lock(zk, "/a")
            barriers = (
                recipes.DoubleBarrier(zk, "/b", 2, layout=recipes.KAZOO),
                recipes.CyclicBarrier(zk, "/c", 2),
            )
            for block in (lock, lock.acquire(), *barriers):
                with (
                    pytest.raises(TypeError, match=r"requires `async with`; .*`coord\.blocking`"),
                    block,
                ):
                    pass

    world.portal.call(main)


def test_awaiting_an_acquisition_raises_in_asyncio(world: World) -> None:
    async def main() -> None:
        async with aio.connect(world.hosts) as zk:
            await misuse(aio.Lock(zk, "/a").acquire)
            with pytest.raises(TypeError, match=r"\(\) cannot be awaited"):
                await asyncio.wait_for(aio.Lock(zk, "/a").acquire(), 5)  # type: ignore[arg-type]  # the mistake
            with pytest.raises(TypeError, match="cannot be awaited: use it as a context manager"):
                await aio.Party(zk, "/b").join()  # type: ignore[misc]  # the mistake

    asyncio.run(main())


def test_blocks_in_threads_that_are_not_grants(world: World) -> None:
    with blocking.connect(world.hosts) as zk:
        with pytest.raises(TypeError, match=r"Queue\.take\(\) holds nothing until it is entered: use `with"):
            bool(blocking.Queue(zk, "/a").take())
        with pytest.warns(ResourceWarning, match="never entered"):
            blocking.Queue(zk, "/a").take()


def test_it_can_be_entered_only_once(world: World) -> None:
    async def main() -> None:
        async with coord.connect(world.hosts) as zk:
            entry = recipes.Lock(zk, "/a").acquire()
            async with entry:
                pass
            with pytest.raises(RuntimeError, match="entered only once"):
                await entry.__aenter__()
            await trio.lowlevel.checkpoint()

    world.portal.call(main)


# -- clients and recipes for different worlds ---------------------------------------------------------


def test_recipes_for_trio_refuse_other_clients(world: World) -> None:
    async def main() -> None:
        async with aio.connect(world.hosts) as zk:
            refuse(zk, "coord.aio")

    def refuse(zk: Any, module: str) -> None:
        for use in (
            recipes.Lock(zk, "/a").acquire,
            recipes.Queue(zk, "/a").take,
            recipes.Election(zk, "/a").lead,
        ):
            with pytest.raises(TypeError, match=f"only works with trio, .* import both from `{module}`"):
                use()

    asyncio.run(main())
    with blocking.connect(world.hosts) as zk:
        refuse(zk, "coord.blocking")


def test_recipes_for_threads_and_asyncio_refuse_clients_for_trio(world: World) -> None:
    async def main() -> None:
        async with coord.connect(world.hosts) as zk:
            clients.append(zk)

    clients: list[Any] = []
    world.portal.call(main)
    for side in (aio, blocking):
        with pytest.raises(TypeError, match=r"requires a client from coord\..* use `recipes\.Lock`"):
            side.Lock(clients[0], "/a")
    with blocking.connect(world.hosts) as zk:
        other: Any = zk
        with pytest.raises(
            TypeError, match=r"cannot be used with coord\.aio: import both from the same module"
        ):
            aio.Lock(other, "/a")
