"""Generates the index of the public API for `docs.reference_pages`.

The text must not depend on the version of Python or of a dependency. It therefore has no annotations, no
repr of an arbitrary object, and no docstring or member that was defined outside coord.
"""

from __future__ import annotations

import ast
import inspect
import re
import sys
from collections.abc import Iterable, Iterator
from enum import Enum
from functools import cache
from importlib import import_module
from itertools import pairwise
from types import ModuleType
from typing import Any

import coord
import recipes
from coord import blocking
from coord.internal.api.proxy_markers import internal_members_of
from docs.extensions.api import constant_docstring, export_groups, public_names

MODULES = (
    "coord",
    "recipes",
    "coord.testing",
    "coord.blocking",
    "coord.aio",
    "coord.opentelemetry",
)
_MIRRORED = frozenset({*coord.__all__, *recipes.__all__})
_UNMARKED: dict[type, tuple[str, ...]] = {coord.Client: ("SINGLES",), coord.Janitor: ("run",)}
"""Internal members that are not marked with `internal_members`."""


def api_index() -> str:
    """Return a section for each module, without the names that an earlier section has."""
    modules = [import_module(name) for name in MODULES]
    parts = []
    for module in modules:
        omitted = () if module in (coord, recipes) else _MIRRORED
        parts.append(f"## `{module.__name__}`")
        for heading, names in (export_groups(module) or {"": sorted(public_names(module))}).items():
            lines = [line for name in names if name not in omitted for line in _entry(module, name)]
            if heading and lines:
                parts.append(f"### {heading}")
            parts.append("\n".join(lines))
    return "\n\n".join(filter(None, parts))


def additions_for_threads() -> str:
    """Return the methods and parameters, except `timeout`, that only the classes of `coord.blocking` have."""
    lines = []
    for name in sorted(_MIRRORED):
        original, proxy = _public()[name], getattr(blocking, name, None)
        if inspect.isclass(original) and proxy not in (None, original):
            members = [member for member in dir(proxy) if member[0] != "_"]
            lines += filter(None, (_addition(original, proxy, member) for member in members))
    return "\n".join(lines)


def _addition(original: type, proxy: type, name: str) -> str:
    """Return an item if the proxy's method is new or has new parameters, and otherwise an empty string."""
    method = getattr(proxy, name)
    base = _public_base(original)
    is_inherited = base is not None and getattr(getattr(blocking, base.__name__), name, None) is method
    if is_inherited or not inspect.isfunction(method):
        return ""
    title = f"`{original.__name__}.{_call(name, method)}`"
    if not hasattr(original, name):
        return _item(title, method.__doc__ or f"The equivalent of `a{name}`.")
    known = {"self", "timeout", *inspect.signature(getattr(original, name)).parameters}
    added = [parameter for parameter in inspect.signature(method).parameters if parameter not in known]
    return _item(title, f"It also takes {_listed(added)}.") if added else ""


def exception_hierarchy() -> str:
    """Return the exceptions of `coord` and `recipes` as a nested list, each below its first public base."""
    values = [_public()[name] for name in sorted(_MIRRORED)]
    errors = [value for value in values if inspect.isclass(value) and issubclass(value, BaseException)]

    def subtree(parent: type | None, indent: str) -> Iterator[str]:
        for error in errors:
            if _public_base(error) is parent:
                others = [base for base in error.__bases__ if not (parent and issubclass(base, parent))]
                names = _listed(base.__name__ for base in others)
                yield f"{indent}- `{error.__name__}`" + (f" (a subclass of {names})" if others else "")
                yield from subtree(error, indent + "  ")

    return "\n".join(subtree(None, ""))


@cache
def _public() -> dict[str, Any]:
    """Return all public objects by name. A mirrored name stands for the object of `coord` or `recipes`."""
    modules = map(import_module, reversed(MODULES))
    return {name: getattr(module, name) for module in modules for name in public_names(module)}


def _public_base(cls: type) -> type | None:
    """Return the nearest base class that has its own entry."""
    bases = (base for base in cls.__mro__[1:] if _is_own(base) and _public().get(base.__name__) is base)
    return next(bases, None)


