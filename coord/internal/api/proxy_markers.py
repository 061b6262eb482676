"""Decorators that tell `coord.bridge` how to translate a class or a method for threads and asyncio.

Each decorator sets an attribute and returns the object that it was given, so it adds no cost to a call. The
markers are not in the bridge, because the client and the recipes must not import it. A marker
on a class also applies to its subclasses, unless its docstring says otherwise.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

C = TypeVar("C", bound=type)
F = TypeVar("F", bound=Callable[..., Any])


def returns_grant(method: F) -> F:
    """Mark a method whose context manager always yields a grant (such as a held lock), or a tuple of grants.

    In `coord.blocking`, the method acquires immediately, and its class gets a `release` method.
    """
    vars(method)["_returns_grant"] = True
    return method


def is_grant_method(method: object) -> bool:
    return hasattr(method, "_returns_grant")


def threading_style(method: F) -> F:
    """Mark a coroutine method that acquires something, and has the parameters `wait` and `timeout`.

    In `coord.blocking`, the method also accepts the arguments of `threading.Lock.acquire`.
    """
    vars(method)["_threading_style"] = True
    return method


def has_threading_style(method: object) -> bool:
    return hasattr(method, "_threading_style")


def async_callbacks(*parameters: str) -> Callable[[F], F]:
    """Mark the parameters of a method that take a function that coord awaits.

    The bridge runs such a function in its own thread, or in the caller's event loop. It calls any other
    function in the trio thread.
    """

    def mark(method: F) -> F:
        vars(method)["_async_callbacks"] = frozenset(parameters)
        return method

    return mark


def async_callbacks_of(method: object) -> frozenset[str]:
    return getattr(method, "_async_callbacks", frozenset())


def thread_safe(method: F) -> F:
    """Mark a synchronous method, or the getter of a property, that any thread may call.

    The bridge runs it in the caller's thread, so that an event loop does not wait for a busy trio thread.
    """
    vars(method)["_thread_safe"] = True
    return method


def is_thread_safe(method: object) -> bool:
    return hasattr(method, "_thread_safe")


if TYPE_CHECKING:
    status_property = property
else:

    class status_property(property):  # noqa: N801  it is a decorator, and is named like `property`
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


def internal_members(*names: str) -> Callable[[C], C]:
    """Mark the methods, properties and attributes of a class that are public only for other modules of coord.

    The proxies of the class and of its subclasses hide them.
    """
    return lambda cls: _mark_class(cls, "_internal_members", frozenset(names))


def internal_members_of(cls: type) -> frozenset[str]:
    """Return the names that are marked with `internal_members` on `cls` or on a base class."""
    return frozenset(name for base in cls.__mro__ for name in vars(base).get("_internal_members", ()))


def can_be_lost(cls: C) -> C:
    """Mark a class that has a thread-safe property `lost`, and a method `ensure` that raises if it is true.

    If a block yields an instance that is lost before the caller resumes, the bridge raises that error instead
    of starting the body. In `coord.blocking`, repeated checks need no switch to the trio thread.
    """
    return _mark_class(cls, "_can_be_lost")


def is_losable(value: object) -> bool:
    return hasattr(type(value), "_can_be_lost")


def is_marked_losable(cls: type) -> bool:
    """Whether the class itself, and not only a base class, has the marker `can_be_lost`."""
    return "_can_be_lost" in vars(cls)


def holds_grant(cls: C) -> C:
    """Mark a context manager that holds a grant, and cancels its block if the grant is lost.

    `coord.aio` refuses to enter it in a separate task, because the cancellation would not reach the body.
    """
    return _mark_class(cls, "_holds_grant")


def is_grant_holder(value: object) -> bool:
    return hasattr(type(value), "_holds_grant")


def delivers_results_first(cls: C) -> C:
    """Mark a grant whose loss can follow at once on a call that has succeeded.

    In `coord.aio`, the block's task gets the result of that call before it is cancelled.
    """
    return _mark_class(cls, "_delivers_results_first")


def has_results_to_deliver(value: object) -> bool:
    return hasattr(type(value), "_delivers_results_first")


def job_run(cls: C) -> C:
    """Mark the class of the argument that a scheduled job receives. It must have the property `lost`.

    In `coord.blocking`, the job can still make calls after a request to stop, unless its run is lost.
    """
    return _mark_class(cls, "_job_run")


def is_job_run(value: object) -> bool:
    return hasattr(type(value), "_job_run")


def ignores_stop_requests(cls: C) -> C:
    """Mark a context manager that a callback in `coord.blocking` can enter even if it was asked to stop."""
    return _mark_class(cls, "_ignores_stop_requests")


def is_stoppable(value: object) -> bool:
    return not hasattr(type(value), "_ignores_stop_requests")


def thread_safe_constructor(cls: C) -> C:
    """Mark a recipe that programs construct for each use, and whose constructor only validates and stores its
    arguments.

    The bridge runs the constructor in the caller's thread, which saves a thread switch. This does not apply
    to subclasses, whose constructors may do more.
    """
    return _mark_class(cls, "_thread_safe_constructor")


def has_thread_safe_constructor(cls: type) -> bool:
    return "_thread_safe_constructor" in vars(cls)


def not_picklable(reason: str) -> Callable[[C], C]:
    """Mark a recipe whose copy would be wrong, although its client can be pickled. `reason` says why."""
    return lambda cls: _mark_class(cls, "_why_not_picklable", reason)


def why_not_picklable(cls: type) -> str:
    return getattr(cls, "_why_not_picklable", "")


def remembers_calls(*attributes: str) -> Callable[[C], C]:
    """Mark a recipe that learns from its calls. Its equal copies in one process share `attributes`, or the
    whole object if none is given.

    This does not apply to subclasses, whose further state and arguments are unknown.
    """
    return lambda cls: _mark_class(cls, "_remembered_attributes", attributes)


def remembered_attributes_of(cls: type) -> tuple[str, ...] | None:
    """Return the arguments of `remembers_calls`, or None if the class does not have that marker."""
    return vars(cls).get("_remembered_attributes")


def _mark_class(cls: C, attribute: str, value: object = True) -> C:
    type.__setattr__(cls, attribute, value)
    return cls
