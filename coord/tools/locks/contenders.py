"""Determines the holders and waiters of a lock from the names of its znodes. Sans-I/O.

Each contender (holder or waiter) for a lock, a read/write lock, an election or a semaphore creates a
sequential znode, and these znodes form the wait queue. A semaphore also has a znode for each granted permit,
directly below its path (kazoo) or below ``leases`` (Curator). `recipes.base.contender_names` and
`recipes.semaphore.layout` define the names.

A znode without a sequence number is not in the queue and is ignored. A znode with a sequence number but an
unrecognized name is shown as ``unknown``, because other contenders do wait for it.

The lock of a `Queue`'s item is an ephemeral znode with the name of the item's entry. Each of these znodes is
a separate lock, so its owner always holds and never waits.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

from coord import Stat
from coord.internal.formatting import format_age, local_time
from coord.limits import SEQUENCE_MAX
from coord.recipes.base.contender_names import (
    CURATOR,
    KAZOO,
    ContenderName,
    Kind,
    at_front,
    in_order,
    parse_contenders,
)
from coord.recipes.base.grant import REVOKE
from coord.recipes.base.participants import member_name
from coord.recipes.queues.layout import ENTRIES, TAKEN, is_curator_entry, unclaimed_entries
from coord.recipes.semaphore.layout import semaphore_paths
from coord.tools.formats import printable
from coord.tools.results import data_json, long_json
from coord.wire.records import in_hex

_PERMIT: Final = re.compile(r"[0-9a-f]{32}\Z")
"""kazoo's name for a permit: a GUID without a sequence number."""
_CURATOR_PERMIT: Final = re.compile(r"lease--?[0-9]+\Z")

ITEM: Final = "item"
"""The kind of a contender that holds an item of a `Queue`."""


def is_curator_permit(name: str) -> bool:
    return _CURATOR_PERMIT.search(name) is not None


def entry_names(names: Iterable[str]) -> list[str]:
    """Return the `names` that an entry of a `Queue` or its lock can have, sorted."""
    return unclaimed_entries(names, ())


def queue_command(path: str, names: Collection[str], *, has_item_locks: bool) -> str:
    """Return the command that shows the `Queue` to which `path` belongs, or "" if the `names` of its children
    indicate no queue. Curator's layout does not link a queue to its lock path, so that command has a
    placeholder."""
    if ENTRIES in names and TAKEN in names:
        return f"coord queue {shlex.quote(path)}"
    entries = entry_names(names)
    if not entries:
        return ""
    if not is_curator_entry(entries[0]):
        parent, _, name = path.rpartition("/")
        return f"coord queue {shlex.quote(parent or '/')}" if name in (ENTRIES, TAKEN) else ""
    if has_item_locks:
        return curator_queue_command(lock_path=path)
    return curator_queue_command(path)


def curator_queue_command(path: str = "QUEUE_PATH", lock_path: str = "LOCK_PATH") -> str:
    return shlex.join(["coord", "queue", path, "--layout", "curator", "--lock-path", lock_path])


@dataclass(frozen=True)
class LockPaths:
    """The parent znodes of the wait queue and, for a semaphore, of the permits."""

    queue: str
    permits: str | None = None
    mixed: bool = False
    """Whether `permits` also has children that are not permits."""

    def is_permit(self, name: str) -> bool:
        """Whether a child of `permits` is a permit."""
        return not self.mixed or bool(_PERMIT.match(name))


def lock_paths(path: str, names: Collection[str]) -> LockPaths:
    """Infer the layout of the lock or semaphore at `path` from the `names` of its children."""
    if "leases" in names and not parse_contenders(names):
        paths = semaphore_paths(CURATOR, path)
        return LockPaths(paths.queue, paths.permits)
    if any(map(_PERMIT.match, names)) and path.rstrip("/"):
        paths = semaphore_paths(KAZOO, path)
        return LockPaths(paths.queue, paths.permits, mixed=True)
    return LockPaths(path)


