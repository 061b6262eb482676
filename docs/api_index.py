"""Generates the index of the public API for `docs.reference_pages`.

The text must not depend on the version of Python or of a dependency. It therefore has no annotations, no
repr of an arbitrary object, and no docstring or member that was defined outside coord.
"""

from __future__ import annotations

import inspect
import re
import sys
from enum import Enum
from importlib import import_module
from types import ModuleType
from typing import Any

import coord
import recipes
from docs.extensions.api import constant_docstring, export_groups, public_names

MODULES = (
    "coord",
    "recipes",
    "coord.errors",
    "coord.testing",
    "coord.blocking",
    "coord.aio",
    "coord.opentelemetry",
)
_MIRRORED = frozenset({*coord.__all__, *recipes.__all__})


def api_index() -> str:
    """Return a section for each module, without the names that an earlier section has."""
    modules = [import_module(name) for name in MODULES]
    public = {name for module in modules for name in public_names(module)}
    parts = []
    for module in modules:
        omitted = () if module in (coord, recipes) else _MIRRORED
        parts.append(f"## `{module.__name__}`")
        for heading, names in (export_groups(module) or {"": sorted(public_names(module))}).items():
            lines = [line for name in names if name not in omitted for line in _entry(module, name, public)]
            if heading and lines:
                parts.append(f"### {heading}")
            parts.append("\n".join(lines))
    return "\n\n".join(filter(None, parts))


def _entry(module: ModuleType, name: str, public: set[str]) -> list[str]:
    value = getattr(module, name)
    if not (inspect.isclass(value) or inspect.isroutine(value)):
        docstring = constant_docstring(module, name).replace("`\\ ", "`")
        return [_item(f"**`{name}`**", docstring)]
    if not _is_own(value):
        return [_item(f"**`{name}`**", f"The same as `{value.__module__}.{name}`.")]
    if not inspect.isclass(value):
        return [_item(f"**`{_call(name, value)}`**", value.__doc__)]
    title = name + _parameters(value) if _has_public_constructor(value, public) else name
    docstring = value.__doc__ or ""
    is_automatic = docstring.startswith(f"{name}(")  # dataclasses and named tuples generate a docstring
    return [_item(f"**`{title}`**", "" if is_automatic else docstring), *_members(value)]


def _is_own(value: Any) -> bool:
    return str(getattr(value, "__module__", "")).partition(".")[0] == "coord"


def _has_public_constructor(cls: type, public: set[str]) -> bool:
    """Return whether users can instantiate the class: no required parameter has an internal type."""
    if issubclass(cls, BaseException | Enum) or getattr(cls, "_is_protocol", False):
        return False
    if not _is_own(inspect.getattr_static(cls, "__init__")) and not hasattr(cls, "_fields"):
        return False
    parameters = inspect.signature(cls).parameters.values()
    required = " ".join(str(each.annotation) for each in parameters if each.default is each.empty)
    scope = vars(sys.modules[cls.__module__])
    types = [scope.get(word) for word in re.findall(r"\w+", required) if word not in public]
    return not any(inspect.isclass(each) and _is_own(each) for each in types)


def _members(cls: type) -> list[str]:
    """Return the items for the documented methods and properties, including inherited ones."""
    names = {name for base in cls.__mro__ if _is_own(base) for name in vars(base) if name[0] != "_"}
    if {"encode", "read"} <= names:  # the wire format is internal
        names -= {"encode", "read"}
    lines = []
    for name in sorted(names):
        member = getattr(cls, name, None)
        function = member.fget if isinstance(member, property) else member
        if not inspect.isroutine(function) or not _is_own(function):
            continue
        if docstring := inspect.getdoc(member):
            title = name if isinstance(member, property) else _call(name, member)
            lines.append("  " + _item(f"`{title}`", docstring))
    return lines


def _call(name: str, function: Any) -> str:
    prefix = "async " if inspect.iscoroutinefunction(function) else ""
    return prefix + name + _parameters(function)


class _Default(str):
    """A default value that a signature shows without quotes."""

    def __repr__(self) -> str:
        return str(self)


def _parameters(function: Any) -> str:
    shown = []
    for parameter in inspect.signature(function).parameters.values():
        if parameter.name != "self":
            default = parameter.default
            text = default if default is parameter.empty else _Default(_format_default(default))
            shown.append(parameter.replace(annotation=parameter.empty, default=text))
    return str(inspect.Signature(shown))


def _format_default(value: object) -> str:
    if isinstance(value, Enum):
        return f"{type(value).__name__}.{value.name}"
    if value is None or isinstance(value, int | float | str | bytes) or value == ():
        return repr(value)
    constants = (
        name for module in (coord, recipes) for name in module.__all__ if getattr(module, name) is value
    )
    return next(constants, "...")


def _item(title: str, docstring: str | None) -> str:
    """Return a list item with the first sentence of the docstring."""
    paragraph = " ".join((docstring or "").strip().partition("\n\n")[0].split()).replace("``", "`")
    sentence = re.split(r"(?<=\.)(?<!e\.g\.)(?<!i\.e\.)(?<!\.\.\.) ", paragraph)[0]
    sentence = re.sub(r"::?$", ".", sentence)
    return f"- {title}: {sentence}" if sentence else f"- {title}"
