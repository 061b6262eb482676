"""A scheduler for Celery's beat that can run several times: one beat leads and sends, the others wait.

docs/design/recipes.md ("Celery beat") has the steps of each message, and what follows if one is the
last.

Synopsis::

    app.conf.beat_scheduler = "coord.contrib.celery:Scheduler"
    app.conf.coord_server = "127.0.0.1:2181"  # or COORD_SERVER in the environment

`coord_path` is for programs that share a server and their app's name. `coord_options` has further arguments
of `coord.blocking.connect`.
"""

from __future__ import annotations

import copy
import json
import logging
import math
import os
import socket
import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any, Final
from uuid import NAMESPACE_URL, uuid5

from celery import beat
from celery.utils.time import maybe_make_aware
from kombu.exceptions import OperationalError
from kombu.utils.url import maybe_sanitize_url

from coord import ConfigError, CoordError
from coord.blocking import Client, Contender, Election, LeadershipLost, TooSlowError, connect, fail_after
from coord.contrib.beat_record import BeatRecord
from coord.contrib.beat_term import CLOCK_SECONDS_MAX, BeatTerm, ClockIsWrong
from coord.contrib.configured_server import configured_server

logger = logging.getLogger("coord.contrib")

PAUSE_SECONDS: Final = 5.0
"""between a term that has ended with an error and the next campaign. A lost term can go on at once"""
GIVE_WAY_SECONDS: Final = 60.0
"""A beat with a wrong clock that leads again so soon after it has stepped down leads on."""
SHOWN_ENTRIES: Final = 100
"""how many names of its entries a beat shows to others"""


class BrokerIsAway(Exception):
    """A message did not reach the broker."""


