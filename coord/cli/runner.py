"""Runs one job (a parsed command) outside the shell, with its session, time limit, signals and output.

- The time limit covers connecting and running the job. For a long-running job it covers only connecting.
  While that job reports progress, as subtree operations do, the limit also applies to each disconnection.
- SIGINT and SIGTERM cancel the job, and the session is closed cleanly. A second signal ends the process.
- SIGHUP also cancels the job, unless it is ignored or already has a handler.
- If a job ends early, its error says how far it got.
- A closed pipe ends only a stream (`Job.is_stream`). Any other job finishes, so that its status is true.

`failure_from` maps the resulting errors to messages and exit codes, for both `main` and the shell.
"""

from __future__ import annotations

import logging
import signal
import sys
from typing import Final, NamedTuple

import click
import trio

import coord
from coord.cli.credentials import using_credentials
from coord.cli.job import ExitWith, Job, Needs
from coord.cli.output import OutputClosed, OutputFailed, Printer, print_error
from coord.client.environment import Credentials
from coord.errors import (
    AuthFailed,
    BadArguments,
    ConfigError,
    ConnectionLost,
    CoordError,
    NoAuth,
    ProtocolError,
    SessionClosedRequireSaslAuth,
    SessionExpired,
)
from coord.internal.system.processes import hangup_signal
from coord.internal.system.supervision import SIGNALLED
from coord.security.tls_settings import TlsSettings
from coord.tools.results import escape_controls
from coord.tools.tls import using_tls
from coord.wire.records import ACL, QuickDataclass

SESSION_SECONDS: Final = 10.0
HINT_DELAY_SECONDS: Final = 0.5
"""After this time without a connection, a user at a terminal is told the reason."""
DRAIN_SECONDS: Final = 0.5
"""How long a slow reader may continue to read the output after Ctrl-C."""


class Interrupted(Exception):
    """The command was ended by a signal."""

    def __init__(self, number: int) -> None:
        super().__init__("interrupted")
        self.number = number


class Target(QuickDataclass):
    """The global options: the connection string, the time limit, the credentials, the TLS settings and the
    default ACL."""

    servers: str
    seconds: float
    auth: Credentials
    tls: TlsSettings | None = None
    default_acl: list[ACL] | None = None


def run_job(job: Job, target: Target, *, as_json: bool = False) -> int:
    with job.translating_errors(), using_tls(target.tls), using_credentials(target.auth):
        return _run_job(job, target, as_json=as_json)


def _run_job(job: Job, target: Target, *, as_json: bool) -> int:
    out = Printer(as_json=as_json, streaming=job.long_running)
    with LastLogMessage() as last_log:
        try:
            try:
                if job.needs is Needs.TARGET:  # such a job handles its own sessions, time limits and signals
                    return trio.run(job.run, target, out)
                return trio.run(Execution(job, target, out, last_log).run)
            finally:
                out.flush(after_failure=sys.exception() is not None)
        except OutputClosed:
            return 0
        except BaseExceptionGroup as group:
            if group.subgroup(KeyboardInterrupt):
                raise KeyboardInterrupt from None
            raise
        except Exception as error:
            if out.progress_summary:
                error.add_note(out.progress_summary)
            raise


