"""Decides which signals end a long-running command, so that all such commands agree."""

from __future__ import annotations

import signal


def shutdown_signals() -> list[signal.Signals]:
    """Return the signals that shut a command down cleanly. SIGHUP counts unless it is ignored (`nohup`)."""
    signals = [signal.SIGTERM, signal.SIGINT]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        signals.append(signal.SIGHUP)
    return signals
