"""The part that users of other libraries need after a lost session: starting again with a new client."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from tests.robustness.recipe_soak.order import say
from tests.robustness.recipe_soak.store import Refused

PATIENCE_SECONDS = 10.0
"""How long kazoo and Curator wait before their client is replaced, because a leftover of it may block
them."""


class NotOurs(Exception):
    """The library reports that we hold the lock, but the znode is not ours; or it did not get it in time."""


async def renewing(rounds: Callable[[], Awaitable[None]], *failures: type[Exception]) -> None:
    expected: tuple[type[Exception], ...] = (NotOurs, *failures)
    while True:
        try:
            await rounds()
        except* Refused:
            say("refused")
        except* expected as errors:
            say("renewed", *(repr(error) for error in errors.exceptions))
        await trio.sleep(0.1)