class Execution:
    def __init__(self, job: Job, target: Target, out: Printer, last_log: LastLogMessage) -> None:
        self.job = job
        self.target = target
        self.out = out
        self.last_log = last_log
        self._scope = trio.CancelScope()
        self._ended_by: Exception | None = None

    async def run(self) -> int:
        """Run the job and return the exit code. Raises the job's error, or the error that ended it early."""
        code = 0
        async with trio.open_nursery() as nursery:
            await nursery.start(self._end_on_a_signal)
            if signal.getsignal(hangup_signal()) is signal.SIG_DFL:
                await nursery.start(self._end_on_a_hangup)
            nursery.start_soon(self._write)
            nursery.start_soon(self._explain_delay)
            try:
                with self._scope:
                    async with self.job.with_input():
                        code = await self._connect_and_run()
            except Exception as error:
                self._ended_by = self._ended_by or error
            if self.job.long_running:
                await self._finish_output()
            nursery.cancel_scope.cancel(reason="the job is done")
        if self._ended_by is not None:
            raise self._ended_by
        return code

    async def _connect_and_run(self) -> int:
        job, target = self.job, self.target
        with trio.move_on_after(target.seconds) as limit:
            if not job.needs_client:
                if job.long_running:
                    limit.deadline = float("inf")
                return await job.run(target.servers if job.needs is Needs.SERVERS else None, self.out)
            timeout = SESSION_SECONDS if job.session_timeout is None else job.session_timeout
            servers = job.connect_string(target.servers)
            # The session keeps its timeout, because a child command can outlive this process.
            async with coord.connect(
                servers,
                timeout=timeout,
                auth=target.auth,
                default_acl=target.default_acl,
                tls=target.tls,
                end_with_process=False,
            ) as zk:
                if job.long_running:
                    limit.deadline = float("inf")
                return await self._with_client(zk)
        raise self._timeout_error()

    async def _with_client(self, zk: coord.Client) -> int:
        if not self.job.long_running:
            return await self.job.run(zk, self.out)
        code = 0
        failure: Exception | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._end_if_disconnected, zk)
            try:
                code = await self.job.run(zk, self.out)
            except Exception as error:
                failure = error
            nursery.cancel_scope.cancel(reason="the job is done")
        if failure is not None:
            raise failure
        return code

    async def _end_if_disconnected(self, zk: coord.Client) -> None:
        """End the job if it is disconnected for longer than the time limit while it reports progress."""
        ready = (coord.SessionState.CONNECTED, coord.SessionState.CONNECTED_READ_ONLY)
        while True:
            await zk.session.state.wait_value(lambda state: state not in ready)
            with trio.move_on_after(self.target.seconds):
                await zk.session.state.wait_value(lambda state: state in ready)
                continue
            if self.out.is_reporting_progress:
                self._end(self._timeout_error())
                return

    async def _end_on_a_signal(self, task_status: trio.TaskStatus[None]) -> None:
        # Shells start background jobs with SIGINT ignored, so that Ctrl-C does not affect them.
        ignored = signal.getsignal(signal.SIGINT) is signal.SIG_IGN
        wanted = [signal.SIGTERM] if ignored else [signal.SIGINT, signal.SIGTERM]
        with trio.open_signal_receiver(*wanted) as signals:
            task_status.started()
            async for number in signals:
                self._end(Interrupted(number))
                return

    async def _end_on_a_hangup(self, task_status: trio.TaskStatus[None]) -> None:
        # When a terminal closes, both the shell and the kernel send SIGHUP. The cleanup must survive both.
        with trio.open_signal_receiver(hangup_signal()) as signals:
            task_status.started()
            async for number in signals:
                self._end(Interrupted(number))

    async def _explain_delay(self) -> None:
        await trio.sleep(HINT_DELAY_SECONDS)
        if self.last_log.is_connection_failure and sys.stderr.isatty():
            print_error(f"{self.last_log.text}; trying for {self.target.seconds:g} s")

    async def _write(self) -> None:
        if not self.job.long_running:
            return
        try:
            await self.out.write_forever(self._end_if_stream)
        except OutputFailed as error:
            if self.job.writes:
                error.add_note("the command may not have made all its changes")
            self._end(error)

    def _end_if_stream(self) -> None:
        if self.job.is_stream:
            self._end(OutputClosed())

    async def _finish_output(self) -> None:
        """After the session has ended, wait until the output is written, but only briefly after a signal."""
        if not isinstance(self._ended_by, OutputFailed | OutputClosed):
            timeout = DRAIN_SECONDS if isinstance(self._ended_by, Interrupted) else float("inf")
            with trio.move_on_after(timeout) as self._scope:
                await self.out.wait_written()
        self.out.discard()

    def _end(self, reason: Exception) -> None:
        self._ended_by = self._ended_by or reason
        self._scope.cancel(reason=str(reason))

    def _timeout_error(self) -> TimeoutError:
        target = self.target
        if not self.job.needs_client and not self.last_log.is_connection_failure:
            return TimeoutError(f"timed out after {target.seconds:g} s")
        reason = f": {self.last_log.text}" if self.last_log.text else ""
        return TimeoutError(f"no answer from {target.servers} within {target.seconds:g} s{reason}")