def ordered_queue(names: Iterable[str]) -> list[tuple[ContenderName, bool]]:
    """Return the contenders in queue order, each with a flag that is true if no other contender blocks it.

    A reader with the number of a writer belongs to that writer, and holds with it. The highest number is an
    exception, because Apache ZooKeeper repeats it.
    """
    contenders = parse_contenders(names)
    writers = {each.sequence for each in contenders if each.kind is Kind.WRITE} - {SEQUENCE_MAX}
    nested = {each for each in contenders if each.kind is Kind.READ and each.sequence in writers}
    front = set(at_front(each for each in contenders if each not in nested))
    front_numbers = {each.sequence for each in front}
    front |= {reader for reader in nested if reader.sequence in front_numbers}
    return [(contender, contender in front) for contender in in_order(contenders)]


@dataclass(frozen=True)
class ContenderStatus:
    holds: bool
    kind: str
    path: str
    data: bytes
    stat: Stat
    owner: str = ""
    """The client that owns the znode: HOST:PID, a network address, or "" if it is not known."""

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]

    @property
    def session_id(self) -> int:
        return self.stat.ephemeral_owner

    @property
    def czxid(self) -> int:
        return self.stat.czxid

    @property
    def own_data(self) -> bytes:
        """The znode's data without the marker that a release request has added."""
        return self.data.removesuffix(REVOKE)

    @property
    def data_text(self) -> str:
        """The contender's own data as one printable line. An item's lock contains only a random id."""
        if self.kind == ITEM:
            return ""
        return printable(self.own_data.decode("utf-8", "backslashreplace"))

    @property
    def label(self) -> str:
        """The contender's data, or the znode's name if it has no data."""
        return self.data_text or printable(self.name)

    @property
    def description(self) -> str:
        """What is known about the contender, for use in a sentence."""
        facts = [self.data_text, printable(self.owner), f"session {in_hex(self.stat.ephemeral_owner)}"]
        first, *others = dict.fromkeys(filter(None, facts))  # the data is often HOST:PID, too
        return f"{first} ({', '.join(others)})" if others else first

    def json(self) -> dict[str, Any]:
        return {
            "path": self.path,
            "holds": self.holds,
            "kind": self.kind,
            **data_json(self.data),
            "session": in_hex(self.stat.ephemeral_owner),
            **long_json(token=self.stat.czxid),  # the fencing token
            "since_ms": self.stat.ctime,
            "owner": self.owner or None,
        }

    def line(self, now_ms: int, verbs: tuple[str, str], *, labels_time: bool = False) -> str:
        """Return the contender's line of text. `verbs` has the verbs for a holder and for a waiter. With
        `labels_time`, the line says that its time is that of the request, not of the acquisition."""
        stat = self.stat
        time = f"{local_time(stat.ctime)}  {format_age(now_ms - stat.ctime):>7}"
        if labels_time:
            time = f"requested {time} ago"
        owner = f"  owner {printable(self.owner)}" if self.owner not in ("", self.label) else ""
        requested = "  (asked to release)" if self.data.endswith(REVOKE) else ""
        return (
            f"{verbs[not self.holds]:6}  {self.kind:9}  {time}  session {in_hex(stat.ephemeral_owner)}  "
            f"{self.label}{owner}{requested}"
        )


def _participant_line(participant: ContenderStatus, now_ms: int) -> str:
    line = participant.line(now_ms, ("", "arrived"))
    name = member_name(participant.name)
    return line if name is None else f"{line}  name {printable(name)}"


def participant_json(participant: ContenderStatus) -> dict[str, Any]:
    return {"name": member_name(participant.name), **participant.json()}


class OtherUse(NamedTuple):
    """A sentence on what uses a path instead of a lock, and the kind and path of that recipe, if known."""

    sentence: str
    recipe: Mapping[str, str] | None = None


