"""Makes coord's random choices repeatable."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from random import Random
from unittest.mock import patch

from coord.internal.guest.randomness import system_random


@contextmanager
def seeded_choices(seed: int) -> Iterator[None]:
    """Derive coord's jitter and other random choices from `seed` during the block."""
    seeded = Random(seed)
    with patch.multiple(system_random, random=seeded.random, getrandbits=seeded.getrandbits):
        yield
