"""Makes a run in virtual time depend only on its seed."""

from __future__ import annotations

import os
import random
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Final
from unittest.mock import patch

import trio
from trio.testing import MockClock

from coord.server import environment
from tests.support.seeds import seeded_choices

UNIX_TIME: Final = 1_800_000_000


@contextmanager
def repeatable(seed: int, clock: MockClock) -> Iterator[None]:
    """Derive trio's scheduling, the system's randomness and its clocks from the seed and `clock`.

    Worker threads would finish at any virtual time, so their work runs in the event loop.
    """
    entropy = random.Random(seed)
    trio._core._run._r.seed(seed)
    with ExitStack() as stack:
        stack.enter_context(seeded_choices(seed))
        stack.enter_context(patch.object(trio._core._run, "_ALLOW_DETERMINISTIC_SCHEDULING", True))
        stack.enter_context(patch.object(os, "urandom", entropy.randbytes))
        stack.enter_context(patch.object(random, "_urandom", entropy.randbytes))
        stack.enter_context(patch.object(time, "time", lambda: UNIX_TIME + clock.current_time()))
        stack.enter_context(patch.object(environment, "monotonic", clock.current_time))
        stack.enter_context(patch.object(trio.to_thread, "run_sync", _run_without_thread))
        yield


async def _run_without_thread(work: Callable[..., object], *arguments: object, **_: object) -> object:
    await trio.lowlevel.checkpoint()
    return work(*arguments)