def _entry(module: ModuleType, name: str) -> list[str]:
    value = getattr(module, name)
    if not (inspect.isclass(value) or inspect.isroutine(value)):
        docstring = constant_docstring(module, name).replace("`\\ ", "`")
        return [_item(f"**`{name}`**", docstring)]
    if not _is_own(value):
        return [_item(f"**`{name}`**", f"The same as `{value.__module__}.{name}`.")]
    if not inspect.isclass(value):
        return [_item(f"**`{_call(name, value)}`**", value.__doc__)]
    title = name + _parameters(value) if _has_public_constructor(value) else name
    item = _item(f"**`{title}`**", _class_docstring(value))
    if (base := _public_base(value)) and not issubclass(value, BaseException):
        item += f" It also has the members of `{base.__name__}`."
    return [item, *(f"  {member}" for member in _members(value))]


def _class_docstring(cls: type) -> str:
    """Return the docstring of a class, or the default message of an exception that has none."""
    docstring = cls.__doc__ or ""
    if docstring.startswith(f"{cls.__name__}("):  # dataclasses and named tuples generate a docstring
        return ""
    if not docstring and (explanation := vars(cls).get("explanation")):
        return f"{explanation[0].upper()}{explanation[1:]}."
    return docstring


def _is_own(value: Any) -> bool:
    return str(getattr(value, "__module__", "")).partition(".")[0] == "coord"


def _has_public_constructor(cls: type) -> bool:
    """Return whether users can instantiate the class: no parameter is private, and no required one has an
    internal type."""
    if issubclass(cls, BaseException | Enum) or getattr(cls, "_is_protocol", False):
        return False
    if not _is_own(inspect.getattr_static(cls, "__init__")) and not hasattr(cls, "_fields"):
        return False
    parameters = inspect.signature(cls).parameters.values()
    if any(each.name.startswith("_") for each in parameters):
        return False
    required = " ".join(str(each.annotation) for each in parameters if each.default is each.empty)
    scope = vars(sys.modules[cls.__module__])
    types = [scope.get(word) for word in re.findall(r"\w+", required) if word not in _public()]
    return not any(inspect.isclass(each) and _is_own(each) for each in types)


def _members(cls: type) -> list[str]:
    """Return the items for the members of a class, except those that its public base class lists."""
    if issubclass(cls, Enum):
        return [f"- Its members are {_listed(cls.__members__)}."]
    base = _public_base(cls)
    inherited = _docstrings(base) if base else {}
    arguments = inspect.signature(cls).parameters if _has_public_constructor(cls) else {}
    lines, stored_arguments = [], []
    for name, docstring in sorted(_docstrings(cls).items()):
        member = getattr(cls, name, None)
        title = _call(name, member) if inspect.isroutine(member) else name
        if name in inherited and docstring == inherited[name]:
            continue
        if name in arguments and not docstring:
            stored_arguments.append(name)
        else:
            lines.append(_item(f"`{title}`", docstring))
    if stored_arguments:
        lines.insert(0, f"- It stores {_listed(stored_arguments)}.")
    return lines


def _docstrings(cls: type) -> dict[str, str]:
    """Return the docstring of each public method, property and attribute, including inherited ones."""
    found: dict[str, str] = {}
    for base in filter(_is_own, reversed(cls.__mro__)):
        for name, docstring in _attributes(base):
            found[name] = docstring or found.get(name, "")
        for name, member in vars(base).items():
            if name[0] != "_" and (inspect.isroutine(member) or isinstance(member, property)):
                found[name] = inspect.getdoc(getattr(cls, name)) or ""
    hidden = {*internal_members_of(cls), *(name for base in cls.__mro__ for name in _UNMARKED.get(base, ()))}
    if {"encode", "read"} <= found.keys():  # the wire format is internal
        hidden |= {"encode", "read"}
    return {name: docstring for name, docstring in found.items() if name[0] != "_" and name not in hidden}


@cache
def _attributes(cls: type) -> list[tuple[str, str]]:
    """Return the attributes that the body or the constructor of a class defines, with their docstrings."""
    definition = ast.parse(inspect.getsource(cls)).body[0]
    assert isinstance(definition, ast.ClassDef)
    statements = list(definition.body)
    for method in definition.body:
        if isinstance(method, ast.FunctionDef) and method.name == "__init__":
            statements += method.body
    attributes = []
    for statement, following in pairwise([*statements, None]):
        match statement:
            case ast.AnnAssign(target=target) | ast.Assign(targets=[target]):
                owner, _, name = ast.unparse(target).rpartition(".")
                if owner == "self" or statement in definition.body:
                    attributes.append((name, _string(following)))
    return attributes


def _string(statement: ast.stmt | None) -> str:
    """Return the text of a statement that is a string literal, and otherwise an empty string."""
    match statement:
        case ast.Expr(value=ast.Constant(value=str(text))):
            return text
    return ""


def _listed(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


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
