"""How often the jobs of each kind are due, in seconds."""

from __future__ import annotations

TIMEOUT = 4
"""of all sessions"""
BEAT_PERIODS = (2, 3, 5)
WEB_PERIOD = 10
"""APScheduler skips a due time that comes while the last one is still under way. So there is time for the
session of a killed worker to end, and for another one to do its job."""
TIMETABLE_PERIOD = 5
CRONTAB_PERIOD = 10
"""Whoever waits leaves when the next due time comes."""
MIGRATIONS_PERIOD = 60