class Scheduler(beat.Scheduler):
    """The scheduler of one beat. It makes no connection before its first `tick`."""

    _zk: Client | None = None
    _term: BeatTerm | None = None
    _waits_for = b""
    """the leader that was logged last"""
    _gave_way_at = -math.inf
    """when this beat last stepped down because of its clock"""

    # -- what Celery calls ----------------------------------------------------------------------------

    def setup_schedule(self) -> None:
        self._configured: dict[str, dict[str, Any]] = {}
        self._follow_configuration()
        self.install_default_entries(self.schedule)
        self.info  # noqa: B018  raises an error if the configuration lacks something

    def tick(self, *args: Any, **kwargs: Any) -> float:
        """Send one message if that is due, and return the seconds until the next look. Whoever does not lead
        waits here."""
        try:
            self.producer  # noqa: B018  it connects: whoever cannot reach the broker is to let others lead
            if self._term is None and not self._campaign():
                return 0
            assert self._term is not None
            self._term.ensure()
            self._follow_configuration()
            self._term.follow(self.schedule)
            for entry in self.schedule.values():
                if entry.name not in self._term.records:  # it is new, and the next leader has to know when
                    self._term.write(_record_of(entry))
            delay: float = super().tick(*args, **kwargs)
            return delay
        except (CoordError, TooSlowError, ClockIsWrong, BrokerIsAway) as error:
            if isinstance(error, ClockIsWrong):
                self._gave_way_at = time.monotonic()
            logger.warning("this beat is not the leader of %s: %s", self._path, error)
            self._step_down()
            return 0 if isinstance(error, LeadershipLost) else PAUSE_SECONDS

    def apply_entry(self, entry: Any, producer: Any = None) -> None:
        """Send the message of a due entry. `schedule` has the same entry already as it is after that."""
        assert self._term is not None
        sent = _record_of(self.schedule[entry.name])
        task_id = _task_id(self._path, entry)
        self._term.write(sent._replace(sending=task_id))
        self._send(entry, task_id, producer)
        self._term.write(sent)

    def close(self) -> None:
        """Let another beat lead. Celery calls it from the handler of a signal, too, and then again."""
        zk, self._zk = self._zk, None
        try:
            self._step_down()
            if zk is not None:
                zk.close()
        finally:
            super().close()

    @property
    def info(self) -> str:
        """For what beat prints when it starts."""
        return f"    . coord -> {self._server}, {self._path}"

    # -- configuration --------------------------------------------------------------------------------

    @property
    def _server(self) -> str:
        return configured_server(self.app.conf.get("coord_server"), "coord_server in Celery's configuration")

    @property
    def _path(self) -> str:
        path = self.app.conf.get("coord_path") or (self.app.main and f"/celery/{self.app.main}")
        if not path:
            raise ConfigError("this Celery app has no name: set coord_path, for example to /celery/shop")
        return str(path)

    def _follow_configuration(self) -> None:
        """Take over what has changed in `beat_schedule` since the last look."""
        configured = {name: dict(entry) for name, entry in self.app.conf.beat_schedule.items()}
        if configured == self._configured:
            return
        for name in self._configured.keys() - configured.keys():
            self.schedule.pop(name, None)
        for name, fields in configured.items():
            entry = self.Entry(**{**fields, "name": name, "app": self.app})
            if name in self.schedule:
                self.schedule[name].update(entry)
            else:
                self.schedule[name] = entry
        self._configured = configured
        self._heap = None  # Celery does not see a change within an entry

    # -- leading --------------------------------------------------------------------------------------

    def _campaign(self) -> bool:
        """Wait until this beat leads, and make its timetable continue where the last leader was. False if
        another one has led for `max_interval`."""
        try:
            with fail_after(self.max_interval):
                if self._zk is None:
                    self._zk = connect(self._server, **self.app.conf.get("coord_options", {})).start()
                    self._zk.ensure_chroot()
                me = self._describe()
                election = Election(self._zk, f"{self._path}/leader", data=json.dumps(me).encode())
                self._log_leader(next(iter(election.contenders()), None), me)
                self._term = BeatTerm(self._zk, self._path, election.lead())
        except TooSlowError:
            return False
        self._waits_for = b""
        self._term.begin(any_clock=time.monotonic() - self._gave_way_at < GIVE_WAY_SECONDS)
        self._continue(self._term)
        logger.info("this beat is now the leader of %s", self._path)
        return True

    def _describe(self) -> dict[str, Any]:
        """What other beats see of this one."""
        urls = self.app.conf.broker_write_url or self.app.conf.broker_url or ""
        urls = urls.split(";") if isinstance(urls, str) else urls
        return {
            "host": socket.gethostname(),
            "pid": os.getpid(),
            "brokers": sorted(maybe_sanitize_url(url) for url in urls),
            "entries": sorted({*self.schedule} - {"celery.backend_cleanup"})[:SHOWN_ENTRIES],
        }

    def _log_leader(self, leader: Contender | None, me: dict[str, Any]) -> None:
        if leader is None or leader.data == self._waits_for:
            return
        self._waits_for = leader.data
        other = json.loads(leader.data)
        where = f"process {other['pid']} on {other['host']}"
        logger.info("this beat is on standby while %s is the leader of %s", where, self._path)
        strange = other["entries"] and me["entries"] and not {*other["entries"]} & {*me["entries"]}
        if strange or other["brokers"] != me["brokers"]:
            logger.error(
                "%s is the leader of %s but has different %s, so this beat's tasks are not sent: give each "
                "application its own coord_path",
                where,
                self._path,
                "entries" if strange else "brokers",
            )

    def _continue(self, term: BeatTerm) -> None:
        """Take over what the server knows of the entries, and finish what the last leader has begun."""
        self._heap = None
        term.follow(self.schedule)
        for name, entry in self.schedule.items():
            record = term.records.get(name)
            if record is not None:
                now = maybe_make_aware(entry.default_now())
                entry.last_run_at = record.last_run_at.astimezone(self.app.timezone)
                if entry.last_run_at > now + timedelta(seconds=CLOCK_SECONDS_MAX):
                    entry.last_run_at = now  # the last leader's clock was wrong
                entry.total_run_count = record.runs
                if record.sending is not None:
                    self._send_again(entry, record.sending, now)
                    term.write(record._replace(sending=None))

    def _send_again(self, entry: Any, task_id: str, now: datetime) -> None:
        """Send what may not have reached the broker, unless the entry is due again, or it is too late."""
        deadline = self.app.conf.beat_cron_starting_deadline
        too_late = deadline is not None and now - entry.last_run_at > timedelta(seconds=deadline)
        if too_late or entry.is_due()[0]:
            logger.info(
                "the last task of %s (%s) may not have been sent; it is out of date and will not be resent",
                entry.name,
                task_id,
            )
        else:
            self._send(entry, task_id, self.producer)

    def _step_down(self) -> None:
        term, self._term = self._term, None
        if term is not None:
            term.end()

    def _send(self, entry: Any, task_id: str, producer: Any) -> None:
        """Raises `BrokerIsAway`. Any other error would come again, and is only logged."""
        identified = copy.copy(entry)
        identified.options = {"task_id": task_id, **entry.options}
        logger.info("sending the due task %s (%s) as %s", entry.name, entry.task, task_id)
        try:
            self.apply_async(identified, producer=producer, advance=False)
        except beat.SchedulingError as error:
            if isinstance(error.__context__, (OperationalError, OSError, *self.connection.connection_errors)):
                self._disconnect()
                raise BrokerIsAway(str(error)) from error
            logger.exception("skipping the task of the entry %s because it cannot be sent", entry.name)

    def _disconnect(self) -> None:
        """From the broker. Celery connects again when it needs a producer."""
        self.__dict__.pop("producer", None)
        connection = self.__dict__.pop("connection", None)
        if connection is not None:
            connection.release()


def _record_of(entry: Any) -> BeatRecord:
    return BeatRecord(entry.name, maybe_make_aware(entry.last_run_at), entry.total_run_count)


def _task_id(path: str, entry: Any) -> str:
    """A UUID made of the entry and its due time."""
    now = entry.default_now()
    schedule = copy.copy(entry.schedule)
    schedule.app = entry.app  # Celery's copies lose it, and with it the time zone
    schedule.nowfun = lambda: now  # else the due time would differ by the time that the calculation takes
    due = maybe_make_aware(now)
    with suppress(NotImplementedError):  # a program's own schedule may only say whether it is due now
        due += schedule.remaining_estimate(entry.last_run_at)
    return str(uuid5(NAMESPACE_URL, f"{path} {entry.name} {due.astimezone(UTC).isoformat()}"))
