"""What programs written for coord rely on: names, arguments, commands, flags, keys of zoo.cfg, fixtures.

`described()` lists it for the coord that is imported, `broken(released, now)` says what a program written for
`released` would miss. `tests/repository/released` has the list of each released version::

    PYTHONPATH=RELEASED-CHECKOUT python tests/repository/released/public_api.py > VERSION.json
"""

from __future__ import annotations

import inspect
import io
import json
import re
from collections.abc import Iterator
from contextlib import redirect_stdout, suppress
from importlib import import_module
from typing import Any

MODULES = ("coord", "coord.aio", "coord.blocking", "coord.testing", "recipes")
SPECIAL = {"__init__", "__call__", "__enter__", "__aenter__", "__iter__", "__aiter__", "__await__", "__len__"}
PROGRAMS = ("serve", "ensemble", "restore", "inspect", "salvage", "migrate", "demo")

Parameter = tuple[str, str, bool]
"""name, kind, and whether it may be left out"""


def described() -> dict[str, Any]:
    """By name: the parameters of what can be called, None for what cannot."""
    found: dict[str, Any] = {}
    for module in map(import_module, MODULES):
        for name in module.__all__:
            found |= dict(_entries(f"{module.__name__}.{name}", getattr(module, name)))
    found |= {f"zoo.cfg {key}": None for key in _keys()}
    found |= {f"fixture {name}": None for name in _fixtures()}
    for command in ("", *_commands(), *PROGRAMS):
        found |= {f"$ coord {command} {flag}": None for flag in _flags(command)}
    return found


def _entries(name: str, thing: Any) -> Iterator[tuple[str, Any]]:
    if inspect.isclass(thing):
        yield name, None
        for member in dir(thing):
            if not member.startswith("_") or member in SPECIAL:
                with suppress(AttributeError):
                    yield f"{name}.{member}", _parameters(getattr(thing, member))
    else:
        yield name, _parameters(thing)


def _parameters(thing: Any) -> list[Parameter] | None:
    if not callable(thing):
        return None
    try:
        signature = inspect.signature(thing)
    except (TypeError, ValueError):
        return None
    optional = inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD
    return [
        (one.name, one.kind.name, one.default is not one.empty or one.kind in optional)
        for one in signature.parameters.values()
    ]


def _keys() -> list[str]:
    return sorted(import_module("coord.config.keys").KEYS)


def _fixtures() -> list[str]:
    plugins = map(import_module, ("pytest_coord", "pytest_coord.trio_fixtures"))
    return sorted(name for plugin in plugins for name in dir(plugin) if re.match("coord_[a-z_]+$", name))


def _commands() -> list[str]:
    listed = re.findall(r"^  ([a-zA-Z]+)  ", _help(""), re.MULTILINE)
    return sorted(set(listed) - set(PROGRAMS))


def _flags(command: str) -> list[str]:
    return sorted(set(re.findall(r"(?<![\w-])--?[a-zA-Z][\w-]*", _help(command))))


def _help(command: str) -> str:
    shown = io.StringIO()
    with redirect_stdout(shown), suppress(SystemExit):
        import_module("coord.__main__").run([*filter(None, [command]), "--help"])
    return shown.getvalue()


def broken(released: dict[str, Any], now: dict[str, Any]) -> list[str]:
    """What a program written for `released` would miss."""
    missing = [f"{name} is gone" for name in released if name not in now]
    for name, before in released.items():
        if before is not None and name in now:
            missing += [f"{name}: {fault}" for fault in _faults(before, now[name])]
    return missing


def _for_callers(parameters: list[Parameter]) -> list[Parameter]:
    """Without what no caller names: `self`, and what `*` and `**` are called. Both differ between versions of
    Python, in what classes inherit from its own."""
    return [
        (kind if kind.startswith("VAR") else name, kind, optional)
        for name, kind, optional in parameters
        if name != "self"
    ]


def _faults(before: list[Parameter], after: list[Parameter] | None) -> Iterator[str]:
    if after is None:
        yield "it cannot be called any more"
        return
    before, after = _for_callers(before), _for_callers(after)
    there = {name: (kind, optional) for name, kind, optional in after}
    takes_any = any(kind == "VAR_KEYWORD" for _, kind, _ in after)
    for name, kind, optional in before:
        if name not in there:
            if not (takes_any and kind in ("KEYWORD_ONLY", "POSITIONAL_OR_KEYWORD")):
                yield f"it takes no {name}"
        elif optional and not there[name][1]:
            yield f"{name} must be given"
        elif kind != there[name][0] and (kind, there[name][0]) != ("KEYWORD_ONLY", "POSITIONAL_OR_KEYWORD"):
            yield f"{name} was {kind}, and is {there[name][0]}"
    for name, (_, optional) in there.items():
        if not optional and name not in {one for one, _, _ in before}:
            yield f"{name} must be given, too"
    by_position = [name for name, kind, _ in before if kind.startswith("POSITIONAL")]
    now = [name for name, kind, _ in after if kind.startswith("POSITIONAL")]
    if now[: len(by_position)] != by_position and not any(name not in there for name in by_position):
        yield f"its arguments had the order {by_position}, and have {now}"


if __name__ == "__main__":
    lines = [f"{json.dumps(name)}: {json.dumps(entry)}" for name, entry in sorted(described().items())]
    print("{", ",\n".join(lines), "}", sep="\n")
