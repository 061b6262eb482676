"""Rewords the trio docstrings where `coord.blocking` and `coord.aio` behave differently.

Each table maps a passage of a trio docstring to the passage that `help()` and the API reference show instead.
Line breaks do not matter. `tests/unit/bridge/test_docstrings.py` fails if a passage is not found any more, or
if a proxy's docstring still describes trio's behavior.
"""

from __future__ import annotations

import inspect
import textwrap
from collections.abc import Mapping
from typing import Final

OUTSIDE_TRIO: Final = {
    "The trio time until which": "The time, on the clock of coord's background thread, until which",
    "The trio time at which the block is cancelled,": (
        "The time, on the clock of coord's background thread, at which the grant is lost,"
    ),
    " (with trio, in each `trio.run`)": "",
    " (with trio, this run)": "",
    " `scope` is the cancel scope around that code.": "",
    "Call this right before a side effect, since a cancel scope only takes effect at the next checkpoint.": (
        "Call this right before a side effect."
    ),
}

FOR_ASYNCIO: Final = {
    **OUTSIDE_TRIO,
    "As with any cancel scope, the block then ends": "The block then ends",
    "there was no checkpoint at which to cancel": "there was no `await` at which to cancel",
}

_LOSS_IN_THREADS: Final = {
    "Cancels a block of code when its session is lost.": "Tells a block of code whether its session is lost.",
    "Cancel the code in the block when the session can no longer be relied on.": (
        "Return a block in which a `Guard` tells whether the session can still be relied on."
    ),
    "As with any cancel scope, the block then ends without an exception. `Guard.lost` tells whether this "
    "has happened; it is also true if there was no checkpoint at which to cancel.": (
        "The thread keeps running if the session is lost, so it has to check `Guard.lost`."
    ),
    "Await `confirm` first": "Call `confirm` first",
    "a lost lock ends the block without an error": "leaving the block raises no error for a lost lock",
    "a lost term ends the block without an error": "leaving the block raises no error for a lost term",
    "# cancelled when any of the locks can no longer be guaranteed": (
        "# check each grant before a side effect"
    ),
    "If the term ends first, the block is cancelled and raises `LeadershipLost`.": (
        "If the term ends first, the thread keeps running: `Grant.lost` becomes true, and leaving the block "
        "raises `LeadershipLost`."
    ),
    "the block is cancelled and raises `BarrierLost`; the others then continue without us. A block that "
    "raises or is cancelled leaves at once.": (
        "the thread keeps running: `Grant.lost` becomes true, and leaving the block raises `BarrierLost`. "
        "The others then continue without us. A block that raises leaves at once."
    ),
    "If another member fails, the block is cancelled and raises `BarrierBroken`.": (
        "If another member fails, the thread keeps running, and the member's `wait`, its `ensure` and the "
        "end of the block raise `BarrierBroken`."
    ),
    "the block is cancelled and raises `ItemLost`: another consumer": (
        "the thread keeps running: `Item.lost` becomes true, and leaving the block raises `ItemLost`. "
        "Another consumer"
    ),
}

_GRACE_IN_THREADS: Final = "It limits the calls to coord, starts with the first of them, and is 3 by default."

_CALLBACKS_IN_THREADS: Final = {
    "`fn` is cancelled when its term ends, and called again in the next term.": (
        "`fn` runs in its own thread, and has to return when `term.stopping` becomes true. It is called "
        "again in the next term."
    ),
    "`fn` is cancelled if the session may have expired or `/controller` is no longer ours, and the campaign "
    "then starts again.": (
        "`fn` runs in its own thread, and has to return when `term.stopping` becomes true, which happens if "
        "the session may have expired or `/controller` is no longer ours. The campaign then starts again."
    ),
    "each in its own task. This method runs until it is cancelled.": (
        "each in its own thread. This method runs until it is interrupted."
    ),
    "down. This method runs until it is cancelled.": "down. This method runs until it is interrupted.",
    "`fn` is cancelled before the session can expire,": (
        "`fn` has to return when `grant.stopping` becomes true. That happens before the session can expire,"
    ),
    "before `fn` has been cancelled": "before `fn` has returned",
    "Act as the controller until cancelled.": "Act as the controller until the term ends.",
    "An async function is cancelled that long after `stop`, and by default at once.": _GRACE_IN_THREADS,
    "An async worker is cancelled that long after `stop` or the move, and by default at once.": (
        _GRACE_IN_THREADS
    ),
    "`concurrency` tasks": "`concurrency` threads",
    "Cancelling this call cancels `fn` at once.": (
        "It limits the calls to coord. The first Ctrl-C also lets `fn` finish, and the second interrupts it."
    ),
    "in a task of its own": "in a thread of its own",
    "A worker is cancelled when its item moves": (
        "A worker has to return when `grant.stopping` becomes true. That happens when its item moves"
    ),
    "Raises TypeError if `fn` is not async. If that shows only after `fn` has run, the turn is recorded "
    "first.": ("Raises TypeError if `fn` is an async function."),
    "seconds is cancelled and recorded as failed. A thread cannot be cancelled: it has to check": (
        "seconds is recorded as failed. Its thread keeps running: it has to check"
    ),
    "or this call is cancelled. Jobs may be added meanwhile. A cancellation also cancels async jobs, which "
    "other workers then repeat.": ("or this call is interrupted. Jobs may be added meanwhile."),
    "Its worker cancels it, and its scheduled time": (
        "Its worker stops it if it is async code, whereas a thread has to check `Run.lost`. Its scheduled "
        "time"
    ),
}

_RESULTS_IN_THREADS: Final = {
    "this raises `WouldBlock` if the lock is not free, and `ConnectionLost`": (
        "the result is falsy if the lock is not free, and this raises `ConnectionLost`"
    ),
    "there is a leader, this raises `WouldBlock`.": "there is a leader, the result is falsy.",
    "this raises `WouldBlock` if one of the locks": "the result is falsy if one of the locks",
    "is stored even if this call is cancelled": "is stored even if this call times out or is interrupted",
}

_TASKS_IN_THREADS: Final = {
    "all waiting tasks": "all waiters",
    "any number of tasks": "any number of threads",
    "A task cannot enter it": "A thread cannot enter it",
    "A task that holds `read`": "A thread that holds `read`",
    "if this task is already": "if this thread is already",
    "if the task would wait": "if the thread would wait",
    "the task's own permits": "the thread's own permits",
    "so two tasks that": "so two threads that",
    " and does not yield to other tasks": "",
    "The znode is read in the consumer's task.": "The znode is read when the consumer asks for a state.",
}

FOR_THREADS: Final = {
    **OUTSIDE_TRIO,
    **_LOSS_IN_THREADS,
    **_CALLBACKS_IN_THREADS,
    **_RESULTS_IN_THREADS,
    **_TASKS_IN_THREADS,
}

_WIDTH: Final = 102


def reword(docstring: str, passages: Mapping[str, str]) -> str:
    """Return `docstring` with the `passages` replaced."""
    paragraphs = inspect.cleandoc(docstring).split("\n\n")
    return "\n\n".join(_reword_paragraph(paragraph, passages) for paragraph in paragraphs)


def _reword_paragraph(paragraph: str, passages: Mapping[str, str]) -> str:
    keeps_line_breaks = paragraph.startswith((" ", "- "))  # code or a list
    original = paragraph if keeps_line_breaks else " ".join(paragraph.split())
    text = original
    for old, new in passages.items():
        text = text.replace(old, new)
    if text == original:
        return paragraph
    return text if keeps_line_breaks else textwrap.fill(text, _WIDTH, break_on_hyphens=False)
