"""Logs a recipe's error that cannot be raised yet, because the recipe has to wait for a thread."""

from __future__ import annotations

import logging

from coord.errors import ClientClosed
from coord.internal.urgent_warning import warn
from coord.recipes.errors import GrantLost

logger = logging.getLogger("recipes")


def log_delayed_error(error: Exception) -> None:
    """Log `error`, unless it is a loss, which the grant logs itself, or the client was closed."""
    if not isinstance(error, GrantLost | ClientClosed):
        text = "a recipe has stopped working, and raises this error when its block or function ends: %s: %s"
        warn(logger, text, type(error).__name__, error)
