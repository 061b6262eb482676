"""Members of a `DoubleBarrier` that a test controls."""

from __future__ import annotations

import trio

from coord import Client
from recipes import KAZOO, BarrierLost, DoubleBarrier, MemberNameTaken
from tests.unit.recipes.contenders import until_children

PATH = "/phases/one"


async def until_members(zk: Client, count: int) -> None:
    await until_children(zk, PATH, lambda names: len(set(names) - {"ready"}) == count)


class Member:
    """A task that passes the barrier once. Its block lasts until `finish` is set."""

    def __init__(
        self,
        zk: Client,
        nursery: trio.Nursery,
        count: int = 2,
        *,
        finish: bool = False,
        name: str | None = None,
    ) -> None:
        self.inside = trio.Event()
        self.finish = trio.Event()
        self.through = trio.Event()
        self.error: BaseException | None = None
        self.path = ""
        self._barrier = DoubleBarrier(zk, PATH, count, b"somebody", layout=KAZOO, name=name)
        self.scope = trio.CancelScope()
        if finish:
            self.finish.set()
        nursery.start_soon(self._run)

    async def _run(self) -> None:
        with self.scope:
            try:
                async with self._barrier as place:
                    self.path = place.path
                    self.inside.set()
                    await self.finish.wait()
            except (BarrierLost, MemberNameTaken) as error:
                self.error = error
            self.through.set()

    def __str__(self) -> str:
        if self.through.is_set():
            return "through"
        return "inside" if self.inside.is_set() else "waiting"
