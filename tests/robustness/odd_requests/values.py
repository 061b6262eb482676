"""The odd values that the grammars put into requests, and the seeded choice among them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import TypeVar

T = TypeVar("T")

INTS = (0, 1, 2, 3, 4, 5, 6, 7, -1, -2, -4, -8, 31, 32, 255, 256, 65536, 2**31 - 1, -(2**31))
LONGS = (*INTS, 2**32, 2**40 - 1, 2**40, 2**56, 2**62, 2**63 - 2**56 - 1, 2**63 - 1, -(2**56), -(2**63))
NUMERALS = (
    *("0", "00", "01", "-1", "+1", "1_0", "1.5", "0x1", "", " 1", "\u0661", "\xb2", "\uff11"),
    *("255", "256", "65535", "65536", "2147483647", "2147483648", "9" * 20, "9" * 5000),
)
WORDS = (
    *("", " ", ".", "..", "\0", "\n", "\t", "\x7f", "\x85", "\u2028", "\xe9", "\xb2", "\ufeff", "\U00020000"),
    *("%s", "{}", '"', "\\", ":", ",", "=", "/", "a b"),
    *("-0000000001", "x-2147483648", "9" * 10, "\u0661" * 10, "n" * 300),
)


class Chooser:
    """Makes random choices. The seed also decides how often a value is odd."""

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.pick = rng.choice
        self._odd_probability = rng.choice([0.03, 0.1, 0.3])

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def mostly(self, usual: T, odd: Sequence[T]) -> T:
        return self.pick(odd) if self.chance(self._odd_probability) else usual

    def some(self, make: Callable[[], T], sizes: Sequence[int] = (0, 1, 1, 2, 3, 8)) -> list[T]:
        return [make() for _ in range(self.pick(sizes))]
