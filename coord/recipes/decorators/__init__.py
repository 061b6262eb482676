"""`with_lock` and its relatives: decorators that run each call of a function under a lock or a permit.

`paths` computes the paths of a call from its arguments. If there are two, `lock_pair` takes both locks.
"""

from __future__ import annotations

import functools
import inspect
import sys
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, ParamSpec, TypeVar, cast

import trio

from coord import Client
from coord.internal.api.callbacks import check_synchronous, signature_of
from coord.internal.guest.safe_logger import SafeLogger
from coord.recipes.decorators.lock_pair import LockPair
from coord.recipes.decorators.paths import check_path, path_resolver
from coord.recipes.lock import Lock
from coord.recipes.semaphore.declared_limit import DeclaredLimit
from coord.recipes.semaphore.layout import whole_number
from coord.recipes.semaphore.semaphore import Semaphore

F = TypeVar("F", bound=Callable[..., Any])
P = ParamSpec("P")
T = TypeVar("T")

logger = SafeLogger("recipes")


def with_lock(zk: Client, path: str | Callable[..., str], **options: Any) -> Callable[[F], F]:
    """Decorate a function, so that each call holds the `Lock` at `path`.

    `path` is a format string over the function's parameters, such as ``"/orders/{order.id}"``. Each value
    must be a `str`, `int`, `UUID` or `date`, and is encoded with `znode_name`. Alternatively, `path` is a
    function that takes the same arguments and returns the path, which is not encoded. `options` are those of
    `Lock` and of `Lock.acquire`, such as `timeout`. A call raises the same errors as a block does.

    If the encoding changes the path, the call also holds the lock at the plain path, which an f-string gives.
    It does not with ``reentrant=True``, or if a value contains ``%``, has more than 150 characters, or is
    not a valid znode name.
    """
    return _decorator(Lock, "with_lock", zk, path, options)


def with_lock_or_skip(
    zk: Client, path: str | Callable[..., str], **options: Any
) -> Callable[[Callable[P, Awaitable[T]]], Callable[P, Coroutine[Any, Any, T | None]]]:
    """Like `with_lock`, but if the lock is busy, the call returns None without running the function.

    Each call makes one attempt, so `wait` and `timeout` raise TypeError. A skip is logged at the level INFO.
    Every other error propagates, such as `ConnectionLost` if no server answers.

    Use this only for calls that come again. A skip does not prove that another call is running: a crashed
    holder, a release in progress and a nested call also cause one. `Once` runs a job exactly once per period.
    """
    for name in ("wait", "timeout", "blocking"):
        if name in options:
            raise TypeError(f"with_lock_or_skip never waits, but got `{name}`: remove it, or use `with_lock`")
    return _decorator(Lock, "with_lock_or_skip", zk, path, options | {"wait": False}, skips=True)


def with_semaphore(
    zk: Client, path: str | Callable[..., str], limit: int | None, **options: Any
) -> Callable[[F], F]:
    """Like `with_lock`, but each call holds a permit of the `Semaphore` at `path`, which has `limit`.

    Like a `Semaphore`, the function compares `limit` with the stored one, and follows any `set_limit` that
    comes after its first call. A call uses only the encoded path.
    """
    if limit is not None:
        limit = DeclaredLimit(whole_number(limit, "limit", str(path)))
    return _decorator(Semaphore, "with_semaphore", zk, path, options | {"limit": limit})


def _decorator(
    recipe: Any, api: str, zk: object, path: Any, options: dict[str, Any], *, skips: bool = False
) -> Callable[[Any], Any]:
    if not hasattr(type(zk), "session"):
        raise TypeError(f"{api} requires a client as its first argument, got {zk!r}")
    # A reentrant call can begin inside a block that holds one of two paths, and would then take them out of
    # order. A semaphore would store its limit twice.
    adds_plain_path = recipe is Lock and not options.get("reentrant")
    modules = (cls.__module__ for cls in type(zk).__mro__)
    if module := next((name for name in modules if name in ("coord.aio", "coord.blocking")), None):
        recipe = getattr(sys.modules[module], recipe.__name__)
    for_acquire = signature_of(recipe.acquire).parameters.keys() - signature_of(recipe).parameters
    for_acquire.discard("blocking")  # only threads have it, so the decorators take `wait` instead
    acquire_options = {name: value for name, value in options.items() if name in for_acquire}
    construct = functools.partial(recipe, zk, **{k: v for k, v in options.items() if k not in for_acquire})
    construct("/path")  # invalid options raise at import time

    def acquire(paths: list[str]) -> Any:
        if len(paths) == 1:
            return construct(paths[0]).acquire(**acquire_options)
        pair = sys.modules[module].wrap_recipe(LockPair) if module else LockPair
        return pair(*map(construct, paths)).acquire(**acquire_options)

    def decorate(fn: F) -> F:
        _check_function(fn, api, for_threads=module == "coord.blocking")
        check_path(path, signature_of(fn), api)
        paths_of = path_resolver(fn, path, adds_plain_path=adds_plain_path)

        def guarded(*args: Any, **kwargs: Any) -> Any:
            call = _GuardedCall(fn, paths_of(args, kwargs), may_skip=skips)
            with call, acquire(call.paths):
                call.may_skip = False
                return _checked_result(fn(*args, **kwargs), api)

        async def guarded_async(*args: Any, **kwargs: Any) -> Any:
            call = _GuardedCall(fn, paths_of(args, kwargs), may_skip=skips)
            with call:
                async with acquire(call.paths):
                    call.may_skip = False
                    return _checked_result(await fn(*args, **kwargs), api)

        return cast(F, functools.wraps(fn)(guarded if module == "coord.blocking" else guarded_async))

    return decorate


class _GuardedCall:
    """Surrounds one call of `fn`. While `may_skip` is true, it logs and suppresses `WouldBlock`."""

    def __init__(self, fn: Callable[..., Any], paths: list[str], *, may_skip: bool) -> None:
        self._fn = fn
        self.paths = paths
        self.may_skip = may_skip

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> bool:
        is_skipped = self.may_skip and isinstance(error, trio.WouldBlock)
        if is_skipped:
            name = getattr(self._fn, "__qualname__", type(self._fn).__name__)
            logger.info("skipped a call of %s, because the lock %s is busy", name, " or ".join(self.paths))
        return is_skipped


def _check_function(fn: Callable[..., Any], api: str, *, for_threads: bool) -> None:
    layers = fn, inspect.unwrap(fn)
    if any(inspect.isgeneratorfunction(layer) or inspect.isasyncgenfunction(layer) for layer in layers):
        raise TypeError(f"{api} cannot guard the generator {fn!r}: acquire in its body instead")
    if for_threads:
        check_synchronous(fn, f"{api} with a blocking client")
    elif not any(map(inspect.iscoroutinefunction, layers)):
        raise TypeError(f"{api} requires an `async def` function, got {fn!r}: use a blocking client")


def _checked_result(result: object, api: str) -> object:
    """Reject a generator or coroutine that another decorator has hidden from `_check_function`."""
    if inspect.iscoroutine(result):
        result.close()  # avoids the warning that it was never awaited
    elif not inspect.isgenerator(result) and not inspect.isasyncgen(result):
        return result
    raise TypeError(f"{api} cannot guard {result!r}, which would run after the release: return its result")
