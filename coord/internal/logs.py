"""Formats log events, each on one line, as text for people or as JSON for programs.

- An event has a short constant message, which can be searched for, and fields with the details:
  ``log.info("listening", extra=fields(address="127.0.0.1:2181"))``.
- Line breaks are escaped, including those in tracebacks.
- Passwords and the data of znodes are never logged.
"""

from __future__ import annotations

import json
import logging
import sys
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Final

FORMATS: Final = ("text", "json")
LEVELS: Final = ("DEBUG", "INFO", "WARNING", "ERROR")


def fields(**values: object) -> dict[str, dict[str, object]]:
    """Return the `extra` argument of a logging call."""
    return {"fields": values}


def set_up(log_format: str = "text", level: str = "INFO") -> None:
    """Send a server's log messages to standard error, in one of the `FORMATS`."""
    log_to_stderr(JsonFormatter() if log_format == "json" else TextFormatter(), level)


def log_to_stderr(formatter: logging.Formatter, level: int | str, **common_fields: object) -> None:
    """Send all log messages to standard error, and add the `common_fields` to each. From now on, the process
    drops lines instead of blocking if nobody reads its standard streams."""
    from coord.internal.log_output import queue_standard_streams  # only servers need it

    def add_common_fields(record: logging.LogRecord) -> bool:
        record.fields = {**common_fields, **getattr(record, "fields", {})}
        return True

    def describe_gap(count: int) -> str:
        message = "log lines were dropped because their output was blocked"
        record = logging.LogRecord("coord.server", logging.WARNING, "", 0, message, None, None)
        record.fields = {**common_fields, "count": count}
        return formatter.format(record)

    queue_standard_streams(describe_gap)
    output = logging.StreamHandler(sys.stderr)
    output.setFormatter(formatter)
    output.addFilter(add_common_fields)
    logging.basicConfig(level=level, handlers=[output], force=True)


class TextFormatter(logging.Formatter):
    """Formats a line as ``time LEVEL logger message key=value …``."""

    def format(self, record: logging.LogRecord) -> str:
        line = f"{_format_time(record)} {record.levelname:<7} {record.name} {one_line(record.getMessage())}"
        return line + _format_fields(_fields(record, self))


class InlineFieldsHandler(logging.Handler):
    """Adds the fields of each event to its message, for later handlers that do not know about fields (such as
    pytest's report of a failed test)."""

    def emit(self, record: logging.LogRecord) -> None:
        values = record.__dict__.pop("fields", {})
        record.msg, record.args = record.getMessage() + _format_fields(values), ()


class JsonFormatter(logging.Formatter):
    """Formats a line as a JSON object: time, level, logger, message, then the fields."""

    def format(self, record: logging.LogRecord) -> str:
        event = {
            "time": _format_time(record),
            "level": record.levelname,
            "logger": record.name,
            "message": record.getMessage(),
        }
        values = {**event, **_fields(record, self), **event}  # these four keys come first and win
        return _printable(json.dumps(values, default=str, ensure_ascii=False))


def _fields(record: logging.LogRecord, formatter: logging.Formatter) -> Mapping[str, Any]:
    values = dict(getattr(record, "fields", {}))
    if record.exc_info and record.exc_info[0] is not None:
        values["traceback"] = formatter.formatException(record.exc_info)
    return values


def _format_fields(values: Mapping[str, Any]) -> str:
    return "".join(f" {key}={_format_value(value)}" for key, value in values.items())


def _format_time(record: logging.LogRecord) -> str:
    moment = datetime.fromtimestamp(record.created, UTC)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _format_value(value: object) -> str:
    """Format the value as one word, quoted like a JSON string if it is empty or has special characters."""
    text = str(value)
    plain = text and text.isprintable() and not any(character in text for character in ' "=')
    return text if plain else f'"{_escaped(text)}"'


def one_line(text: str) -> str:
    """Escape line breaks and everything else that is not printable, as in JSON."""
    return text if text.isprintable() else _escaped(text)


def _escaped(text: str) -> str:
    return _printable(json.dumps(text, ensure_ascii=False)[1:-1])


def _printable(encoded: str) -> str:
    """Escape the characters that JSON allows but that break lines or move the cursor, such as U+2028."""
    if encoded.isprintable():
        return encoded
    return "".join(
        character if character.isprintable() else json.dumps(character)[1:-1] for character in encoded
    )
