"""A cache rereads its tree periodically if the server might have dropped its watch."""

from __future__ import annotations

import math

from coord import EventType, WatchEvent
from coord.recipes.caches.cache import REREAD_FACTOR, REREAD_SECONDS_MAX, REREAD_SECONDS_MIN, RereadTimer


def test_the_pause_grows_while_nothing_is_missed() -> None:
    timer = RereadTimer()
    pauses = []
    for _ in range(10):
        pauses.append(timer.seconds)
        timer.note_read(took=0, missed=False)
    assert pauses[:3] == [REREAD_SECONDS_MIN, 2 * REREAD_SECONDS_MIN, 4 * REREAD_SECONDS_MIN]
    assert pauses[-1] == REREAD_SECONDS_MAX
    timer.note_read(took=0, missed=True)
    assert timer.seconds == REREAD_SECONDS_MIN
    timer.note_read(took=10, missed=True)
    assert timer.seconds == 10 * REREAD_FACTOR


def test_a_server_that_sends_zxids_is_relied_on() -> None:
    timer = RereadTimer()
    timer.note_event(WatchEvent(EventType.CREATED, "/a"))
    assert timer.seconds == REREAD_SECONDS_MIN
    timer.note_event(WatchEvent(EventType.CREATED, "/a", 17))
    assert timer.seconds == math.inf