@dataclass(frozen=True)
class LockStatus:
    """The result that lists all contenders, holders first, as of the Unix time `now_ms`."""

    path: str
    contenders: tuple[ContenderStatus, ...]
    now_ms: int
    no_holder_text: str = "nobody holds"
    verbs: tuple[str, str] = ("holds", "waits")
    live: bool = False
    """Whether the text starts with the time, as it does with ``--watch``."""
    below: tuple[LockStatus, ...] | None = None
    """The locks below `path`, or None if they were not searched."""
    hidden: tuple[str, ...] = ()
    """The paths below `path` that the search was not allowed to read."""
    participants: tuple[ContenderStatus, ...] = ()
    """The participants in order of arrival, if `path` is a double barrier."""
    queue_command: str = ""
    """The command that shows the `Queue` to which `path` belongs, or ""."""
    labels_time: bool = False
    """Whether the text says that the contenders' times are those of their requests."""
    parents: tuple[str, ...] = ()
    """The znodes below which holders and waiters appear. They need not exist."""
    other_use: OtherUse | None = None
    """What uses `path` instead of a lock, if that is known."""

    def for_terminal(self) -> LockStatus:
        below = self.below and tuple(lock.for_terminal() for lock in self.below)
        return replace(self, labels_time=True, below=below)

    @property
    def holders(self) -> list[ContenderStatus]:
        return [contender for contender in self.contenders if contender.holds]

    @property
    def is_semaphore(self) -> bool:
        return len(self.parents) > 1

    @property
    def has_item_locks(self) -> bool:
        return any(contender.kind == ITEM for contender in self.contenders)

    @property
    def queue_hint(self) -> str:
        """The sentence for a path that has a `queue_command`."""
        return printable(
            f"{self.path} belongs to a queue; `{self.queue_command}` shows its items and holders"
        )

    def text(self) -> str:
        head = [f"-- {local_time(self.now_ms)}"] if self.live else []
        if self.participants:
            head.append(f"double barrier {self.path}: {len(self.participants)} arrived")
            head += [_participant_line(participant, self.now_ms) for participant in self.participants]
        elif self.queue_command:
            head.append(self.queue_hint)
        elif self.other_use:
            head.append(printable(self.other_use.sentence))
        elif self.contenders and not self.holders:
            head.append(printable(f"no permit of the semaphore {self.path} is held"))
        elif not self.holders and not any(lock.has_item_locks for lock in self.below or ()):
            head.append(f"{self.no_holder_text} {self.path}")
        lines = [*head, *self._contender_lines()]
        if self.below:
            lines.append(f"locks below {self.path}:")
            for lock in self.below:
                lines.append(f"  {lock.queue_hint if lock.queue_command else printable(lock.path)}")
                lines += [f"    {line}" for line in lock._contender_lines()]
        return "\n".join(lines)

    def _contender_lines(self) -> list[str]:
        # A participant whose znode's name ends in ten digits also looks like a contender.
        shown = {participant.path for participant in self.participants}
        return [
            contender.line(self.now_ms, self.verbs, labels_time=self.labels_time)
            for contender in self.contenders
            if contender.path not in shown
        ]

    def json(self) -> dict[str, Any]:
        below = {} if self.below is None else {"below": [lock.json() for lock in self.below]}
        hidden = {"hidden": list(self.hidden)} if self.hidden else {}
        participants = [participant_json(participant) for participant in self.participants]
        barrier = {"participants": participants} if participants else {}
        queue = {"queue_command": self.queue_command} if self.queue_command else {}
        recipe = {"recipe": self.other_use.recipe} if self.other_use and self.other_use.recipe else {}
        return {
            "path": self.path,
            "time_ms": self.now_ms,
            "holders": [contender.json() for contender in self.contenders if contender.holds],
            "waiting": [contender.json() for contender in self.contenders if not contender.holds],
            **barrier,
            **queue,
            **recipe,
            **below,
            **hidden,
        }
