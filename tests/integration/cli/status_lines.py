"""Runs `coord status` in the test's process, and returns its lines."""

from __future__ import annotations

import re

from coord.tools.status.command import show_status
from tests.integration.cli.recorder import Recorder
from tests.support.waiting import until


async def report(zk, path="/"):
    out = Recorder()
    await show_status(zk, out, path)
    (result,) = out.results
    return result


async def overview(zk, path="/"):
    return [(line.state, line.kind, line.path) for line in (await report(zk, path)).lines]


async def only_line(zk, path="/"):
    (line,) = (await report(zk, path)).lines
    return line


async def line_with(zk, summary):
    """Wait until the only line has a summary that matches the pattern, and return that line."""
    lines = []

    async def matches():
        lines[:] = (await report(zk)).lines
        return len(lines) == 1 and re.fullmatch(summary, lines[0].summary)

    await until(matches, lambda: f"{summary!r}, but the lines are {lines}")
    return lines[0]
