"""Decorators that tell `coord.bridge` how to translate a class or a method for threads and asyncio.

Each decorator sets an attribute and returns the object that it was given, so it adds no cost to a call. The
markers are not in the bridge, because the client and the recipes must not import it. A marker
on a class also applies to its subclasses, unless its docstring says otherwise.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

C = TypeVar("C", bound=type)
F = TypeVar("F", bound=Callable[..., Any])
V = TypeVar("V")


class Marker(Generic[V]):
    """An attribute of functions or classes. An unmarked one has the value `default`."""

    def __init__(self, attribute: str, default: V) -> None:
        self._attribute = attribute
        self._default = default

    def mark(self, target: F, value: V) -> F:
        setattr(target, self._attribute, value)
        return target

    def of(self, target: object) -> V:
        return getattr(target, self._attribute, self._default)

    def declared_by(self, cls: type) -> V:
        """Like `of`, but ignore the base classes."""
        value: V = vars(cls).get(self._attribute, self._default)
        return value


class Flag(Marker[bool]):
    """A marker without arguments, which is its own decorator."""

    def __init__(self, attribute: str) -> None:
        super().__init__(attribute, False)

    def __call__(self, target: F) -> F:
        return self.mark(target, True)


returns_grant: Final = Flag("_returns_grant")
"""Marks a method whose context manager always yields a grant (such as a held lock), or a tuple of grants.

In `coord.blocking`, the method acquires immediately, and its class gets a `release` method.
"""

threading_style: Final = Flag("_threading_style")
"""Marks a coroutine method that acquires something, and has the parameters `wait` and `timeout`.

In `coord.blocking`, the method also accepts the arguments of `threading.Lock.acquire`.
"""

thread_safe: Final = Flag("_thread_safe")
"""Marks a synchronous method, or the getter of a property, that any thread may call.

The bridge runs it in the caller's thread, so that an event loop does not wait for a busy trio thread. It
passes the arguments unchanged, so they must be plain values.
"""

can_be_lost: Final = Flag("_can_be_lost")
"""Marks a class that has a thread-safe property `lost`, and a method `ensure` that raises if it is true.

If a block yields an instance that is lost before the caller resumes, the bridge raises that error instead
of starting the body. In `coord.blocking`, repeated checks need no switch to the trio thread.
"""

holds_grant: Final = Flag("_holds_grant")
"""Marks a context manager that holds a grant, and cancels its block if the grant is lost.

`coord.aio` refuses to enter it in a separate task, because the cancellation would not reach the body.
"""

delivers_results_first: Final = Flag("_delivers_results_first")
"""Marks a grant whose loss can follow at once on a call that has succeeded.

In `coord.aio`, the block's task gets the result of that call before it is cancelled.
"""

outlasts_stop_requests: Final = Flag("_outlasts_stop_requests")
"""Marks the class of a callback's argument that has the property `lost`.

In `coord.blocking`, the callback can still make calls after a request to stop, unless that argument is lost.
"""

ignores_stop_requests: Final = Flag("_ignores_stop_requests")
"""Marks a context manager that a callback in `coord.blocking` can enter even if it was asked to stop."""

thread_safe_constructor: Final = Flag("_thread_safe_constructor")
"""Marks a recipe that programs construct for each use, and whose constructor only validates and stores its
arguments.

The bridge runs the constructor in the caller's thread, which saves a thread switch. This does not apply
to subclasses, whose constructors may do more.
"""

ASYNC_CALLBACKS: Final = Marker[frozenset[str]]("_async_callbacks", frozenset())
WHY_NOT_PICKLABLE: Final = Marker("_why_not_picklable", "")
REMEMBERED_ATTRIBUTES: Final = Marker[tuple[str, ...] | None]("_remembered_attributes", None)
_INTERNAL_MEMBERS: Final = Marker[frozenset[str]]("_internal_members", frozenset())


def async_callbacks(*parameters: str) -> Callable[[F], F]:
    """Mark the parameters of a method that take a function that coord awaits.

    The bridge runs such a function in its own thread, or in the caller's event loop. It calls any other
    function in the trio thread.
    """
    return lambda method: ASYNC_CALLBACKS.mark(method, frozenset(parameters))


def not_picklable(reason: str) -> Callable[[C], C]:
    """Mark a recipe whose copy would be wrong, although its client can be pickled. `reason` says why."""
    return lambda cls: WHY_NOT_PICKLABLE.mark(cls, reason)


def remembers_calls(*attributes: str) -> Callable[[C], C]:
    """Mark a recipe that learns from its calls. Its equal copies in one process share `attributes`, or the
    whole object if none is given.

    This does not apply to subclasses, whose further state and arguments are unknown.
    """
    return lambda cls: REMEMBERED_ATTRIBUTES.mark(cls, attributes)


def internal_members(*names: str) -> Callable[[C], C]:
    """Mark the methods, properties and attributes of a class that are public only for other modules of coord.

    The proxies of the class and of its subclasses hide them.
    """
    return lambda cls: _INTERNAL_MEMBERS.mark(cls, frozenset(names))


def internal_members_of(cls: type) -> frozenset[str]:
    """Return the names that are marked with `internal_members` on `cls` or on a base class."""
    return frozenset(name for base in cls.__mro__ for name in _INTERNAL_MEMBERS.declared_by(base))


if TYPE_CHECKING:
    status_property = property
else:

    class status_property(property):  # noqa: N801  # lowercase because it is a decorator, like `property`
        """A property with a plain value that any thread may read, also in a forked child.

        The bridge reads it without the trio thread. An assignment hides it, because programs have kept their
        own attribute of the same name.
        """

        def __get__(self, instance: Any, owner: type | None = None) -> Any:
            own = getattr(instance, "__dict__", {})
            return own[self.fget.__name__] if self.fget.__name__ in own else super().__get__(instance, owner)

        def __set__(self, instance: Any, value: Any) -> None:
            instance.__dict__[self.fget.__name__] = value

        def __delete__(self, instance: Any) -> None:
            instance.__dict__.pop(self.fget.__name__, None)
