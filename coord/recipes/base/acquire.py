"""The context managers behind ``async with lock:`` and ``async with lock.acquire():``.

`SharedContextManager` lets several tasks enter the same recipe object. `AcquireContext` is the result of
`acquire()`. It works only in `async with` or as a decorator, because code written for `threading.Lock` or
kazoo says ``if lock.acquire():`` and would otherwise continue without the lock.
"""

from __future__ import annotations

import functools
import warnings
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    _AsyncGeneratorContextManager,
    nullcontext,
)
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Generic, NoReturn, ParamSpec, TypeVar

import trio

from coord.client.observer import Acquisition
from coord.internal.api.callbacks import check_async, signature_of
from coord.internal.api.proxy_markers import holds_grant
from coord.internal.api.usage_hints import ASYNC_WITH_ADVICE

P = ParamSpec("P")
T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)

_NOT_BLOCKING_ADVICE: Final = "use `wait=False` for one attempt, because acquire(False) is only for threads"


class _RejectsWith:
    """Like `AsyncWithOnly`, but with a real `__enter__`, which is part of the recipes' released interface."""

    if not TYPE_CHECKING:  # type checkers report the mistake statically

        def __enter__(self) -> NoReturn:
            raise TypeError(f"{self!r} {ASYNC_WITH_ADVICE}")

        def __exit__(self, *_: object) -> None:
            """Python looks for this method before it calls `__enter__`."""


class WarnsIfDropped:
    """A mixin for a context manager that warns if it is discarded before it has set `_used`."""

    _dropped_warning: type[Warning] = RuntimeWarning

    def __init__(self, name: str) -> None:
        """`name` is the method that the user called, for messages."""
        self._name = name
        self._used = False
        self._misuse_reported = False

    def __del__(self) -> None:
        if hasattr(self, "_misuse_reported"):  # Ctrl-C may have interrupted `__init__`
            self._warn_if_dropped(3)

    def _warn_if_dropped(self, stacklevel: int, *, _warn: Callable[..., None] = warnings.warn) -> None:
        """Warn once if this object was never entered. `stacklevel` is passed to `warnings.warn`, which is
        bound early because Python may have cleared this module's globals at exit."""
        if not (self._used or self._misuse_reported):
            self._misuse_reported = True
            message = f"{self._name}() was never entered, so nothing was held"
            _warn(message, self._dropped_warning, stacklevel, self)


