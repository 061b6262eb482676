"""Lists what programs can import from coord: names, signatures, base classes, fixtures and entry points.

Each entry is one line of text. A signature shows only what a caller depends on, and ``=`` marks an optional
parameter::

    coord.Client.get(path, *, watch=)
    coord.NoNode is a coord.CoordError

Members that a class inherits from Python or from another package are left out, because they differ between
versions of Python. The entry for the base class covers them.
"""

from __future__ import annotations

import ast
import dis
import inspect
import re
import tomllib
from collections.abc import Iterator
from enum import Enum
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

import coord

PACKAGE = Path(coord.__file__).resolve().parent

MODULES = (
    *("coord", "coord.aio", "coord.blocking", "coord.recipes", "recipes"),
    *("coord.testing", "coord.opentelemetry"),
)
"""The public names of these modules are in their ``__all__``."""

NAMES = {
    "coord.contrib.apscheduler": ("OnceExecutor", "current_grant"),
    "coord.contrib.celery": ("Scheduler",),
    "coord.contrib.django.apps": ("CoordConfig",),
    "coord.contrib.django.management.commands.migrate_once": ("Command",),
    "coord.contrib.starlette": ("Clients", "async_client", "blocking_client", "client", "lifespan"),
    # An older version calls this function in the interpreter of a newer one, before it starts a local server.
    "coord.server.disk.code_version": ("installed_version",),
}
"""The public names of modules that have no ``__all__``."""

RUN_AS_MAIN = (
    "coord.__main__",
    "coord.operating.commands.healthcheck",  # by container images
    "coord.operating.commands.local_server",  # by older versions
)

SPECIAL_METHODS = {
    *("__call__", "__await__", "__len__", "__getitem__", "__contains__"),
    *("__enter__", "__aenter__", "__iter__", "__aiter__"),
}


def python_interface() -> Iterator[str]:
    exported = {
        f"{module.__name__}.{name}": getattr(module, name)
        for module in map(import_module, filter(exists, MODULES))
        for name in module.__all__
    }
    for module in map(import_module, filter(exists, NAMES)):
        names = [name for name in NAMES[module.__name__] if hasattr(module, name)]
        exported |= {f"{module.__name__}.{name}": getattr(module, name) for name in names}
    for name, value in exported.items():
        if inspect.isclass(value):
            yield from _class(name, value)
            yield from (f"{name} is a {base}" for base in _bases(name, value, exported))
        else:
            yield name + _signature(value)
    for module_name in filter(exists, RUN_AS_MAIN):
        if re.search(r"^if __name__ == .__main__.:", _source(module_name), re.MULTILINE):
            yield f"python -m {module_name}"
    yield from _pytest_plugin()
    yield from _package_metadata()


def exists(module: str) -> bool:
    """Return whether the imported coord has this module. An editable installation may offer another one."""
    path = PACKAGE.parent.joinpath(*module.split("."))
    return path.is_dir() or path.with_suffix(".py").exists()


def _source(module: str) -> str:
    return Path(find_spec(module).origin).read_text(encoding="utf-8")


def _is_ours(value: object) -> bool:
    return getattr(value, "__module__", "").partition(".")[0] in ("coord", "recipes")


def _class(name: str, cls: type) -> Iterator[str]:
    if issubclass(cls, Enum):
        yield name
        for member, value in cls.__members__.items():
            yield f"{name}.{member}"
            yield f"{name}.{member} == {value.value!r}"
    else:
        constructor = next(base for base in cls.__mro__ if {"__init__", "__new__"} & vars(base).keys())
        yield name + (_signature(cls) if _is_ours(constructor) else "")
    for base in filter(_is_ours, cls.__mro__):
        for member in {*vars(base), *_attributes(base)}:
            if not member.startswith("_") or member in SPECIAL_METHODS:
                yield f"{name}.{member}{_signature(getattr(cls, member, None))}"


def _attributes(cls: type) -> Iterator[str]:
    """Yield the attributes that only instances have: annotated fields, and those that `__init__` assigns."""
    yield from getattr(cls, "__dataclass_fields__", ())
    if inspect.isfunction(init := vars(cls).get("__init__")):
        yield from (step.argval for step in dis.get_instructions(init) if step.opname == "STORE_ATTR")


def _bases(name: str, cls: type, exported: dict[str, object]) -> Iterator[str]:
    """Yield the base classes that a program can name in ``except`` or `isinstance`."""
    module = name.rpartition(".")[0]
    for base in cls.__mro__[1:-1]:
        if base.__module__ in ("builtins", "trio"):
            yield f"{base.__module__}.{base.__name__}".removeprefix("builtins.")
    for other, value in exported.items():
        if other.rpartition(".")[0] in (module, "coord") and any(value is base for base in cls.__mro__[1:]):
            yield other


def _signature(value: object) -> str:
    """Return the parameters in parentheses, or "" for a value that is not a function or a class."""
    if not (inspect.isroutine(value) or inspect.isclass(value)):
        return ""
    try:
        parameters = inspect.signature(value).parameters.values()
    except ValueError:  # a built-in function
        return ""
    words: list[str] = []
    for parameter in parameters:
        if parameter.name == "self":
            continue
        if parameter.kind is parameter.KEYWORD_ONLY and not {"*", "*args"} & {*words}:
            words.append("*")
        if parameter.kind is parameter.VAR_POSITIONAL:
            words.append("*args")
        elif parameter.kind is parameter.VAR_KEYWORD:
            words.append("**kwargs")
        else:
            name = "_" if parameter.kind is parameter.POSITIONAL_ONLY else parameter.name
            words.append(name if parameter.default is parameter.empty else f"{name}=")
    return f"({', '.join(words)})"


def _pytest_plugin() -> Iterator[str]:
    for plugin in map(import_module, ("pytest_coord", "pytest_coord.trio_fixtures")):
        yield from (f"fixture {name}" for name in dir(plugin) if re.fullmatch("coord_[a-z_]+", name))
    # The marker `coord`, the option `coord_settings` and `embedded_server` accept these as keywords.
    yield from (
        f"server setting {name}"
        for name in inspect.signature(import_module("coord.config").Config).parameters
    )


def _package_metadata() -> Iterator[str]:
    project = tomllib.loads((PACKAGE.parent / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    for extra in project["optional-dependencies"].keys() - {"dev", "docs", "nightly", "test"}:
        yield f"extra {extra}"
    for group, entries in {"console_scripts": project["scripts"], **project["entry-points"]}.items():
        for name, target in entries.items():
            yield f"entry point {group} {name}"
            # An installed script, and the metadata of an editable installation, keep the old target.
            module, _, function = target.partition(":")
            if exists(module) and (not function or function in _top_level_names(module)):
                yield f"entry point target {target}"


def _top_level_names(module: str) -> set[str]:
    """Read the source instead of importing it, because the module may need PyTorch."""
    body = ast.parse(_source(module)).body
    imported = [name for node in body if isinstance(node, ast.ImportFrom) for name in node.names]
    defined = {node.name for node in body if isinstance(node, ast.FunctionDef)}
    return defined | {name.asname or name.name for name in imported}
