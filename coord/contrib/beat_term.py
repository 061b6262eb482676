"""The stored state of Celery's beat schedule, as the leading beat process maintains it during its term.

`BeatTerm` reads and writes each entry's record and run history, and `Message` tracks one task message until
its outcome is known. `coord.contrib.celery` decides what is due.

- Every write is fenced, so the server rejects it once the leadership is lost.
- The host's clock is compared with the server's at the start of the term, and with the monotonic clock
  afterwards. A beat with a wrong clock would run entries at the wrong time, and mislead the next leader.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final, Self

from coord import CoordError, NodeExists, NoNode, Stat
from coord.blocking import Client, Grant, fail_after
from coord.client.retry import Retry
from coord.internal.doubling_pause import DoublingPause
from coord.internal.guest.safe_logger import SafeLogger
from coord.recipes.base.znode_names import znode_name
from coord.recipes.job_records.beat_record import BeatRecord
from coord.recipes.job_records.run_history import (
    HISTORY,
    History,
    Record,
    describe,
    milliseconds,
    now_ms,
    skipped_range,
    worker_name,
)
from coord.recipes.job_records.run_outcomes import DONE, FAILED, INTERRUPTED, RUNNING, SKIPPED, WAITING

logger = SafeLogger("coord.contrib")

SKEW_SECONDS_MAX: Final = 60.0
"""The maximum difference between the clocks of this host and the server."""
RETENTION_SECONDS: Final = 3600.0
"""A record is deleted once no leader has had its entry for this long, which outlasts a deployment."""
REQUEST_SECONDS: Final = 30.0
"""How long a leader waits for a reply. Its session normally expires earlier."""


class ClockSkewError(Exception):
    """The clocks of this host and the server are too far apart."""


class BeatTerm:
    """One leadership term, whose handle is `grant`. `path` is the znode that all beat processes share."""

    def __init__(self, zk: Client, path: str, grant: Grant) -> None:
        self._zk = zk
        self._path = path
        self._grant = grant
        self.records: dict[str, BeatRecord] = {}  # by entry name
        self._histories: dict[str, History] = {}
        self._server_ahead = 0.0  # the server's time minus the monotonic time
        self._accepted_skew = 0.0  # the skew that this term tolerates

    def begin(self, *, any_clock: bool = False) -> None:
        """Check the clock and load the stored records. Raises `ClockSkewError`. With `any_clock`, the current
        skew is tolerated, and only a further change raises that error."""
        with fail_after(REQUEST_SECONDS):
            entries = f"{self._path}/entries"
            self._zk.ensure_path(entries)
            with self._grant.transaction() as transaction:
                transaction.set(self._path, b"")
            [written] = transaction.results
            assert isinstance(written, Stat)
            self._server_ahead = written.mtime / 1000 - time.monotonic()
            if any_clock and abs(self._skew) > SKEW_SECONDS_MAX:
                self._accepted_skew = self._skew
                logger.error(
                    "this beat is the leader although its clock differs from the coord server's by %.0f "
                    "seconds: no other beat has a more accurate clock",
                    abs(self._skew),
                )
            self.ensure()
            for znode in self._zk.children(entries, linearizable=True):
                try:
                    record = BeatRecord.decode(self._zk.get(f"{entries}/{znode}")[0], f"{entries}/{znode}")
                except ValueError as error:
                    logger.error("treating an entry as new because its record is invalid: %s", error)
                else:
                    self.records[record.name] = record

    def ensure(self) -> None:
        """Raise `LeadershipLost` if the term has ended, and `ClockSkewError` if the clock is wrong."""
        self._grant.ensure()
        skew = self._skew
        if abs(skew - self._accepted_skew) > SKEW_SECONDS_MAX:
            direction = "ahead of" if skew > 0 else "behind"
            raise ClockSkewError(
                f"this host's clock is {abs(skew):.0f} seconds {direction} the coord server's"
            )

    @property
    def _skew(self) -> float:
        return time.time() - self._server_time

    @property
    def _server_time(self) -> float:
        return time.monotonic() + self._server_ahead

    def reconcile(self, names: Collection[str]) -> None:
        """Set `unknown_since` if an entry is not in `names`, clear it if it is, and delete expired
        records."""
        for name, record in list(self.records.items()):
            since = record.unknown_since
            gone = since is not None and since.timestamp() < self._server_time - RETENTION_SECONDS
            if gone:
                self._delete(name)  # an entry that comes back later is a new one
            elif since is not None and name in names:
                self.write(record._replace(unknown_since=None))
            elif since is None and name not in names:
                self.write(record._replace(unknown_since=datetime.fromtimestamp(self._server_time, UTC)))

    def history(self, name: str) -> History:
        """Return the history of an entry, and create its znode if necessary."""
        path = self._entry_path(name, HISTORY)
        with fail_after(REQUEST_SECONDS):
            while name not in self._histories:
                with Retry(new_session=False):  # suppresses a lost reply, so the loop repeats
                    self._zk.ensure_path(path)
                    self._histories[name] = History.decode(self._zk.get(path, linearizable=True)[0])
        return self._histories[name]

    def write(self, record: BeatRecord, history: History | None = None) -> None:
        """Write an entry's record and its history in one transaction. Unknown fields are preserved."""
        before = self.records.get(record.name)
        if before is not None:
            record = record._replace(others=before.others)
        path = self._entry_path(record.name)
        data = record.encode()
        exists = before is not None
        with fail_after(REQUEST_SECONDS):
            while True:
                try:
                    with Retry(new_session=False):
                        with self._grant.transaction() as transaction:
                            (transaction.set if exists else transaction.create)(path, data)
                            if history is not None:
                                transaction.set(self._entry_path(record.name, HISTORY), history.encode())
                        break
                except (NodeExists, NoNode) as error:
                    if error.path == path:
                        exists = isinstance(error, NodeExists)
                    else:  # somebody has deleted the history
                        with Retry(new_session=False):
                            self._zk.ensure_path(self._entry_path(record.name, HISTORY))
        self.records[record.name] = record

    def _delete(self, name: str) -> None:
        for path in (self._entry_path(name, HISTORY), self._entry_path(name)):
            with (
                Retry(NoNode, new_session=False),
                fail_after(REQUEST_SECONDS),
                self._grant.transaction() as transaction,
            ):
                transaction.delete(path)
        del self.records[name]
        self._histories.pop(name, None)

    def _entry_path(self, name: str, parent: str = "entries") -> str:
        return f"{self._path}/{parent}/{znode_name(name)}"

    def end(self) -> None:
        """Give up the leadership. Never raises."""
        with suppress(CoordError):
            self._grant.release()


