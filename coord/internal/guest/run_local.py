"""`RunLocal`: a variable with a separate value in each trio run, for use as an attribute of an object.

trio keeps each `RunVar` and its value until the run ends, so a `RunVar` suits only module level. The value of
a `RunLocal` is freed when the run ends or when the variable is freed, even if the value refers to it.
"""

from __future__ import annotations

from typing import Any, Final, Generic, TypeVar
from weakref import WeakSet

import trio

T = TypeVar("T")


class RunLocal(Generic[T]):
    """Call the methods only inside a trio run. A pickled or copied variable has no values."""

    def __init__(self) -> None:
        self._values: dict[trio.lowlevel.TrioToken, T] = {}

    def __reduce__(self) -> tuple[type[RunLocal[T]], tuple[()]]:
        return type(self), ()

    def get(self) -> T | None:
        return self._values.get(trio.lowlevel.current_trio_token())

    def set(self, value: T) -> None:
        self._values[trio.lowlevel.current_trio_token()] = value
        _current_cleanup().variables.add(self)

    def clear(self) -> None:
        del self._values[trio.lowlevel.current_trio_token()]


class _Cleanup(trio.abc.Instrument):
    """Clears the variables that have a value in one run, after its last task has ended."""

    def __init__(self) -> None:
        self.variables: Final[WeakSet[RunLocal[Any]]] = WeakSet()

    def after_run(self) -> None:
        for variable in self.variables:
            variable.clear()


_cleanup: Final = trio.lowlevel.RunVar[_Cleanup | None]("cleanup of run-local variables", None)


def _current_cleanup() -> _Cleanup:
    cleanup = _cleanup.get()
    if cleanup is None:
        cleanup = _Cleanup()
        _cleanup.set(cleanup)
        trio.lowlevel.add_instrument(cleanup)
    return cleanup
