"""Errors for programs that mix up the APIs for trio, asyncio, threads and kazoo. Each says what to write.

Each kind of mistake has one technique:

- A descriptor in place of the special method rejects the wrong kind of ``with`` statement.
- `name_with_advice` adds advice to Python's error for a loop over a context manager.
- `hint_for` answers a wrongly guessed attribute.
- `missing_name_error` answers an import from the wrong package.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable
from contextlib import _AsyncGeneratorContextManager
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final, NoReturn, TypeVar, cast

C = TypeVar("C", bound=type)
F = TypeVar("F", bound=Callable[..., Any])

ASYNC_WITH_ADVICE: Final = "requires `async with`; in threads, use `coord.blocking`"
_PLAIN_WITH_ADVICE: Final = "requires a plain `with`; in asyncio, use `coord.aio`"
GET_CHILDREN_ADVICE: Final = "use `zk.children(path)`"

# These are the methods that `with` and `async with` look up first.
_WITH_METHOD: Final = "__exit__" if sys.version_info >= (3, 14) else "__enter__"
_ASYNC_WITH_METHOD: Final = "__aexit__" if sys.version_info >= (3, 14) else "__aenter__"


# -- the wrong kind of `with` statement -----------------------------------------------------------------


class WrongWithStatement(TypeError, AttributeError):
    """``with`` was used in place of ``async with`` or the reverse, or on an object that supports neither."""


class _MissingMethod:
    """A special method whose lookup raises an error with advice. The error is an AttributeError, too, so a
    library that accepts both kinds of context manager still finds only the right methods.

    It also hides the method of a user's mixin, through which a block would run without its lock.
    """

    def __init__(self, advice: str) -> None:
        self._advice = advice

    def __get__(self, manager: object, owner: type) -> NoReturn:
        if manager is not None and (note_misuse := getattr(owner, "_note_misuse", None)):
            note_misuse(manager)
        raise WrongWithStatement(f"{owner.__name__} {self._advice}")


WITH_HINT: Final = {_WITH_METHOD: _MissingMethod(ASYNC_WITH_ADVICE)}
"""Class attributes that reject a plain ``with`` statement."""
ASYNC_WITH_HINT: Final = {_ASYNC_WITH_METHOD: _MissingMethod(_PLAIN_WITH_ADVICE)}
"""Class attributes that reject an ``async with`` statement."""


class AsyncWithOnly:
    """A mixin that makes a plain ``with`` statement raise a TypeError that asks for ``async with``."""

    vars().update(WITH_HINT)


class NoBlockHint:
    """Like `_MissingMethod`, for a class that is no context manager. A user's mixin can make it one."""

    def __init__(self, name: str, advice: str) -> None:
        self._name = name
        self._advice = advice

    def __get__(self, instance: object, owner: type) -> Any:
        for base in owner.__mro__:
            method = vars(base).get(self._name)
            if method is not None and not isinstance(method, NoBlockHint):
                return method.__get__(instance, owner)
        raise WrongWithStatement(f"{owner.__name__} is not a context manager: {self._advice}")


def hint_for_with(advice: str) -> Callable[[C], C]:
    """Make a class reject both ``with`` and ``async with``. `advice` names the remedy."""

    def decorate(cls: C) -> C:
        for name in (_WITH_METHOD, _ASYNC_WITH_METHOD):
            setattr(cls, name, NoBlockHint(name, advice))
        return cls

    return decorate


# -- a context manager that was not entered -------------------------------------------------------------


def name_with_advice(name: str, with_statement: str) -> str:
    """Return a name for the class of a context manager. Python's error for a loop over an instance quotes it.
    An `__iter__` or `__aiter__` method cannot give this advice, because the instance would seem iterable."""
    return f"{name} (enter it with `{with_statement} … as result:`)"


class WatchBlock(_AsyncGeneratorContextManager[Any]):
    """A context manager that yields an iterator, and is easily mistaken for that iterator."""


WatchBlock.__name__ = name_with_advice("WatchBlock", "async with")


def with_block_class(block_class: type[_AsyncGeneratorContextManager[Any]]) -> Callable[[F], F]:
    """Return a decorator that goes above `asynccontextmanager`, and makes it create a `block_class`."""

    def decorate(method: F) -> F:
        generator_function = vars(method)["__wrapped__"]

        @functools.wraps(generator_function)
        def make_block(*args: Any, **kwargs: Any) -> object:
            return block_class(generator_function, args, kwargs)

        return cast("F", make_block)

    return decorate


# -- wrong names and arguments --------------------------------------------------------------------------


def hint_for(wrong_name: str, advice: str) -> Callable[[C], C]:
    """Make a class give `advice` if a program guesses the attribute `wrong_name`.

    Type checkers do not see the added `__getattr__`, so they still report unknown attributes.
    """

    def decorate(cls: Any) -> Any:
        def look_up(self: Any, name: str) -> object:
            inherited = getattr(super(cls, self), "__getattr__", self.__getattribute__)  # of a user's mixin
            try:
                return inherited(name)
            except AttributeError:
                if name != wrong_name or hasattr(type(self), name):  # a user's property may have failed
                    raise
                message = f"{type(self).__name__!r} object has no attribute {name!r}: {advice}"
                # The error has no `obj`, so Python suggests no other name.
                raise AttributeError(message, name=name) from None

        # `help` shows the function as an ordinary method of the class.
        look_up.__name__ = "__getattr__"
        look_up.__qualname__ = f"{cls.__qualname__}.__getattr__"
        look_up.__module__ = cls.__module__
        del look_up.__annotations__["self"]
        cls.__getattr__ = look_up
        return cls

    return decorate


def invalid_watch_error(watch: object) -> TypeError:
    """Return the error for a `watch` argument that is not a `Watch`, such as kazoo's callback."""
    return TypeError(
        f"watch must be a Watch, got {type(watch).__name__}: pass the object from "
        "`with zk.watch() as watch:` and call `watch.wait()`, or iterate over `zk.watch_data(path)` or "
        "`zk.watch_children(path)`"
    )


def missing_name_error(package: str, name: str, other_package: str) -> ImportError | AttributeError:
    """Return the error that the `__getattr__` of `package` raises for an unknown name. If `other_package`
    exports the name, the error says where to import it from.

    An import statement would discard the message of an AttributeError, so it then gets an ImportError. Other
    callers, such as `hasattr`, need the AttributeError.
    """
    message = f"module {package!r} has no attribute {name!r}"
    if not name.isidentifier() or name.startswith("_") or find_spec(f"{package}.{name}") is not None:
        return AttributeError(message)  # importing a submodule must not import the other package
    if name not in getattr(import_module(other_package), "__all__", ()):
        return AttributeError(message)
    advice = f"use `coord.blocking` for threads, `coord.aio` for asyncio or `{other_package}` for trio"
    caller = sys._getframe(1).f_back
    if caller is not None and caller.f_code.co_name == "_handle_fromlist":  # a function of importlib
        return ImportError(f"cannot import name {name!r} from {package!r}: {advice}", name=package)
    return AttributeError(f"{message}: {advice}")
