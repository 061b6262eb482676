"""`help()` and the API reference describe the behavior of each API flavor, and not that of trio."""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterator
from types import ModuleType

import pytest

import coord
import recipes
from coord import aio, blocking
from coord.bridge import docstrings
from coord.internal.api.proxy_markers import returns_grant

TRUE_IN_THREADS = (
    "A timeout or a cancellation withdraws the request.",
    "If it is cancelled, the lease may have been taken.",
    "Cancelling the wait does not cancel the update.",
    "as after a cancellation.",
    "if entering it fails or is cancelled.",
    "the current or next blocking call is cancelled",
    "sets `cancelled_caught` on the result",
    '`error` is "Cancelled"',
)
"""Passages about cancelling a call to coord, which Ctrl-C and `fail_after` do in a thread, too."""

ABOUT_ALL_FLAVORS = (
    "Async code that held it was cancelled, whereas a thread keeps running.",
    "its background task crashed",
    "This is both trio's `TooSlowError` and Python's `TimeoutError`.",
)
"""Passages in the docstrings of classes that the flavors share."""


def documented(module: ModuleType) -> Iterator[tuple[str, object]]:
    """Yield coord's public classes and functions in `module`, and the classes' methods and properties."""
    for name in module.__all__:
        value = getattr(module, name)
        if not (inspect.isclass(value) or inspect.isfunction(value)) or value.__module__.startswith("trio"):
            continue
        yield name, value
        for member_name, member in inspect.getmembers(value) if inspect.isclass(value) else ():
            is_own = isinstance(member, property) or inspect.isfunction(member)
            if is_own and not member_name.startswith("_"):
                yield f"{name}.{member_name}", member


def texts(module: ModuleType) -> dict[str, str]:
    return {name: " ".join((inspect.getdoc(value) or "").split()) for name, value in documented(module)}


def offenders(module: ModuleType, pattern: str, allowed: tuple[str, ...]) -> dict[str, list[str]]:
    found = {}
    for name, text in texts(module).items():
        for passage in allowed:
            text = text.replace(passage, "")
        if matches := re.findall(rf".{{0,40}}(?:{pattern}).{{0,40}}", text, re.IGNORECASE):
            found[name] = matches
    return found


@pytest.mark.slow
def test_the_api_for_threads_promises_no_cancellation() -> None:
    """If this fails, reword the passage in `coord.bridge.docstrings`."""
    pattern = r"cancel|\btasks?\b|\btrio\b|\bawait\b|nursery|checkpoint|not async"
    assert offenders(blocking, pattern, (*TRUE_IN_THREADS, *ABOUT_ALL_FLAVORS)) == {}


@pytest.mark.slow
def test_the_api_for_asyncio_does_not_speak_of_trio() -> None:
    assert offenders(aio, r"\btrio\b|nursery|cancel scope|checkpoint", ABOUT_ALL_FLAVORS) == {}


@pytest.mark.slow
def test_only_a_method_with_wait_says_that_it_returns_a_falsy_value() -> None:
    in_threads = texts(blocking)
    methods = {name: value for name, value in documented(recipes) if returns_grant.of(value)}
    names = [name for name, method in methods.items() if "wait" in inspect.signature(method).parameters]
    assert "Lock.acquire" in names
    assert [name for name in methods if "falsy" in in_threads[name]] == names
    raising = re.compile(r"(?<!entering it )raises `WouldBlock`")
    assert [name for name in names if raising.search(in_threads[name])] == []


@pytest.mark.slow
def test_every_reworded_passage_occurs_in_a_trio_docstring() -> None:
    originals = " ".join([*texts(coord).values(), *texts(recipes).values()]).replace("`trio.Too", "`Too")
    originals = originals.replace("`trio.WouldBlock", "`WouldBlock")
    passages = {*docstrings.FOR_THREADS, *docstrings.FOR_ASYNCIO}
    assert sorted(passage for passage in passages if passage not in originals) == []


def test_a_passage_is_replaced_across_lines() -> None:
    assert (
        docstrings.reword("It is\n    cancelled. Then", {"is cancelled.": "runs on."}) == "It runs on. Then"
    )
