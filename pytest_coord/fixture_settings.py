"""Reads the server settings for the pytest fixtures, and adds coord's log to the report of a failed test."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest


def settings_of(request: pytest.FixtureRequest, **defaults: Any) -> dict[str, Any]:
    """Return the settings from the ini file, overridden by the markers of the module, the class and the test.
    An invalid setting fails the test with a one-line message. `size` is returned only if `defaults` has
    it."""
    from coord.errors import ConfigError
    from coord.testing.embedded import make_config

    settings = {"tick_time": 1.0, "size": 3, **_configured_settings(request)}
    try:
        if not isinstance(settings["size"], int) or settings["size"] < 2:
            raise ValueError(
                f"size (the number of ensemble members) must be at least 2, got {settings['size']!r}"
            )
        make_config(**{name: value for name, value in settings.items() if name != "size"})
    except (TypeError, ValueError, ConfigError) as error:
        pytest.fail(
            f"invalid coord settings for {request.node.name or 'the session'}: {error}", pytrace=False
        )
    chosen = defaults | _configured_settings(request)
    return chosen if "size" in defaults else {n: value for n, value in chosen.items() if n != "size"}


def _configured_settings(request: pytest.FixtureRequest) -> dict[str, Any]:
    settings: dict[str, Any] = {}
    for line in request.config.getini("coord_settings"):
        name, equals, value = (part.strip() for part in line.partition("="))
        if not (name and equals and value):
            raise pytest.UsageError(f"coord_settings: expected NAME=VALUE, got {line!r}")
        settings[name] = _value(value)
    for marker in reversed(list(request.node.iter_markers("coord"))):
        if marker.args:
            pytest.fail(
                f"@pytest.mark.coord takes only keyword arguments, got {marker.args!r}", pytrace=False
            )
        settings |= marker.kwargs
    return settings


def _value(text: str) -> object:
    try:
        return ast.literal_eval(text)
    except (ValueError, SyntaxError):
        return text


@contextmanager
def capture_logs() -> Iterator[None]:
    """Add the log of servers and clients, with all fields, to the report of a failed test."""
    import logging

    from coord.internal.logs import InlineFieldsHandler

    loggers = [logging.getLogger(name) for name in ("coord", "recipes")]
    handler = InlineFieldsHandler()
    unset = [logger for logger in loggers if logger.level == logging.NOTSET]
    for logger in loggers:
        logger.addHandler(handler)
    for logger in unset:
        logger.setLevel(logging.INFO)
    try:
        yield
    finally:
        for logger in loggers:
            logger.removeHandler(handler)
        for logger in unset:
            logger.setLevel(logging.NOTSET)
