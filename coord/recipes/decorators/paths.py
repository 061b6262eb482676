"""Checks the `path` of a decorator, and computes the paths that one call takes from its arguments.

A format string accepts only values whose text is the same in every process, so that all compute one path.
Equal values have the same text, because an instance of a subclass is formatted as its plain value.

A block may lock a key with or without `znode_name`, so a call takes both paths if they differ (`lock_pair`).

`call_binding` finds the parameters that the arguments of a call belong to, with the help of `wrapper_source`.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from contextvars import copy_context
from datetime import date, datetime
from functools import partial
from string import Formatter
from typing import Any
from uuid import UUID

from coord.internal.api.callbacks import check_synchronous, signature_of
from coord.recipes.base.names import checked_path
from coord.recipes.base.znode_names import LENGTH_MAX, znode_name
from coord.recipes.decorators.call_binding import ADVICE, CallBinder
from coord.wire.paths import is_valid_name


def check_path(path: object, signature: inspect.Signature, api: str) -> None:
    if not isinstance(path, str):
        check_synchronous(path, f"a path of {api} that is not a string")
        return
    parts = list(Formatter().parse(path))
    checked_path("".join(text if field is None else f"{text}{{{field}}}" for text, field, _, _ in parts))
    for name in _names_in(path):
        if name not in signature.parameters:
            raise ValueError(f"{{{name}}} in {path!r} must name one of the parameters {signature}")


def path_resolver(
    fn: Callable[..., Any], path: Any, *, adds_plain_path: bool
) -> Callable[[Any, Any], list[str]]:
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
