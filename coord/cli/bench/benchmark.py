"""Runs `coord bench`: creates znodes, applies the load for each operation, prints the results, and cleans up.

An ordinary client creates and deletes the znodes, while the `Engine` sends the load on its own connections.

- The command first prints what it will write.
- All znodes are below a root with a unique name. If that root already exists, nothing is changed.
- The root is deleted at the end, even after Ctrl-C, an error or a short connection loss. If that fails, the
  command says so.
- An interrupted measurement is printed too, unless it was still warming up. Failed requests lead to an error
  and a nonzero exit code.
"""

from __future__ import annotations

import codecs
import locale
import os
import secrets
import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from time import monotonic, perf_counter_ns, process_time_ns
from typing import Final, Self

import trio

from coord import Client, ConnectionLost, CoordError, NodeExists, NoNode, SessionState
from coord.cli.bench.engine import Engine
from coord.cli.bench.report import EIGHTHS, Measurement, Summary, bar
from coord.cli.bench.sessions import close_sessions, open_sessions
from coord.cli.bench.stats import CONNECTION_ERRORS, UNANSWERED, Tally
from coord.cli.bench.workload import Plan, Workload, workload_of, znodes
from coord.client.connection.hosts import servers_in
from coord.tools.command_io import Advance, Output
from coord.tools.results import Note
from coord.tools.subtrees.commands import delete_all
from coord.tools.subtrees.walk import Pipeline, batches

SLICE_SECONDS: Final = 0.05
"""How long the engine runs without yielding to trio. Ctrl-C and the client's pings may wait that long."""
CLEANUP_SECONDS: Final = 5.0
"""How long the final deletion waits for a connection."""


class RequestsFailed(CoordError):
    """Some requests were answered with errors."""


async def run_bench(
    zk: Client,
    out: Output,
    plan: Plan,
    *,
    auth: Sequence[tuple[str, str]] = (),
    timeout: float = 10.0,
) -> None:
    """Apply the load to the client's servers, and print the results of each operation.

    A connection is dropped if no reply arrives for `timeout` seconds. Raises `RequestsFailed`,
    `ConnectionLost`, and the errors of creating znodes.
    """
    root = f"/coord-bench-{secrets.token_hex(4)}"
    out(plan.announcement(zk.hosts, f"{zk.chroot}{root}"))
    left_behind, owns_root = False, True
    try:
        await _create_znodes(zk, out, root, plan)
        await _run_load(zk, out, root, plan, auth, timeout)
    except NodeExists as error:
        owns_root = error.path != root  # a root that already existed must not be deleted
        raise
    finally:
        left_behind = owns_root and not await _clean_up(zk, out, root)
    if left_behind:
        raise ConnectionLost("could not delete the benchmark's znodes", path=root, operation="bench")


# -- znodes -------------------------------------------------------------------------------------------


async def _create_znodes(zk: Client, out: Output, root: str, plan: Plan) -> None:
    await zk.create(root)
    with out.progress("creating") as advance:
        async with Pipeline() as pipeline:
            for batch in batches(znodes(root, plan), size=lambda znode: len(znode[1])):
                await pipeline.submit(partial(_create_batch, zk, batch, advance))


async def _create_batch(zk: Client, batch: Sequence[tuple[str, bytes]], advance: Advance) -> None:
    transaction = zk.transaction()
    for path, data in batch:
        transaction.create(path, data)
    await transaction.commit()
    advance(len(batch))


async def _clean_up(zk: Client, out: Output, root: str) -> bool:
    """Delete the benchmark's znodes, even if cancelled. If that fails, print a note and return False."""
    done = False
    with trio.CancelScope(shield=True) as scope:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_cancel_if_disconnected, zk, scope)
            with suppress(CoordError):
                with suppress(NoNode):
                    await delete_all(zk, out, root)
                done = True
            nursery.cancel_scope.cancel(reason="it is done")
    if not done:
        out(Note(f"{zk.chroot}{root} may still exist; delete it with: coord deleteall {zk.chroot}{root}"))
    return done


async def _cancel_if_disconnected(zk: Client, scope: trio.CancelScope) -> None:
    """Cancel `scope` if the client is disconnected for `CLEANUP_SECONDS`."""
    while True:
        await zk.session.state.wait_value(lambda state: state is not SessionState.CONNECTED)
        with trio.move_on_after(CLEANUP_SECONDS):
            await zk.session.state.wait_value(lambda state: state is SessionState.CONNECTED)
            continue
        scope.cancel(reason="there is no server")


# -- load ---------------------------------------------------------------------------------------------


async def _run_load(
    zk: Client, out: Output, root: str, plan: Plan, auth: Sequence[tuple[str, str]], timeout: float
) -> None:
    """Open the sessions, and measure the operations one after another."""
    hosts = await servers_in(zk.hosts)
    measurements: list[Measurement] = []
    with Engine(plan.outstanding) as engine:
        with trio.move_on_after(timeout) as limit:
            await open_sessions(engine, hosts, plan.clients, auth, f"{zk.chroot}{root}")
        if limit.cancelled_caught:
            reached = f"{len(engine.connections)} of {plan.clients} clients"
            raise ConnectionLost(f"only {reached} were connected within {timeout:g} s", operation="bench")
        for operation in plan.operations:
            if not engine.connections:
                break
            workload = workload_of(operation, plan, f"{zk.chroot}{root}")
            phase = Phase(engine, operation, workload, plan, timeout)
            try:
                await phase.run()
            finally:
                if phase.began:
                    measurements.append(phase.measurement())
                    out(measurements[-1])
            await out.drain()
        close_sessions(engine)
        if len(measurements) > 1:
            out(Summary(measurements))
        _raise_failures(engine, measurements, plan)


