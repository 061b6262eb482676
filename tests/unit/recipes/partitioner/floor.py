"""Tracks which member works on which item of a partitioner."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from recipes import Grant
from tests.support.waiting import time_limit

ITEMS = ("a", "b", "c", "d", "e")


class Floor:
    """The workers of all members, by item. Two at the same item fail the test."""

    def __init__(self) -> None:
        self.at: dict[str, str] = {}
        self.calls: list[tuple[str, str]] = []
        self.tokens: dict[str, list[int]] = {}
        self._changed = trio.Event()

    def enter(self, name: str, item: str) -> None:
        assert item not in self.at, f"{name} and {self.at[item]} both work on {item}"
        self.at[item] = name
        self.calls.append((name, item))
        self._notify()

    def leave(self, item: str) -> None:
        del self.at[item]
        self._notify()

    def worker(self, name: str) -> Callable[[str, Grant], Awaitable[None]]:
        async def work(item: str, grant: Grant) -> None:
            self.enter(name, item)
            grant.ensure()
            self.tokens.setdefault(item, []).append(grant.token)
            try:
                await trio.sleep_forever()
            finally:
                self.leave(item)

        return work

    def of(self, name: str) -> str:
        return "".join(sorted(item for item, who in self.at.items() if who == name))

    def _notify(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    async def until(self, **shares: str) -> None:
        """Wait until each of these members has exactly these items."""
        with time_limit(f"the shares are {shares}", 120):
            while any(self.of(name) != share for name, share in shares.items()):
                await self._changed.wait()