RETRY_SECONDS_MAX: Final = 60.0
RETRY_FACTOR: Final = 5
"""An attempt blocks all entries, so the pause after a failure is at least this many times as long."""
TIMES_MAX: Final = 100
"""How many overdue times of an entry are computed for its history."""


class Message:
    """The task message for one scheduled time of an entry, from when it is due until its outcome is known.

    This class keeps `record` and `history` consistent, and the caller writes both in one transaction.
    `record.sending` has the message's id until there is an outcome. The outcome is that of sending, because
    beat does not learn what a worker does with the message.
    """

    def __init__(self, record: BeatRecord, history: History, run: Record) -> None:
        self.record = record
        self.history: Final = history
        self.task_id: Final = run.task_id
        self.retry_at = 0.0
        """The monotonic time of the next attempt."""
        self._run = run
        self._attempt_at = 0.0
        self._pause = DoublingPause(1.0, RETRY_SECONDS_MAX)

    @classmethod
    def create(cls, record: BeatRecord, history: History, due_times: Sequence[datetime]) -> Self:
        """The message for the last of the entry's overdue times. As in Celery, it replaces the others."""
        _interrupt_open_runs(history)
        first_ms = milliseconds(due_times[0])
        due_ms = milliseconds(due_times[-1])
        if len(due_times) > 1:
            last_ms = milliseconds(due_times[-2]) if len(due_times) <= TIMES_MAX else due_ms - 1
            history.add(skipped_range(first_ms, last_ms, "a later time was already due"))
        run = Record(due_ms, worker=worker_name(), began_ms=now_ms(), task_id=str(record.sending))
        return cls(record, history, history.add(run))

    @classmethod
    def take_over(cls, record: BeatRecord, history: History) -> Self:
        """Return the message that the previous leader left unsent. Older versions wrote no history."""
        before = next((run for run in reversed(history.records) if run.task_id == record.sending), None)
        if before is not None and before.outcome == WAITING:
            return cls(record, history, before)
        _interrupt_open_runs(history)
        run = Record(milliseconds(record.last_run_at), attempt=2, task_id=str(record.sending))
        if before is not None:
            run.due_ms, run.attempt = before.due_ms, before.attempt + 1
        return cls(record, history, history.add(run))

    def begin_attempt(self) -> None:
        self._attempt_at = time.monotonic()
        self._run.attempt += self._run.outcome == WAITING
        self._run.worker, self._run.began_ms = worker_name(), now_ms()

    def postpone(self, error: BaseException) -> float:
        """Note a failed attempt, and return the seconds until the next one."""
        self._run.end(WAITING, now_ms(), describe(error))
        seconds = max(self._pause.take(), RETRY_FACTOR * (time.monotonic() - self._attempt_at))
        self.retry_at = time.monotonic() + seconds
        return seconds

    def end(self, error: BaseException | None = None) -> None:
        """Note that the broker has the message, or that the last attempt has failed with `error`."""
        self._run.end(DONE if error is None else FAILED, now_ms(), "" if error is None else describe(error))
        self.record = self.record._replace(sending=None)

    def abandon(self) -> None:
        """Note that the message is too old to be resent."""
        if self._run.outcome == WAITING:
            self._run.outcome = FAILED
        else:
            self._run.end(SKIPPED, error="it may not have been sent, and was out of date")
        self.record = self.record._replace(sending=None)


def _interrupt_open_runs(history: History) -> None:
    for run in history.records:
        if run.outcome in (RUNNING, WAITING):
            run.end(INTERRUPTED, error=run.error or "its beat died or lost the leadership")