def _raise_failures(engine: Engine, measurements: Sequence[Measurement], plan: Plan) -> None:
    if engine.lost:
        servers = ", ".join(f"{server}: {count}" for server, count in sorted(engine.lost.items()))
        lost = engine.lost.total()
        raise ConnectionLost(f"{lost} of {plan.clients} clients lost their connection ({servers})")
    errors: Counter[str] = Counter()
    for measurement in measurements:
        errors.update(measurement.total.errors)
    refused = [kind for kind in errors if kind not in CONNECTION_ERRORS]
    if refused:
        kinds = ", ".join(f"{errors[kind]:,} x {kind}" for kind in refused)
        raise RequestsFailed(f"requests failed: {kinds}")


class Phase:
    """Measures one operation, after a warm-up that is not counted. `began` is 0 until the warm-up is over."""

    def __init__(
        self, engine: Engine, operation: str, workload: Workload, plan: Plan, timeout: float
    ) -> None:
        self.began = 0
        self._engine = engine
        self._operation = operation
        self._workload = workload
        self._plan = plan
        self._timeout = timeout
        self._ascii_only = is_ascii_only()
        self._complete = False

    async def run(self) -> None:
        engine, plan = self._engine, self._plan
        if plan.warm_up:
            engine.start(self._workload, rate=plan.rate)
            await self._drive(f"{self._operation} (warm-up)", plan.warm_up)
        self._began_cpu = process_time_ns()
        self.began = perf_counter_ns()
        engine.start(self._workload, limit=plan.requests, rate=plan.rate)
        await self._drive(self._operation, plan.seconds)
        self._complete = bool(engine.connections)

    def measurement(self) -> Measurement:
        spent = perf_counter_ns() - self.began
        cpu = (process_time_ns() - self._began_cpu) / spent
        tally: Tally = self._engine.tally
        backlog = self._engine.backlog
        early = not self._complete
        return Measurement(self._operation, tally, spent / 1e9, cpu, backlog, early, self._ascii_only)

    async def _drive(self, label: str, seconds: float | None) -> None:
        """Run the engine for `seconds` or up to its request limit, then wait for the remaining replies."""
        engine, total = self._engine, self._plan.requests
        began = perf_counter_ns()
        with ProgressLine(label, ascii_only=self._ascii_only) as progress:
            while not engine.idle:
                spent = (perf_counter_ns() - began) / 1e9
                if seconds is not None and spent >= seconds:
                    engine.stop()
                left = SLICE_SECONDS if seconds is None or spent >= seconds else seconds - spent
                engine.run(min(SLICE_SECONDS, left))
                if engine.in_flight and perf_counter_ns() - engine.quiet_since > self._timeout * 1e9:
                    engine.drop_unanswered(UNANSWERED)
                done = engine.tally.done
                progress.show(done, spent / seconds if seconds is not None else done / (total or 1))
                await trio.lowlevel.checkpoint()


# -- progress -----------------------------------------------------------------------------------------

REFRESH_SECONDS: Final = 0.2
PROGRESS_BAR_COLUMNS: Final = 34


def _terminal_columns() -> int:
    with suppress(OSError):
        return os.get_terminal_size(sys.stderr.fileno()).columns or 80
    return 80


def is_ascii_only() -> bool:
    """Whether the encoding of the locale or of standard output lacks the characters of the bars."""
    return not all(map(_has_bars, (locale.getencoding(), sys.stdout.encoding or "ascii")))


def _has_bars(encoding: str) -> bool:
    try:
        codecs.encode(f"{EIGHTHS}µ", encoding)
    except (UnicodeEncodeError, LookupError):
        return False
    return True


class ProgressLine:
    """Shows a line such as ``get ██████▌ 40% 31,402 ops/s`` on standard error, if that is a terminal.

    An update takes microseconds. rich's progress bar is not used because it draws in a thread, which distorts
    the measurement: it raised the p99.9 of one client from 0.10 to 0.17 ms.
    """

    def __init__(self, label: str, *, ascii_only: bool = False) -> None:
        self._label = label
        self._ascii_only = ascii_only
        self._shown = sys.stderr.isatty() and os.environ.get("TERM") != "dumb"
        self._at = monotonic()
        self._done = 0

    def show(self, done: int, share: float) -> None:
        """Show that `done` requests are finished, which is `share` (from 0 to 1) of the total."""
        now = monotonic()
        if not self._shown or now - self._at < REFRESH_SECONDS:
            return
        rate = max(0, done - self._done) / (now - self._at)
        self._at, self._done = now, done
        self._write(self.format(min(share, 1.0), rate, _terminal_columns()))

    def format(self, share: float, rate: float, columns: int) -> str:
        """Return a line after which ^C still fits into `columns`. A narrow terminal gets a shorter bar."""
        room = columns - len("^C ")
        label = f"{self._label:18}"
        figures = f"{share:4.0%} {rate:>11,.0f} ops/s"
        width = min(PROGRESS_BAR_COLUMNS, room - len(f"{label}  {figures}"))
        if width <= 0:
            return f"{self._label} {share:.0%} {rate:,.0f} ops/s"[: max(room, 0)]
        return f"{label} {bar(share, width, ascii_only=self._ascii_only):{width}} {figures}"

    def _write(self, line: str) -> None:
        sys.stderr.write(f"\r{line}\x1b[K")
        sys.stderr.flush()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._shown:
            self._write("")
