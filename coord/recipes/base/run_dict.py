"""State that the recipe objects of one trio run share."""

from __future__ import annotations

from typing import Generic, TypeVar

import trio

K = TypeVar("K")
V = TypeVar("V")


class RunDict(Generic[K, V]):
    """A separate dictionary for each trio run."""

    def __init__(self, name: str) -> None:
        self._variable = trio.lowlevel.RunVar[dict[K, V]](name)

    @property
    def current(self) -> dict[K, V]:
        try:
            return self._variable.get()
        except LookupError:
            self._variable.set({})
            return self._variable.get()
