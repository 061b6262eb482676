"""Reads in a decorator's source whether it passes its positional arguments on in their places.

The signatures cannot tell, because `functools.wraps` reports that of the function below the decorator.
"""

from __future__ import annotations

import ast
import functools
import inspect
import linecache
from collections.abc import Callable
from contextlib import suppress
from types import CodeType, FunctionType
from typing import Any

_Function = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda


def argument_shift(fn: Callable[..., Any]) -> int | None:
    """Return by how many places the wrappers of `fn` move its positional arguments, or None if that is
    unknown. It is known if each wrapper calls its function directly, as in ``fn(session, *args)``."""
    if not hasattr(fn, "__wrapped__"):
        return 0
    if not inspect.isfunction(fn):
        return None
    wrapped = vars(fn)["__wrapped__"]
    outer = _shift_in_source(fn.__code__, _closure_names(fn, wrapped))
    inner = argument_shift(wrapped)
    return None if outer is None or inner is None else outer + inner


def _closure_names(wrapper: FunctionType, value: object) -> frozenset[str]:
    """Return the names by which `wrapper` refers to `value`."""
    names = set()
    for name, cell in zip(wrapper.__code__.co_freevars, wrapper.__closure__ or (), strict=True):
        with suppress(ValueError):  # the variable has no value yet
            if cell.cell_contents is value:
                names.add(name)
    return frozenset(names)


@functools.lru_cache  # one decorator usually wraps many functions
def _shift_in_source(code: CodeType, callees: frozenset[str]) -> int | None:
    definition = _find_definition(code)
    if definition is None:
        return None
    parameters = definition.args
    var_args = parameters.vararg.arg if parameters.vararg else None
    shifts = set()
    for node in ast.walk(definition):
        if isinstance(node, ast.Name) and node.id == var_args and isinstance(node.ctx, ast.Store):
            return None
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in callees:
            shifts.add(_shift_in_call(node, parameters))
    return shifts.pop() if len(shifts) == 1 else None


def _shift_in_call(call: ast.Call, parameters: ast.arguments) -> int | None:
    names = [parameter.arg for parameter in (*parameters.posonlyargs, *parameters.args)]
    passed = [ast.unparse(argument) for argument in call.args]
    if parameters.vararg is None:
        return 0 if passed[: len(names)] == names else None
    for index, argument in enumerate(passed):
        if argument.startswith("*"):
            return index - len(names) if argument == f"*{parameters.vararg.arg}" else None
    return None


def _find_definition(code: CodeType) -> _Function | None:
    try:
        module = ast.parse("".join(linecache.getlines(code.co_filename)))
    except (SyntaxError, ValueError):  # the file has changed, or it is not Python source
        return None
    functions = (node for node in ast.walk(module) if isinstance(node, _Function))
    found = [function for function in functions if _is_source_of(function, code)]
    return found[0] if len(found) == 1 else None


def _is_source_of(function: _Function, code: CodeType) -> bool:
    if isinstance(function, ast.Lambda):
        return ("<lambda>", function.lineno) == (code.co_name, code.co_firstlineno)
    first_line = min(node.lineno for node in (function, *function.decorator_list))
    return (function.name, first_line) == (code.co_name, code.co_firstlineno)
