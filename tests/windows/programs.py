"""Runs programs on Windows, reads their output, and sends them Ctrl-C."""

from __future__ import annotations

import _winapi
import subprocess
import sys
import textwrap
import threading
from typing import IO, Final

from tests.support.waiting import WAIT_SECONDS, wait_until

COORD: Final = (sys.executable, "-m", "coord")

_PRESS_CTRL_C: Final = """
    import ctypes, sys
    kernel32 = ctypes.WinDLL("kernel32")
    kernel32.FreeConsole()
    assert kernel32.AttachConsole(int(sys.argv[1]))
    assert kernel32.SetConsoleCtrlHandler(None, True)  # This process ignores the event.
    assert kernel32.GenerateConsoleCtrlEvent(0, 0)
"""


def python(code: str, *arguments: object) -> list[str]:
    """Return the command that runs `code`, which may be indented."""
    return [sys.executable, "-u", "-c", textwrap.dedent(code), *map(str, arguments)]


def run(*command: object, status: int | None = 0, **options: object) -> subprocess.CompletedProcess[str]:
    """Run a command to its end, and check its exit status unless `status` is None."""
    done = subprocess.run(
        list(map(str, command)),
        input="",
        capture_output=True,
        text=True,
        errors="replace",
        timeout=WAIT_SECONDS,
        **options,
    )
    assert status in (None, done.returncode), f"exit status {done.returncode}:\n{done.stdout}{done.stderr}"
    return done


def is_running(pid: int) -> bool:
    try:
        handle = _winapi.OpenProcess(_winapi.SYNCHRONIZE, False, pid)
    except OSError:
        return False
    try:
        return _winapi.WaitForSingleObject(handle, 0) == _winapi.WAIT_TIMEOUT
    finally:
        _winapi.CloseHandle(handle)


class Program:
    """A process with a hidden console of its own, so that Ctrl-C reaches no other process."""

    def __init__(self, *command: object, **options: object) -> None:
        self.process = subprocess.Popen(
            list(map(str, command)),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            errors="replace",
            creationflags=subprocess.CREATE_NO_WINDOW,
            **options,
        )
        self.stdout: list[str] = []
        self.stderr: list[str] = []
        self._readers = [
            threading.Thread(target=_collect_lines, args=stream, daemon=True)
            for stream in ((self.process.stdout, self.stdout), (self.process.stderr, self.stderr))
        ]
        for reader in self._readers:
            reader.start()

    @property
    def output(self) -> str:
        return "".join([*self.stdout, *self.stderr])

    def expect(self, text: str) -> str:
        """Wait for a line with this text on either stream, and return the first one."""
        wait_until(
            lambda: text in self.output or self._has_closed_output(), lambda: f"{text!r} in:\n{self.output}"
        )
        assert text in self.output, f"the program has ended without printing {text!r}:\n{self.output}"
        return next(line for line in self.output.splitlines() if text in line)

    def press_enter(self) -> None:
        self.process.stdin.write("\n")
        self.process.stdin.flush()

    def press_ctrl_c(self) -> None:
        run(*python(_PRESS_CTRL_C, self.process.pid))

    def wait(self) -> int:
        """Return the exit status. The wait also fails if another process has inherited one of the pipes."""
        wait_until(
            lambda: self.process.poll() is not None and self._has_closed_output(),
            lambda: f"the end of the program and of its output:\n{self.output}",
        )
        return self.process.returncode

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(WAIT_SECONDS)

    def close(self) -> None:
        self.kill()
        self.process.stdin.close()
        self.wait()

    def _has_closed_output(self) -> bool:
        return not any(reader.is_alive() for reader in self._readers)


def _collect_lines(stream: IO[str], lines: list[str]) -> None:
    with stream:
        for line in stream:
            lines.append(line)  # noqa: PERF402  other threads read the list meanwhile
