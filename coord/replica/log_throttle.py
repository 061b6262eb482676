"""Rate limits for repeated log messages.

A rejected client or peer retries at once, so its log lines could fill the disk. But as long as a problem
lasts, the latest output must show it. A message is therefore logged the first time, and then at an interval,
by default once a minute.
"""

from __future__ import annotations

import logging
import math
import re
from collections.abc import Container, Hashable
from dataclasses import dataclass
from typing import Final

from coord.internal.logs import fields

REPEAT_INTERVAL_MS: Final = 60_000
"""The interval at which a message that still applies is logged again."""
NEVER: Final = math.inf
"""The interval for a message that is logged again only when its text changes."""
KINDS_MAX: Final = 1000


@dataclass(slots=True)
class _Logged:
    text: str
    at_ms: float
    suppressed: int = 0


class LogThrottle:
    """Suppresses a message that has the same text as the last one of its kind, until `interval_ms` have
    passed. Each *kind*, such as a host or a file, is throttled separately."""

    def __init__(self, interval_ms: float = REPEAT_INTERVAL_MS) -> None:
        self._interval_ms = interval_ms
        self._last_logged: dict[Hashable, _Logged] = {}

    def admit(self, kind: Hashable, now_ms: float, text: str = "") -> dict[str, int] | None:
        """Return None if the message must be suppressed, or else log fields that count suppressed ones."""
        last = self._last_logged.get(kind)
        if last is not None and last.text == text and now_ms - last.at_ms < self._interval_ms:
            last.suppressed += 1
            return None
        if len(self._last_logged) >= KINDS_MAX:
            self._last_logged.clear()
        self._last_logged[kind] = _Logged(text, now_ms)
        return {"more_attempts": last.suppressed} if last is not None and last.suppressed else {}

    def is_due(self, text: str = "", *, kind: Hashable = None, now_ms: float = 0) -> bool:
        """Like `admit`, for a message without that count. The interval `NEVER` needs no `now_ms`."""
        return self.admit(kind, now_ms, text) is not None

    def retain(self, kinds: Container[Hashable]) -> None:
        """Forget all other kinds, so that a problem which has ended is logged at once if it returns."""
        self._last_logged = {kind: last for kind, last in self._last_logged.items() if kind in kinds}


log = logging.getLogger("coord.server")

_NUMBER: Final = re.compile("0x[0-9a-f]+")
"""Zxids and session ids differ between attempts, so they are ignored when reasons are compared."""


class RefusalLog:
    """Logs why clients are rejected, throttled by host and reason."""

    def __init__(self) -> None:
        self._throttle = LogThrottle()

    def note(self, client: str, host: str, reason: str, now_ms: int) -> None:
        """Log that the server closed a connection that had no session."""
        attempts = self._throttle.admit((host, _NUMBER.sub("", reason)), now_ms)
        if attempts is not None:
            log.info("connection closed", extra=fields(client=client, reason=reason, **attempts))

    def warn(self, message: str, host: str, now_ms: int, **limit: int) -> None:
        """Log that a limit keeps the server from accepting a connection. `host` is "" for a global limit."""
        attempts = self._throttle.admit((host, message), now_ms)
        if attempts is not None:
            log.warning(message, extra=fields(**({"host": host} if host else {}), **limit, **attempts))
