"""Finds the parameters that the arguments of a decorated function's call belong to.

A decorator that uses `functools.wraps` reports the signature of the function below it, even if it inserts an
argument. Positional arguments then reach other parameters than that signature says. If a call could be
shifted in this way, the decorator's source decides whether it is passed on or refused. If the source does not
tell, the call passes its last positional argument by keyword, so that Python refuses it if it is shifted.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Collection
from functools import cached_property
from inspect import BoundArguments, Parameter, Signature
from typing import Any, Final, NamedTuple

from coord.recipes.base.wrapper_source import argument_shift

ADVICE: Final = "pass the arguments by keyword, or put this decorator below the one that changes them"

_RECEIVERS: Final = ("self", "cls")
_ANY_ARGUMENTS: Final = inspect.signature(lambda *args, **kwargs: None)


class Call(NamedTuple):
    """The arguments to pass on. As a context manager, it explains the error that `moved` can cause."""

    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    moved: str = ""
    """The parameter whose argument was moved from `args` to `kwargs`, if any."""

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, TypeError) and f"multiple values for argument {self.moved!r}" in str(error):
            error.add_note(f"another decorator inserts an argument, so the lock's path is unknown: {ADVICE}")


class CallBinder:
    """Binds the calls of `fn`. The parameters in `needed` must get the values that `fn` will see."""

    def __init__(self, fn: Callable[..., Any], needed: Collection[str]) -> None:
        self._fn = fn
        self._signature = inspect.signature(fn)
        self._is_wrapper = hasattr(fn, "__wrapped__")
        self._names = _positional_names(self._signature)
        self._needed = {
            name
            for name in needed
            if name not in _RECEIVERS and self._signature.parameters[name].kind is not Parameter.KEYWORD_ONLY
        }
        try:
            outer = inspect.signature(fn, follow_wrapped=False)
        except ValueError:  # a wrapper that is written in C may have no signature
            outer = _ANY_ARGUMENTS
        self._outer_names = _positional_names(outer)
        self._takes_keywords = _has_kind(outer, Parameter.VAR_KEYWORD)
        self._has_var_args = _has_kind(self._signature, Parameter.VAR_POSITIONAL)

    def bind(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[BoundArguments, Call]:
        """Return the arguments by parameter, with defaults, and the call to make. Raises TypeError if the
        arguments do not fit, or if their parameters cannot be known."""
        call, outer_names = Call(args, kwargs), self._outer_names[: len(args)]
        wrapper_names_them = len(outer_names) == len(args) and set(outer_names) <= set(self._names)
        if not self._is_wrapper:
            bound = self._signature.bind(*args, **kwargs)
        elif wrapper_names_them and outer_names != self._names[: len(args)]:
            bound = self._signature.bind_partial(**dict(zip(outer_names, args, strict=True)), **kwargs)
        else:
            bound = self._signature.bind_partial(*args, **kwargs)
            if not wrapper_names_them and self._may_be_shifted(call):
                call = self._protect(call)
        bound.apply_defaults()
        return bound, call

    @cached_property
    def _shift(self) -> int | None:
        return argument_shift(self._fn)

    def _may_be_shifted(self, call: Call) -> bool:
        given, remaining = self._names[: len(call.args)], self._names[len(call.args) :]
        if self._needed <= call.kwargs.keys() or (len(call.args) == 1 and given[:1] in (["self"], ["cls"])):
            return False
        has_room = remaining[0] not in call.kwargs if remaining else self._has_var_args
        may_drop_one = len(call.args) > len(self._outer_names) > 0 and self._outer_names[0] not in given
        in_place = {
            name for name, outer in zip(self._names, self._outer_names, strict=False) if name == outer
        }
        if not (has_room or may_drop_one) or self._needed <= in_place:
            return False
        if self._shift is not None:
            return self._shift != 0
        first = [name for name in self._names if name not in _RECEIVERS][:1]
        return may_drop_one or not self._needed <= set(
            first
        )  # a program rarely locks on an inserted argument

    def _protect(self, call: Call) -> Call:
        last = len(call.args) - 1
        if self._shift is None and self._takes_keywords and len(self._outer_names) <= last < len(self._names):
            name = self._names[last]
            if self._signature.parameters[name].kind is Parameter.POSITIONAL_OR_KEYWORD:
                return Call(call.args[:last], {name: call.args[last], **call.kwargs}, name)
        raise TypeError(
            f"cannot tell which of the parameters {self._signature} the positional arguments reach, because "
            f"another decorator may change them: {ADVICE}"
        )


def _positional_names(signature: Signature) -> list[str]:
    kinds = Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD
    return [name for name, parameter in signature.parameters.items() if parameter.kind in kinds]


def _has_kind(signature: Signature, kind: object) -> bool:
    return any(parameter.kind is kind for parameter in signature.parameters.values())
