"""Checks and calls a function from the user, which must be async or synchronous, as its API requires.

A function that is not an `async def` is still valid if it returns an awaitable, as a lambda or a decorator
may. `check_async` therefore rejects only what certainly cannot be awaited, and `AsyncFunction` also checks
the result of each call. The argument `api` names the caller in error messages, as in ``"Once.run"``.

Each call runs in its own copy of the caller's `contextvars` context, so no other code sees the variables that
it sets. `AsyncFunction` does this for async functions, and `with_own_context` for synchronous ones.
`thread_context` does it for a function that runs in a thread of its own.
"""

from __future__ import annotations

import ast
import inspect
import sys
import textwrap
import tokenize
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextvars import copy_context
from functools import lru_cache, partial, update_wrapper, wraps
from types import CodeType, FunctionType, MethodType, coroutine
from typing import Any, Final, Generic, ParamSpec, TypeVar

import trio

P = ParamSpec("P")
T = TypeVar("T")

BRIDGED_FUNCTION: Final = "_bridged_function"
"""The attribute in which a callback that the bridge has adapted for trio keeps the user's function."""


class NotAwaitable(TypeError):
    """A function returned a result that cannot be awaited. `AsyncFunction` replaces this error."""


class NotStarted(RuntimeError):
    """The function of `Queue.run` could not be started, so its item has not been tried."""


def signature_of(fn: Callable[..., object], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Like `inspect.signature`, but an annotation may use a name that is not defined.

    From Python 3.14 on, that is valid without quotes, as for a name that only the type checker imports.
    """
    if sys.version_info >= (3, 14):
        from annotationlib import Format

        return inspect.signature(fn, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)
    return inspect.signature(fn, follow_wrapped=follow_wrapped)


def check_async(fn: object, api: str) -> None:
    """Raise TypeError if calling `fn` cannot return an awaitable."""
    if not callable(fn):
        # The blocking API passes such an argument on unchanged, so the message must not ask for `async def`.
        raise TypeError(f"{api} requires a function, got {fn!r}: pass the function without calling it")
    if _returns_only_constants(fn):
        raise _not_async(fn, api)


def check_synchronous(fn: object, api: str) -> None:
    """Raise TypeError if `fn` is not callable, or is an `async def`."""
    if not callable(fn):
        raise TypeError(f"{api} requires a synchronous function, got {fn!r}")
    if inspect.iscoroutinefunction(fn):
        raise not_synchronous(fn, api)


def check_not_generator(fn: object, api: str) -> None:
    """Raise TypeError if `fn` is a generator function, whose call would return without running its body."""
    fn = getattr(fn, BRIDGED_FUNCTION, fn)
    if inspect.isgeneratorfunction(fn) or inspect.isasyncgenfunction(fn):
        raise TypeError(
            f"{api} requires a function that does its work before it returns, got the generator function "
            f"{fn!r}: pass a function that iterates over it"
        )


def not_synchronous(fn: object, api: str) -> TypeError:
    return TypeError(f"{api} requires a synchronous function, but {fn!r} is asynchronous")


def _not_async(fn: object, api: str) -> TypeError:
    return TypeError(f"{api} requires an `async def` function, got {fn!r}")


def with_own_context(fn: Callable[P, T]) -> Callable[P, T]:
    """Wrap a synchronous function, so that each call runs in a copy of the context that is current now."""
    context = copy_context()

    @wraps(fn, updated=())
    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        return context.copy().run(fn, *args, **kwargs)

    return call


@coroutine
def _await_in_own_context(call: Coroutine[Any, Any, T]) -> Generator[Any, Any, T]:
    """Await `call` in a copy of the current context.

    A child task would also get a copy, but the call must stay in this task, which owns the recipe's locks. It
    must also start and end without a checkpoint, at which its grant could be lost.
    """
    task = trio.lowlevel.current_task()
    task_context = task.context
    own_context = copy_context()
    step: Callable[[], Any] = partial(call.send, None)
    while True:
        try:
            # `trio.from_thread.run` replaces the task's context while it runs a function for a thread.
            request = own_context.run(step) if task.context is task_context else step()
        except StopIteration as returned:
            result: T = returned.value
            return result
        try:
            step = partial(call.send, (yield request))
        except BaseException as error:
            step = partial(call.throw, error)


async def call_async(fn: Callable[..., Awaitable[T]], *args: Any) -> T:
    """Return ``await fn(*args)``. Raises `NotAwaitable`."""
    result = fn(*args)
    if not inspect.isawaitable(result):
        raise NotAwaitable
    return await result


class AsyncFunction(Generic[T]):
    """Wraps a user's function that `api` awaits. The constructor raises like `check_async`."""

    def __init__(self, fn: Callable[..., Awaitable[T]], api: str) -> None:
        check_async(fn, api)
        update_wrapper(self, fn, updated=())
        self._fn = fn
        self._api = api
        self.refusal: TypeError | None = None
        """The error that a call raised because the function turned out to be synchronous."""

    async def __call__(self, *args: Any) -> T:
        try:
            return await _await_in_own_context(call_async(self._fn, *args))
        except NotAwaitable:
            self.refusal = _not_async(self._fn, self._api)
            raise self.refusal from None


def _returns_only_constants(fn: object) -> bool:
    """Whether `fn` is a plain `def` that only ever returns constants, such as the implicit None. The result
    is False if the function's source is not available."""
    while isinstance(fn, (partial, MethodType)):
        fn = fn.func if isinstance(fn, partial) else fn.__func__
    if not isinstance(fn, FunctionType) or inspect.iscoroutinefunction(fn) or inspect.isgeneratorfunction(fn):
        return False
    return fn.__code__.co_name.isidentifier() and _source_returns_only_constants(fn.__code__)


@lru_cache(maxsize=256)
def _source_returns_only_constants(code: CodeType) -> bool:
    try:
        definition = ast.parse(textwrap.dedent(inspect.getsource(code))).body[0]
    except (OSError, SyntaxError, IndexError, tokenize.TokenError):
        return False
    # The name differs if the file was edited after the import.
    if not isinstance(definition, ast.FunctionDef) or definition.name != code.co_name:
        return False
    values = [node.value for node in ast.walk(definition) if isinstance(node, ast.Return)]
    return all(value is None or isinstance(value, ast.Constant) for value in values)
