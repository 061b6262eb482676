"""Checks the records of the contenders and of the store, and formats the report.

`find_violations` checks these guarantees:

- A counter equals the number of increments, so none was lost to two concurrent holders.
- Every acknowledged increment has happened. An increment may be unacknowledged if its process was killed or
  lost its lock.
- A token is granted once, to one holder.
- A coord contender never presents a stale token, because its block is cancelled before others can get the
  lock. One exception is allowed for a process that has just resumed: it may have been stopped between trio's
  last check for cancellation and the system call that sends. One more is allowed for each suspension of a
  holder's machine, which its clocks do not show. A holder whose znode another client has deleted is cancelled
  when its server reports that, and at the latest when its session's lease ends.
- A room never contains more coord contenders than there are permits. Stopped processes do not count, and the
  exception for deleted znodes applies here, too.
- An item that a coord contender has put is consumed once, and never lost.

The rules for counters and tokens also cover the partitioner's shards and the controller's terms.
`group_checks` has the other guarantees of barriers, shards and brokers.
"""

from __future__ import annotations

import math
from collections import Counter as Tally
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

from tests.robustness.recipe_soak.spec import COORD_LIBRARIES, PERMITS, ContenderSpec, Workload
from tests.robustness.recipe_soak.store import Counter, Entry, Room, Store

WAKING_SECONDS = 1.0
"""The time that a contender may need to notice a loss after it resumes."""


@dataclass
class Record:
    """The record of one contender, over all its processes."""

    spec: ContenderSpec
    output: defaultdict[str, list[str]] = field(default_factory=lambda: defaultdict(list))
    """Its lines of output, grouped by their first word."""
    kills: int = 0
    stops: list[tuple[float, float]] = field(default_factory=list)
    """The start and end of each period in which it was stopped or suspended."""
    suspended: int = 0
    deleted: dict[int, tuple[float, float]] = field(default_factory=dict)
    """For each token whose znode another client has deleted, when that was requested and answered."""

    @property
    def rounds(self) -> int:
        return len(self.output["acknowledged"])

    def take(self, line: str) -> None:
        word, _, rest = line.partition(" ")
        self.output[word].append(rest)

    @property
    def uses_coord(self) -> bool:
        """Whether it uses coord."""
        return self.spec.library in COORD_LIBRARIES

    def just_resumed(self, at: float) -> bool:
        """Whether it was stopped at that time, or just before."""
        return any(since <= at <= until + WAKING_SECONDS for since, until in self.stops)

    def may_be_unaware(self, at: float, token: int) -> bool:
        """Whether it may still rely on its grant, because only its server could have reported the loss."""
        requested_at, answered = self.deleted.get(token, (math.inf, math.inf))
        return requested_at <= at <= answered + self.spec.timeout + WAKING_SECONDS


@dataclass(frozen=True)
class FinalState:
    """The state of the znodes after the end."""

    consumed: list[str]
    """The items that coord contenders have consumed."""
    remaining: list[str]
    """The items that were still in the queue at the end."""


def find_violations(records: Sequence[Record], store: Store, final_state: FinalState) -> Iterator[str]:
    by_name = {record.spec.who: record for record in records}
    for path, counter in store.counters.items():
        yield from _broken_counter(path, counter, records)
    stale = [
        entry
        for counter in store.counters.values()
        for entry in counter.refusals
        if by_name[entry.who].uses_coord and not by_name[entry.who].may_be_unaware(entry.at, entry.token)
    ]
    woken = [entry for entry in stale if by_name[entry.who].just_resumed(entry.at)]
    if len(woken) > 1 + sum(record.suspended for record in records) or len(stale) > len(woken):
        yield (
            f"coord's, with old tokens: {len(stale)} times, of whom had just been woken: {len(woken)}; "
            f"the first: {stale[:10]}"
        )
    for path, room in store.rooms.items():
        for at, inside in room.meetings:
            ours = {token: by_name[who] for token, who in inside.items() if by_name[who].uses_coord}
            if (
                sum(
                    not (record.just_resumed(at) or record.may_be_unaware(at, token))
                    for token, record in ours.items()
                )
                > PERMITS
            ):
                yield f"{path}: {[record.spec.who for record in ours.values()]} at the same time"
    yield from _broken_queue(records, final_state)


