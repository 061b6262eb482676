"""`with_lock` and its relatives: decorators that run each call of a function under a lock or a permit.

A format string accepts only values whose text is the same in every process, so that all compute one path.
Equal values have the same text, because an instance of a subclass is formatted as its plain value.

A block may lock a key with or without `znode_name`, so a call takes both paths if they differ (`lock_pair`).

`call_binding` finds the parameters that the arguments of a call belong to, with the help of `wrapper_source`.
"""

from __future__ import annotations

import functools
import inspect
import re
import sys
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from contextvars import copy_context
from datetime import date, datetime
from functools import partial
from string import Formatter
from typing import Any, ParamSpec, TypeVar, cast
from uuid import UUID

import trio

from coord import Client
from coord.internal.api.callbacks import check_synchronous, signature_of
from coord.internal.guest.safe_logger import SafeLogger
from coord.recipes.base.names import checked_path
from coord.recipes.base.znode_names import LENGTH_MAX, znode_name
from coord.recipes.decorators.call_binding import ADVICE, CallBinder
from coord.recipes.decorators.lock_pair import LockPair
from coord.recipes.lock import Lock
from coord.recipes.semaphore.declared_limit import DeclaredLimit
from coord.recipes.semaphore.layout import whole_number
from coord.recipes.semaphore.semaphore import Semaphore
from coord.wire.paths import is_valid_name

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
        _check_path(path, signature_of(fn), api)
        paths_of = _resolver(fn, path, adds_plain_path=adds_plain_path)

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


def _resolver(fn: Callable[..., Any], path: Any, *, adds_plain_path: bool) -> Callable[[Any, Any], list[str]]:
    """Return a function that turns a caller's arguments into the one or two paths that the call takes."""
    if isinstance(path, str) and "{" not in path and "}" not in path:  # it needs no arguments
        return lambda args, kwargs: [path]
    signature = signature_of(fn)
    names = _names_for_function(path, signature) if callable(path) else _names_in(path)
    binder = CallBinder(fn, signature.parameters if callable(path) else _names_in(path))

    def resolve(args: tuple[Any, ...], kwargs: dict[str, Any]) -> list[str]:
        bound = binder.bind(args, kwargs)
        if names is None:
            return [copy_context().run(path, *bound.args, **bound.kwargs)]
        if missing := [name for name in names if name not in bound.arguments]:
            raise TypeError(f"the path needs the argument {missing[0]!r}, which is missing: {ADVICE}")
        if callable(path):
            return [copy_context().run(partial(path, **bound.arguments))]
        encoded = _PathFormatter().vformat(path, (), bound.arguments)
        plain = _plain_path(path, bound.arguments) if adds_plain_path else None
        return [encoded] if plain is None or plain == encoded else [encoded, plain]

    return resolve


def _plain_path(path: str, arguments: Mapping[str, Any]) -> str | None:
    """Format `path` without encoding its values. Returns None if a call must not lock the result."""
    formatter = _PlainFormatter()
    plain = formatter.vformat(path, (), arguments)
    # A value with "%" can be the encoding of another value, whose lock it must not share.
    # A long value can be a token, which the encoded path hides behind a hash.
    if any("%" in text or len(text) > LENGTH_MAX or not is_valid_name(text) for text in formatter.texts):
        return None
    return plain


def _names_in(path: str) -> list[str]:
    """Return the parameters that the fields of a format string refer to."""
    fields = (field for _, field, _, _ in Formatter().parse(path) if field is not None)
    return [re.split(r"[.\[]", field)[0] for field in fields]


def _names_for_function(path: Callable[..., Any], signature: inspect.Signature) -> list[str] | None:
    """Return the parameters that a path function takes by name, or None if it must take them by position."""
    try:
        path_signature = signature_of(path)
        path_signature.bind(**signature.parameters)
    except (TypeError, ValueError):  # the names differ, or a function that is written in C has no signature
        return None
    if any(map(_is_variadic, signature.parameters.values())):
        return None
    parameters = path_signature.parameters.values()
    names = [parameter.name for parameter in parameters if not _is_variadic(parameter)]
    takes_var_args = any(parameter.kind is parameter.VAR_POSITIONAL for parameter in parameters)
    return None if takes_var_args or not signature.parameters.keys() >= set(names) else names


def _is_variadic(parameter: inspect.Parameter) -> bool:
    return parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)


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


def _check_path(path: object, signature: inspect.Signature, api: str) -> None:
    if not isinstance(path, str):
        check_synchronous(path, f"a path of {api} that is not a string")
        return
    parts = list(Formatter().parse(path))
    checked_path("".join(text if field is None else f"{text}{{{field}}}" for text, field, _, _ in parts))
    for name in _names_in(path):
        if name not in signature.parameters:
            raise ValueError(f"{{{name}}} in {path!r} must name one of the parameters {signature}")


class _PathFormatter(Formatter):
    def get_field(self, field_name: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        value, key = super().get_field(field_name, args, kwargs)
        if not isinstance(value, (str, int, UUID, date)) or isinstance(value, datetime):
            raise TypeError(
                f"{{{field_name}}} in a path must be a str, int, UUID or date, got {type(value).__name__}: "
                "name one of its attributes, or pass a function as the path"
            )
        return value, key

    def convert_field(self, value: Any, conversion: str | None) -> Any:
        return value if conversion is None else super().convert_field(_plain(value), conversion)

    def format_field(self, value: Any, format_spec: str) -> str:
        return znode_name(_formatted(value, format_spec))


class _PlainFormatter(_PathFormatter):
    """Inserts the values without encoding them, and records their `texts`."""

    def __init__(self) -> None:
        self.texts: list[str] = []

    def format_field(self, value: Any, format_spec: str) -> str:
        text = _formatted(value, format_spec)
        self.texts.append(text)
        return text


def _formatted(value: str | int | UUID | date, format_spec: str) -> str:
    """Format the plain value. A subclass formats itself only with a spec that means nothing to its base."""
    is_literal_for_date = isinstance(value, date) and format_spec and "%" not in format_spec
    if not is_literal_for_date:
        with suppress(TypeError, ValueError):
            return format(_plain(value), format_spec)
    return format(value, format_spec)


def _plain(value: str | int | UUID | date) -> str | int | UUID | date:
    """Return the instance of the base class that equals `value`."""
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, int):
        return int.__int__(value)
    if isinstance(value, UUID):
        return UUID(int=value.int)
    return date(value.year, value.month, value.day)
