"""Dynamic configuration: a value that is parsed from a znode and follows its changes.

- `LiveConfig.value` is always valid. If new data cannot be parsed, the error is logged and stored in
  `LiveConfig.error`, and the previous value is kept.
- While the znode does not exist, the value is `default`. If there is no default, entering the block waits
  until the znode is created, and a later deletion keeps the last value.
- If there is no default and the first data cannot be parsed, entering raises the parser's exception.
- The value is kept up to date across reconnects and new sessions. Intermediate values may be missed.

Synopsis::

    async with watch_config(zk, "/config/app", default={"enabled": False}) as config:
        print(config.value)
        await config.wait_value(lambda value: value["enabled"])
        async for value in config.eventual_values():
            ...
"""

from __future__ import annotations

import json
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final, Generic, NoReturn, TypeVar

import trio
from trio_util import AsyncValue

from coord import Client, Node, NoNode, Stat
from coord.errors import NOT_PICKLABLE
from coord.internal.callbacks import check_synchronous, with_own_context
from coord.internal.proxy_markers import internal_members
from coord.internal.tasks import background_task
from coord.internal.values import Duration, seconds_of
from coord.recipes.base.attempts import allows_attempts, wait_for_others
from coord.recipes.base.names import checked_path
from coord.recipes.base.timeouts import LongWait

T = TypeVar("T")

logger = logging.getLogger("recipes.config")

_MISSING: Final[Any] = object()

FIRST_VALUE_SECONDS: Final = 5.0
"""After this time without a value, a warning names the path, which is probably misspelled."""


def _always(*values: object) -> bool:
    return True


@internal_members("accept", "refuse")
class LiveConfig(Generic[T]):
    """The latest valid value of a znode. The methods for waiting mirror those of trio_util's `AsyncValue`."""

    def __init__(self, path: str, value: T) -> None:
        self.path: Final = path
        self.error: Exception | None = None
        """Why the value differs from the znode's present data: the parser's exception, or `NoNode` if the
        znode was deleted and there is no default. None while the value is up to date."""
        self.stat: Stat | None = None
        """The Stat of the znode when the value was read, or None for the default."""
        self._values: AsyncValue[T] = AsyncValue(value)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.path}: {self.value!r}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError(NOT_PICKLABLE)

    @property
    def value(self) -> T:
        return self._values.value

    @allows_attempts()
    async def wait_value(self, holds: Callable[[T], bool], *, held_for: Duration = 0.0) -> T:
        """Return the first value, from now on, for which ``holds(value)`` is true (and stays true for
        `held_for` seconds)."""
        wait = partial(_wait_until, partial(self._values.wait_value, held_for=seconds_of(held_for)), holds)
        if held_for:  # `LongWait` restarts its wait once, which would reset `held_for`
            return await wait_for_others(wait)
        return await LongWait(f"a matching value of {self.path}", expected=True).wait(wait)

    async def wait_transition(self, holds: Callable[[T, T], bool] = _always) -> tuple[T, T]:
        """Return (value, old value) at the next change for which ``holds(value, old)`` is true."""
        return await _wait_until(self._values.wait_transition, holds)

    def eventual_values(self, holds: Callable[[T], bool] = _always) -> AsyncIterator[T]:
        """Iterate over the current and later values. A slow reader may miss some, but never the last."""
        check_synchronous(holds, "eventual_values")
        holds = with_own_context(holds)
        last: T = _MISSING

        def is_new(value: T) -> bool:
            return value is not last and value != last and holds(value)  # NaN is not equal to itself

        async def next_value() -> T:
            nonlocal last
            last = await _wait_until(self._values.wait_value, is_new)
            return last

        return _CallIterator(next_value)

    def transitions(self, holds: Callable[[T, T], bool] = _always) -> AsyncIterator[tuple[T, T]]:
        """Iterate over (value, old value) for each change that happens while the loop is waiting."""
        return _CallIterator(partial(self.wait_transition, holds))

    # -- for the task that watches the znode --------------------------------------------------------

    def accept(self, value: T, stat: Stat | None) -> None:
        self.error, self.stat = None, stat
        self._values.value = value

    def refuse(self, error: Exception) -> None:
        self.error = error
        logger.warning("%s could not be parsed; keeping the last valid value: %r", self.path, error)


async def _wait_until(wait: Callable[[Callable[..., bool]], Awaitable[T]], holds: Callable[..., bool]) -> T:
    """Return ``await wait(holds)``. The predicate `holds` runs in the task that watches the znode, so its
    exceptions are caught there and raised here."""
    check_synchronous(holds, "a condition")
    holds = with_own_context(holds)
    errors: list[Exception] = []

    def guarded(*values: object) -> bool:
        try:
            return holds(*values)
        except Exception as error:
            errors.append(error)
            return True

    result = await wait(guarded)
    if errors:
        raise errors[-1]
    return result


class _CallIterator(AsyncIterator[T]):
    """Yields the results of `call`. Unlike a generator, it survives a cancellation and needs no closing."""

    def __init__(self, call: Callable[[], Awaitable[T]]) -> None:
        self._call = call

    async def __anext__(self) -> T:
        return await self._call()


@asynccontextmanager
async def watch_config(
    zk: Client, path: str, parse: Callable[[bytes], T] = json.loads, *, default: T = _MISSING
) -> AsyncIterator[LiveConfig[T]]:
    """Keep the value at `path` up to date during the block.

    `parse` converts the data to a value, and raises an `Exception` if the data is invalid. While the znode is
    missing, the value is `default`. Without a default, entering waits for the znode, and a later deletion
    keeps the last value. Read errors such as `NoAuth` and `BadArguments` are raised.
    """
    check_synchronous(parse, "watch_config")
    parse = with_own_context(parse)
    config: LiveConfig[T] = LiveConfig(checked_path(path), default)
    ready = trio.Event()

    def take(node: Node | None) -> None:
        if node is None and default is _MISSING:
            if ready.is_set():
                config.refuse(NoNode(path=path, operation="watch_config"))
            return
        try:
            value, stat = (default, None) if node is None else (parse(node.data), node.stat)
        except Exception as error:
            if default is _MISSING and not ready.is_set():
                raise
            config.refuse(error)
        else:
            config.accept(value, stat)
        ready.set()

    async def follow() -> None:
        async with zk.watch_data(path) as nodes:
            async for node in nodes:
                take(node)

    async with background_task(follow):
        advice = ": create the znode, or pass a default to watch_config" if default is _MISSING else ""
        await LongWait(f"the first value of {path}{advice}", FIRST_VALUE_SECONDS).wait(ready.wait)
        yield config