class RegistrationBlock(_AsyncGeneratorContextManager[Any], WarnsIfDropped):
    """The result of `register()`. It holds no grant, so it has none of the limits of an `AcquireContext`."""

    def __init__(
        self, func: Callable[..., AsyncGenerator[Any, None]], args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> None:
        super().__init__(func, args, kwargs)
        WarnsIfDropped.__init__(self, func.__qualname__)

    async def __aenter__(self) -> Any:
        self._used = True
        return await super().__aenter__()

    def __call__(self, func: Any) -> Any:
        self._used = True
        return super().__call__(func)


@holds_grant
class AcquireContext(_RejectsWith, WarnsIfDropped, AbstractAsyncContextManager[T_co], Generic[T_co]):
    """A context manager that can be entered once: ``async with lock.acquire() as grant:``."""

    def __init__(
        self,
        make_block: Callable[[], AbstractAsyncContextManager[T_co]],
        name: str,
        observe: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        """`name` is the method that the user called, for messages. `observe` returns a context manager that
        surrounds the acquisition and reports it to the client's metrics observer."""
        self._make_block = make_block
        self._observe = observe
        WarnsIfDropped.__init__(self, name)

    def __repr__(self) -> str:
        return f"<{self._name}() {'used' if self._used else 'not entered'}>"

    async def __aenter__(self) -> T_co:
        if self._used:
            raise RuntimeError(f"{self._name}() can be entered only once: call it again for another block")
        self._used = True
        with self._observe():
            self._block = self._make_block()
            return await self._block.__aenter__()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        return await self._block.__aexit__(kind, error, trace)

    def __call__(self, fn: Callable[..., Awaitable[T]]) -> Callable[..., Awaitable[T]]:
        """Decorate `fn`, so that each call acquires the recipe and releases it afterwards."""
        self._used = True
        check_async(fn, f"@{self._name}()")

        @functools.wraps(fn)
        async def within(*args: Any, **kwargs: Any) -> T:
            async with AcquireContext(self._make_block, self._name, self._observe):
                return await fn(*args, **kwargs)

        return within

    if not TYPE_CHECKING:  # type checkers would take these methods for correct uses

        def __enter__(self) -> NoReturn:
            self._misuse_reported = True
            super().__enter__()

        def __bool__(self) -> NoReturn:
            self._misuse_reported = True
            raise TypeError(f"{self._name}() holds nothing until it is entered: use {self._advice}")

        def __await__(self) -> NoReturn:
            self._misuse_reported = True
            raise TypeError(f"{self._name}() cannot be awaited: use {self._advice}")

    @property
    def _advice(self) -> str:
        return f"`async with ….{self._name.rpartition('.')[2]}() as grant:`"


class _ConditionalContext(AcquireContext[T_co]):
    """An `AcquireContext` whose block also runs if nothing is granted, and must test what it gets."""

    def __call__(self, fn: Callable[..., Awaitable[T]]) -> NoReturn:
        self._misuse_reported = True
        raise TypeError(
            f"{self._name}() cannot decorate a function, which would run even if nothing is granted: use "
            f"{self._advice} and `if grant:`"
        )


def check_client(zk: object, what: str) -> None:
    """Raise TypeError if `zk` is not a trio client. `what` names the caller in the message."""
    module = type(zk).__module__
    if module in ("coord.aio", "coord.blocking"):
        raise TypeError(
            f"{what} from `recipes` only works with trio, but the client is from `{module}`: import both "
            f"from `{module}`"
        )


def _check_not_blocking(what: str, args: Sequence[object], keywords: Collection[str]) -> None:
    """Raise TypeError for the arguments of ``threading.Lock.acquire(False)``. `what` names the method."""
    if (args and args[0] is False) or "blocking" in keywords:
        raise TypeError(f"{what} got `False` or `blocking`: {_NOT_BLOCKING_ADVICE}")


def check_permits_not_false(permits: object) -> None:
    """Raise ValueError for ``acquire(False)`` on a recipe whose first parameter is `permits`."""
    if permits is False:
        raise ValueError(f"permits must be a number, got False: {_NOT_BLOCKING_ADVICE}")


def acquire_method(acquire: Callable[P, AbstractAsyncContextManager[T]]) -> Callable[P, AcquireContext[T]]:
    """Decorate a method that returns an async context manager, so that it returns an `AcquireContext`."""
    return _returning(AcquireContext, acquire)


def conditional_acquire_method(
    acquire: Callable[P, AbstractAsyncContextManager[T]],
) -> Callable[P, AcquireContext[T]]:
    """Like `acquire_method`, for a block that yields None if nothing is granted. The block that the method
    returns cannot decorate a function."""
    return _returning(_ConditionalContext, acquire)


def _returning(
    context: type[AcquireContext[T]], acquire: Callable[P, AbstractAsyncContextManager[T]]
) -> Callable[P, AcquireContext[T]]:
    name = acquire.__qualname__
    takes_permits = "permits" in signature_of(acquire).parameters

    @functools.wraps(acquire)
    def acquiring(*args: P.args, **kwargs: P.kwargs) -> AcquireContext[T]:
        recipe: Any = args[0]
        zk = getattr(recipe, "_zk", None)
        check_client(zk, f"{name}()")
        if acquire.__name__ == "acquire":
            _check_not_blocking(f"{name}()", () if takes_permits else args[1:], kwargs)
        make_block = functools.partial(acquire, *args, **kwargs)
        if zk is None:  # a composite recipe, whose parts have their own clients
            return context(make_block, name)
        # Observers use this name as a metrics label, so a renamed class keeps it in `_observed_name`.
        recipe_name = getattr(recipe, "_observed_name", None) or recipe.__class__.__name__.lstrip("_")
        return context(make_block, name, functools.partial(Acquisition.track, zk, recipe_name, recipe.path))

    return acquiring


class SharedContextManager(_RejectsWith, ABC, Generic[T]):
    """An async context manager that any number of tasks can enter concurrently, and also in nested blocks."""

    def __init__(self) -> None:
        self._open_blocks: dict[trio.lowlevel.Task, list[AbstractAsyncContextManager[T]]] = {}

    def __getstate__(self) -> dict[str, object]:
        """Omit the open blocks, so that `pickle` reaches the client, whose error says what to do."""
        return {**vars(self), "_open_blocks": {}}

    @abstractmethod
    def _new_block(self) -> AbstractAsyncContextManager[T]:
        """Return a new context manager for one ``async with`` block."""

    async def __aenter__(self) -> T:
        block = self._new_block()
        granted = await block.__aenter__()
        self._open_blocks.setdefault(trio.lowlevel.current_task(), []).append(block)
        return granted

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        task = trio.lowlevel.current_task()
        if task not in self._open_blocks:  # an unclosed generator is finalized in another task
            if len(self._open_blocks) != 1:
                raise RuntimeError(
                    f"cannot tell which block is ending: {self!r} was entered in {len(self._open_blocks)} "
                    "other tasks, but not in this one; close generators with `async with "
                    "contextlib.aclosing(generator)`"
                )
            (task,) = self._open_blocks
        block = self._open_blocks[task].pop()
        if not self._open_blocks[task]:
            del self._open_blocks[task]
        return await block.__aexit__(kind, error, trace)


@holds_grant
class Acquirable(SharedContextManager[T]):
    """A recipe for which ``async with recipe:`` is short for ``async with recipe.acquire():``."""

    @abstractmethod
    def acquire(self) -> AbstractAsyncContextManager[T]:
        """Return a context manager that holds the recipe. All options must have defaults."""

    def _new_block(self) -> AbstractAsyncContextManager[T]:
        return self.acquire()