def _broken_counter(path: str, counter: Counter, records: Sequence[Record]) -> Iterator[str]:
    if counter.value != len(counter.writes):
        yield f"{path}: {len(counter.writes)} increments, but the counter is {counter.value}"
    tokens = Tally(entry.token for entry in counter.writes)
    if twice := [token for token, times in tokens.items() if times > 1]:
        yield f"{path}: tokens with several increments: {twice}"
    holders = {entry.token: entry.who for entry in counter.grants}
    if strange := [write for write in counter.writes if holders[write.token] != write.who]:
        yield f"{path}: written with somebody else's token: {strange}"
    written = {(entry.who, entry.token) for entry in counter.writes}
    for record in _at(path, records):
        who, tokens_of = record.spec.who, map(int, record.output["acknowledged"])
        if missing := [token for token in tokens_of if (who, token) not in written]:
            yield f"{who}: acknowledged, but the store knows nothing of it: {missing}"


def _broken_queue(records: Sequence[Record], final_state: FinalState) -> Iterator[str]:
    put = {text for record in records if record.uses_coord for text in record.output["put"]}
    took = Tally(final_state.consumed + final_state.remaining)
    took.update(text for record in records for text in record.output["took"])
    if twice := [text for text in put if took[text] > 1]:
        yield f"taken out of the queue more than once: {twice}"
    perhaps = {text for record in records for text in record.output["tries"]}
    if lost := [text for text in put if not took[text] and text not in perhaps]:
        yield f"put into the queue, and neither taken nor there: {lost}"


def _at(path: str, records: Sequence[Record]) -> list[Record]:
    return [record for record in records if record.spec.path == path]


# -- the report -----------------------------------------------------------------------------------------


def progress(records: Sequence[Record]) -> str:
    paths = sorted({record.spec.path for record in records})
    return ", ".join(f"{path}: {sum(record.rounds for record in _at(path, records))}" for path in paths)


def report(records: Sequence[Record], store: Store, final_state: FinalState, began: float) -> str:
    """A row for each library and a line for each path; `began` is the time of the first fault."""
    rows = [f"{'':8}{'rounds':>8}{'refused':>9}{'lost':>7}{'renewed':>9}{'killed':>8}{'stopped':>9}"]
    rows += [_row(library, records, store) for library in sorted({record.spec.library for record in records})]
    rows += [
        _counter_line(path, counter, records, began)
        for path, counter in sorted(store.counters.items())
        if counter.writes
    ]
    rows += [_room_line(path, room, records, began) for path, room in sorted(store.rooms.items())]
    rows.append(f"rounds at each path: {progress(records)}")
    if any(record.spec.work is Workload.QUEUE for record in records):
        rows.append(_queue_line(records, final_state))
    return "\n".join(rows)


def _row(library: str, records: Sequence[Record], store: Store) -> str:
    ours = {record.spec.who: record for record in records if record.spec.library == library}
    rounds, lost, renewed = (
        sum(len(record.output[word]) for record in ours.values())
        for word in ("acknowledged", "lost", "renewed")
    )
    refused = sum(entry.who in ours for counter in store.counters.values() for entry in counter.refusals)
    kills, stops = (
        sum(record.kills for record in ours.values()),
        sum(len(record.stops) for record in ours.values()),
    )
    return f"{library:8}{rounds:8}{refused:9}{lost:7}{renewed:9}{kills:8}{stops:9}"


def _counter_line(path: str, counter: Counter, records: Sequence[Record], began: float) -> str:
    acknowledged = sum(record.rounds for record in _at(path, records))
    return (
        f"{path}: counter {counter.value} = {acknowledged} acknowledged + {counter.value - acknowledged} of "
        f"unknown outcome; {_grants(counter.grants, records, began)}"
    )


def _room_line(path: str, room: Room, records: Sequence[Record], began: float) -> str:
    most = max((len(inside) for _, inside in room.meetings), default=0)
    return f"{path}: at most {most} inside, stopped ones included; {_grants(room.grants, records, began)}"


def _grants(grants: Sequence[Entry], records: Sequence[Record], began: float) -> str:
    library = {record.spec.who: record.spec.library for record in records}
    over = sum(library[grant.who] != library[other.who] for grant, other in pairwise(grants))
    gaps = [(later.at - sooner.at, sooner) for sooner, later in pairwise(grants) if later.at >= began]
    longest, after = max(gaps, default=(math.inf, Entry(began, "nobody", 0)))
    return (
        f"{over} handovers between libraries, longest without a grant {longest:.1f} s, after that of "
        f"{after.who} at {after.at - began:.0f} s"
    )


def _queue_line(records: Sequence[Record], final_state: FinalState) -> str:
    put, took = (sum(len(record.output[word]) for record in records) for word in ("put", "took"))
    return (
        f"queue: coord's users put {put} items; {len(final_state.consumed)} were taken with coord, "
        f"{took} with kazoo, {len(final_state.remaining)} when all had ended"
    )
