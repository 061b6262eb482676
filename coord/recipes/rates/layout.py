"""The paths of a rate limiter's znodes, and the record that stores its log."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from coord import Stat
from coord.recipes.base.json_data import parse_json

STATE: Final = "state"
WAITERS: Final = "waiters"
UNSTAMPED: Final = -1  # the epoch of an entry that its znode's last write has added
_PAUSE_ID: Final = re.compile(r"pause-([0-9]{1,13})-[0-9a-f]+")  # the number is its duration in milliseconds


class Settings(NamedTuple):
    """The arguments of a `RateLimiter`."""

    path: str
    limit: int
    period: float
    monotonic_only: bool
    transient: bool

    @property
    def state_path(self) -> str:
        return f"{self.path.rstrip('/')}/{STATE}"

    @property
    def waiters_path(self) -> str:
        return f"{self.path.rstrip('/')}/{WAITERS}"

    def binding_limit(self, others: Iterable[int]) -> int:
        """Return the limit that applies beside the limits of `others`. A pause has the limit 0."""
        return min([self.limit, *(limit for limit in others if limit == 0 or not self.transient)])


class Entry(NamedTuple):
    id: str
    permits: int
    limit: int
    epoch: int
    server_ms: int
    wall_ms: int

    @property
    def is_pause(self) -> bool:
        return self.limit == 0

    def lifetime(self, period: float) -> float:
        pause = _PAUSE_ID.fullmatch(self.id) if self.is_pause else None
        return int(pause[1]) / 1000 if pause else period


def decode_log(data: bytes) -> tuple[dict[str, Any], list[Entry]]:
    """Return the fields of the log and its entries. Invalid data has neither."""
    try:
        fields: Any = parse_json(data)
        return fields, [Entry(str(name), *map(int, rest)) for name, *rest in fields["log"]]
    except (ValueError, TypeError, KeyError, OverflowError):
        return {}, []


class Usage(NamedTuple):
    """What an observer can tell from a log. `limit` is None if no entry has stored it."""

    used: int
    limit: int | None
    period: float
    paused_until_ms: int | None


def usage_of(data: bytes, stat: Stat, now_ms: int) -> Usage | None:
    """Interpret the znode `STATE` by the server's timestamps. Returns None if it is not a log."""
    fields, entries = decode_log(data)
    period = fields.get("period")
    if not isinstance(period, int | float) or not 0 < period < math.inf or "monotonic_only" not in fields:
        return None

    def end_ms(entry: Entry) -> float:
        return (stat.mtime if entry.epoch == UNSTAMPED else entry.server_ms) + entry.lifetime(period) * 1000

    grants = [entry for entry in entries if not entry.is_pause]
    recent = [entry for entry in grants if end_ms(entry) > now_ms]
    binding = grants[-1:] if stat.num_children or not recent else recent  # a transient log has a child
    limit = min((entry.limit for entry in binding), default=None)
    pause_end_ms = max((end_ms(entry) for entry in entries if entry.is_pause), default=0)
    paused_until_ms = round(pause_end_ms) if pause_end_ms > now_ms else None
    return Usage(sum(entry.permits for entry in recent), limit, period, paused_until_ms)
