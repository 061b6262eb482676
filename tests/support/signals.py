"""Sends signals within the test's own process, on every system."""

from __future__ import annotations

import signal
import sys
import threading
from typing import Final

SPARE_SIGNAL: Final = signal.SIGBREAK if sys.platform == "win32" else signal.SIGUSR1
"""A signal that neither Python nor pytest handles, so a test can install its own handler."""


def signal_main_thread(number: int) -> None:
    """Make the main thread run the signal's handler. Any thread may call this.

    As with a real Ctrl-C, Windows receives the signal in another thread, and does not interrupt a wait for a
    lock. The main thread then runs the handler when it next wakes up."""
    if sys.platform == "win32":
        signal.raise_signal(number)
    else:
        signal.pthread_kill(threading.main_thread().ident or 0, number)
