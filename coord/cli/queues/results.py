"""The report of `coord queue`, as text and as JSON. Sans-I/O.

An item's data and a client's name come from other programs, so the text shows them as printable characters,
and only the start of the data. JSON has the whole data.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from coord.internal.formatting import format_age
from coord.recipes import PendingItem, QueueStatus
from coord.tools.formats import format_queue_counts, printable
from coord.tools.results import data_json
from coord.wire.records import in_hex

DATA_CHARACTERS: Final = 60
"""The text shows at most this many characters of an item's data."""
UTF8_BYTES_MAX: Final = 4


def _data_text(data: bytes | None) -> str:
    if data is None:
        return "(unreadable)"
    start = data[: UTF8_BYTES_MAX * (DATA_CHARACTERS + 1)]
    text = start.decode("utf-8", "backslashreplace")
    if len(text) > DATA_CHARACTERS:
        return f"{printable(text[:DATA_CHARACTERS])}… ({len(data)} bytes)"
    return printable(text)


@dataclass(frozen=True)
class Holder:
    """The consumer that has held an item since the Unix time `since_ms`."""

    session: int
    owner: str
    """HOST:PID, a network address, or "" if the server does not know."""
    since_ms: int

    @property
    def description(self) -> str:
        """What is known about the consumer, for use in a sentence."""
        session = f"session {in_hex(self.session)}"
        return f"{printable(self.owner)} ({session})" if self.owner else session

    def text(self, now_ms: int) -> str:
        owner = f"  owner {printable(self.owner)}" if self.owner else ""
        return f"held for {format_age(now_ms - self.since_ms)}  session {in_hex(self.session)}{owner}"

    def json(self) -> dict[str, Any]:
        return {"session": in_hex(self.session), "owner": self.owner or None, "since_ms": self.since_ms}


@dataclass(frozen=True)
class ItemLine:
    item: PendingItem
    holder: Holder | None
    is_state_known: bool = True
    """Without a lock path, an item that looks ready may be held."""

    def text(self, now_ms: int) -> str:
        item = self.item
        state = item.state if self.is_state_known else "unknown"
        situation = f"{state:7}" if self.holder is None else self.holder.text(now_ms)
        return f"{item.name}  tries {item.tries}  {situation}  {_data_text(item.data)}"

    def json(self) -> dict[str, Any]:
        item = self.item
        return {
            "name": item.name,
            "state": item.state if self.is_state_known else None,
            "priority": item.priority,
            "tries": item.tries,
            **data_json(item.data),
            "holder": None if self.holder is None else self.holder.json(),
        }


@dataclass(frozen=True)
class DeadLetter:
    name: str
    data: bytes | None
    since_ms: int

    def text(self, now_ms: int) -> str:
        return (
            f"{printable(self.name)}  dead for {format_age(now_ms - self.since_ms)}  {_data_text(self.data)}"
        )

    def json(self) -> dict[str, Any]:
        return {"name": self.name, **data_json(self.data), "since_ms": self.since_ms}


@dataclass(frozen=True)
class QueueReport:
    """The state of a queue at the Unix time `now_ms`. Without a lock path, `held_items` and `dead_letters`
    are None."""

    path: str
    now_ms: int
    status: QueueStatus
    items: Sequence[ItemLine]
    held_items: Sequence[ItemLine] | None
    dead_letters: Sequence[DeadLetter] | None

    @property
    def _oldest_age_ms(self) -> int | None:
        age = self.status.oldest_age
        return None if age is None else round(age * 1000)

    def text(self) -> str:
        lines = self._summary()
        shown = {line.item.name for line in self.items if line.item.state == "held"}
        sections: dict[str, Sequence[ItemLine | DeadLetter]] = {
            "first items:": self.items,
            "other held items:": [line for line in self.held_items or () if line.item.name not in shown],
            "first dead letters:": self.dead_letters or (),
        }
        for heading, rows in sections.items():
            if rows:
                lines.append(heading)
                lines += [f"  {row.text(self.now_ms)}".rstrip() for row in rows]
        return "\n".join(lines)

    def _summary(self) -> list[str]:
        status = self.status
        age_ms = self._oldest_age_ms
        age = "" if age_ms is None else f"; the oldest item is {format_age(age_ms)} old"
        head = f"queue {printable(self.path)}:"
        if status.held is None:
            return [
                f"{head} {status.waiting} waiting or held, {status.delayed} delayed{age}",
                "held items and dead letters are unknown without --lock-path",
            ]
        return [f"{head} {format_queue_counts(status)}{age}"]

    def json(self) -> dict[str, Any]:
        held_items = self.held_items
        letters = self.dead_letters
        return {
            "path": self.path,
            "time_ms": self.now_ms,
            "waiting": self.status.waiting,
            "held": self.status.held,
            "delayed": self.status.delayed,
            "dead": self.status.aside,
            "oldest_age_ms": self._oldest_age_ms,
            "items": [line.json() for line in self.items],
            "held_items": None if held_items is None else [line.json() for line in held_items],
            "dead_letters": None if letters is None else [letter.json() for letter in letters],
        }
