"""A logger whose callers survive the errors of the program's log filters and handlers.

`logging` passes the exception of a filter, or of a handler that does not catch it, to the code that logs. A
filter that needs a web request's context would then end a background task of a client or a recipe.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

_reporter: Final = logging.NullHandler()


class SafeLogger:
    """Logs to the logger `name`, and reports an error as `logging` reports that of a handler.

    Each method but `urgent` calls the logger's method of the same name, which a program's test may patch.
    """

    def __init__(self, name: str) -> None:
        self.logger: Final = logging.getLogger(name)

    def debug(self, text: str, *args: object, **options: Any) -> None:
        self._call(self.logger.debug, text, args, options)

    def info(self, text: str, *args: object, **options: Any) -> None:
        self._call(self.logger.info, text, args, options)

    def warning(self, text: str, *args: object, **options: Any) -> None:
        self._call(self.logger.warning, text, args, options)

    def error(self, text: str, *args: object, **options: Any) -> None:
        self._call(self.logger.error, text, args, options)

    def exception(self, text: str, *args: object, **options: Any) -> None:
        self._call(self.logger.exception, text, args, options)

    def log(self, level: int, text: str, *args: object, **options: Any) -> None:
        self._call(partial(self.logger.log, level), text, args, options)

    def urgent(
        self,
        text: str,
        *args: object,
        error: BaseException | None = None,
        extra: dict[str, object] | None = None,
        level: int = logging.WARNING,
    ) -> None:
        """Log a message that is the only sign of why a program hangs or fails, with the traceback of `error`.

        By default, `logging.config.dictConfig` and `fileConfig` disable every existing logger. The root
        logger is then used instead, but the level of this logger still applies.
        """
        is_diverted = self.logger.disabled and self.logger.getEffectiveLevel() <= level
        target = logging.getLogger() if is_diverted else self.logger
        self._call(partial(target.log, level), text, args, {"exc_info": error, "extra": extra})

    def _call(
        self, method: Callable[..., None], text: str, args: tuple[object, ...], options: dict[str, Any]
    ) -> None:
        try:
            _log_with_origin(method, text, args, options)
        except Exception:
            with suppress(Exception):  # Standard error may be closed.
                # The program's record factory may be what has failed, so this does not use it.
                _reporter.handleError(logging.LogRecord(self.logger.name, 0, "", 0, text, args, None))


def _log_with_origin(
    method: Callable[..., None], text: str, args: tuple[object, ...], options: dict[str, Any]
) -> None:
    """Log a record that names the caller of `SafeLogger`, unless the logger's class rejects `stacklevel`.

    A signature cannot show whether it does, because one method may pass its keyword arguments on to another.
    """
    try:
        method(text, *args, stacklevel=4, **options)
        return
    except (TypeError, KeyError) as error:  # Python 3.11 can raise `KeyError` for a repeated keyword.
        if "stacklevel" not in str(error):
            raise
    # Inside the `except` block, `Logger.exception` would log that error instead of the caller's.
    method(text, *args, **options)