class LastLogMessage(logging.Handler):
    """A log handler that keeps the client's last message, which may explain why there is no connection.

    While its ``with`` block is active, the logs of the client and the recipes stay off the terminal.
    """

    text = ""
    is_connection_failure = False  # whether `text` says why the client could not connect
    _logger = logging.getLogger("coord.client")
    _recipes = logging.getLogger("recipes")
    _null_handler = logging.NullHandler()

    def emit(self, record: logging.LogRecord) -> None:
        outage = getattr(record, "outage", "")  # the connector passes the servers and why they failed
        self.is_connection_failure = bool(outage)
        if outage:
            # The client's own message may say that it is still trying, but a command gives up.
            self.text = f"no connection to {outage}"
        else:
            self.text = record.getMessage()

    def __enter__(self) -> LastLogMessage:
        self._level = self._logger.level
        self._logger.setLevel(logging.INFO)
        self._logger.addHandler(self)
        self._recipes.addHandler(self._null_handler)  # the command itself reports that a lock is lost
        return self

    def __exit__(self, *_: object) -> None:
        self._recipes.removeHandler(self._null_handler)
        self._logger.removeHandler(self)
        self._logger.setLevel(self._level)


# -- exit codes -----------------------------------------------------------------------------------------

OK, FAILED, USAGE, NO_CONNECTION, NO_PERMISSION = range(5)
INTERRUPTED: Final = SIGNALLED + signal.SIGINT
EXIT_CODES: Final[tuple[tuple[type[Exception], int], ...]] = (
    (AuthFailed, NO_PERMISSION),
    (NoAuth, NO_PERMISSION),
    (SessionClosedRequireSaslAuth, NO_PERMISSION),
    (OutputFailed, FAILED),
    (ConnectionLost, NO_CONNECTION),
    (SessionExpired, NO_CONNECTION),
    (ProtocolError, NO_CONNECTION),
    (OSError, NO_CONNECTION),
    (ConfigError, USAGE),
    (BadArguments, USAGE),
    (ValueError, USAGE),
    (CoordError, FAILED),
)
"""The exit code for each expected error. The first matching class applies. Any other exception is a bug."""


class Failure(NamedTuple):
    exit_code: int
    message: str
    """One line, or "" if nothing should be printed."""


def failure_from(error: Exception) -> Failure | None:
    """Return the exit code and message for `error`, or None if the error is a bug."""
    if isinstance(error, ExitWith):
        return Failure(error.code, error_line(error) if str(error) else "")
    if isinstance(error, click.ClickException):
        return Failure(USAGE, error_line(error))
    if isinstance(error, OSError) and error.filename is not None:  # a local file, and not the network
        return Failure(FAILED, error_line(error))
    code = next((code for cls, code in EXIT_CODES if isinstance(error, cls)), None)
    return None if code is None else Failure(code, error_line(error))


def error_line(error: Exception) -> str:
    """Return the error's message and its notes, which say how far the command got, as one line."""
    message = str(error) or type(error).__name__
    if isinstance(error, OSError) and error.filename is not None:
        message = f"{error.filename}: {error.strerror}"
    if isinstance(error, click.ClickException):
        context = error.ctx if isinstance(error, click.UsageError) else None
        message = error.format_message()
        if context:
            command = context.command_path.removeprefix("coord").strip()
            message = f"{command}: {message}" if command else message
            message = f"{message} (see {context.command_path} --help)"
    notes: list[str] = getattr(error, "__notes__", [])
    return escape_controls(" ".join("; ".join([message, *notes]).split()))
