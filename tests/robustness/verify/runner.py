"""Runs checks one at a time, each with a log and a time limit, and ends every process that they start.

Servers run in sessions of their own, so ending a check's process group would miss them. This process is
therefore a *subreaper*: Linux makes it the parent of every descendant whose own parent has ended.

The signals that end a run stay blocked, and are accepted only while the runner waits for a check. A second
Ctrl-C thus cannot interrupt the cleanup.
"""

from __future__ import annotations

import argparse
import ctypes
import os
import shlex
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import Final, NamedTuple

SKIPPED_STATUS: Final = 77
"""The exit status of a check that could not run completely, as in Automake."""
TAIL_LINES: Final = 15
_PR_SET_CHILD_SUBREAPER: Final = 36


class Check(NamedTuple):
    name: str
    arguments: Sequence[str]
    """The arguments of the Python interpreter."""
    limit_seconds: float
    """After this time, the check counts as hung."""
    caveat: str = ""
    """The text by which the check reports that it covered less than usual. The summary repeats it."""


class Verdict(StrEnum):
    PASSED = "passed"
    FAILED = "FAILED"
    SKIPPED = "SKIPPED"
    TIMED_OUT = "TIMED OUT"
    INTERRUPTED = "INTERRUPTED"
    NOT_RUN = "NOT RUN"


class Result(NamedTuple):
    verdict: Verdict
    seconds: float = 0
    remark: str = ""


def main(checks: Sequence[Check], logs: Path, argv: Sequence[str] | None = None) -> int:
    """Run the checks that the command line names, or else all. Return 0 only if each of them has passed."""
    chosen = _choose(checks, argv)
    _become_subreaper()
    # A signal that is ignored, as SIGHUP is under nohup, must not end the run.
    endings = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
    signals = {signal.SIGCHLD, *(each for each in endings if signal.getsignal(each) != signal.SIG_IGN)}
    signal.pthread_sigmask(signal.SIG_BLOCK, signals)
    logs.mkdir(parents=True, exist_ok=True)
    results = {check.name: Result(Verdict.NOT_RUN) for check in chosen}
    for check in chosen:
        results[check.name] = _run(check, logs / f"{check.name}.log", signals)
        if results[check.name].verdict is Verdict.INTERRUPTED:
            break
    print()
    width = max(map(len, results))
    for name, (verdict, seconds, remark) in results.items():
        print(f"{name:{width}}  {verdict:11}  {seconds:4.0f} s  {remark}".rstrip())
    return 0 if all(result.verdict is Verdict.PASSED for result in results.values()) else 1


def _choose(checks: Sequence[Check], argv: Sequence[str] | None) -> list[Check]:
    known = [check.name for check in checks]
    parser = argparse.ArgumentParser(
        prog="python -m tests.robustness.verify", description="Run short versions of the deep checks."
    )
    parser.add_argument("names", nargs="*", metavar="CHECK", help=f"of {', '.join(known)} (default: all)")
    names = parser.parse_args(argv).names or known
    if unknown := [name for name in names if name not in known]:
        parser.error(f"there is no check {unknown[0]!r}; choose from {', '.join(known)}")
    return [check for check in checks if check.name in names]


def _run(check: Check, log: Path, signals: set[signal.Signals]) -> Result:
    print(f"{check.name}: python {shlex.join(check.arguments)} > {log}", flush=True)
    began = time.monotonic()
    try:
        verdict = _wait(_spawn(check, log), began + check.limit_seconds, signals)
    finally:
        _end_descendants()
    seconds = time.monotonic() - began
    output = log.read_text(errors="replace")
    if verdict is Verdict.PASSED:
        return Result(verdict, seconds, check.caveat if check.caveat in output else "")
    for line in output.splitlines()[-TAIL_LINES:]:
        print(f"    {line}", flush=True)
    return Result(verdict, seconds, f"see {log}")


def _spawn(check: Check, log: Path) -> int:
    """Start the check in a new process group, which the terminal's signals do not reach. Return its pid."""
    return os.posix_spawn(
        sys.executable,
        [sys.executable, *check.arguments],
        os.environ | {"PYTHONUNBUFFERED": "1"},  # so that the log of a killed check is complete
        file_actions=[
            (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
            (os.POSIX_SPAWN_OPEN, 1, str(log), os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o666),
            (os.POSIX_SPAWN_DUP2, 1, 2),
        ],
        setpgroup=0,  # conda's builds of Python do not support `setsid`
        setsigmask=(),
    )


def _wait(pid: int, deadline: float, signals: set[signal.Signals]) -> Verdict:
    """Wait for the check's process, and meanwhile reap the orphans that end."""
    while True:
        ended, status = os.waitpid(-1, os.WNOHANG)
        if ended == pid:
            verdicts = {0: Verdict.PASSED, SKIPPED_STATUS: Verdict.SKIPPED}
            return verdicts.get(os.waitstatus_to_exitcode(status), Verdict.FAILED)
        if ended:
            continue
        received = signal.sigtimedwait(signals, max(0, deadline - time.monotonic()))
        if received is not None and received.si_signo != signal.SIGCHLD:
            return Verdict.INTERRUPTED
        if time.monotonic() >= deadline:
            return Verdict.TIMED_OUT


def _become_subreaper() -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0):
        raise OSError(ctypes.get_errno(), "this process cannot become a subreaper")


def _end_descendants() -> None:
    """Kill one generation at a time. A child's pid cannot be reused before this process has reaped it."""
    while children := list(_children()):
        for pid in children:
            os.kill(pid, signal.SIGKILL)
        for pid in children:
            os.waitpid(pid, 0)


def _children() -> Iterator[int]:
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        with suppress(OSError):  # the process has ended, or is hidden from this user
            _state, parent, *_ = Path("/proc", pid, "stat").read_bytes().rpartition(b")")[2].split()
            if int(parent) == os.getpid():
                yield int(pid)
