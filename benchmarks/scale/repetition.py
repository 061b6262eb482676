"""Repeats a part of the scale benchmark on the same servers until their JVMs are warm."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from benchmarks.harness.output import Figure
from benchmarks.harness.servers import Member, jvms_of
from benchmarks.harness.warm_up import WarmUp
from benchmarks.harness.wire import delete_all_znodes

MEMORY_UNITS: Final = ("bytes/znode", "kB/session", "kB/lock", "MB each")


def warm_figures(
    members: Sequence[Member], run: Callable[[], Iterable[Figure]], *, keep_znodes: bool = False
) -> Iterator[Figure]:
    """Yield the figures of a run on warm servers, and their compiler share.

    Memory comes from the first run, in which both implementations have received the same requests. Unless
    `keep_znodes` is true, each run begins with an empty tree.
    """
    warm_up = WarmUp(jvms_of(members))
    if not warm_up.is_needed:
        yield from run()
        return

    def run_again() -> list[Figure]:
        if not keep_znodes:
            delete_all_znodes(members[0].address)
        return list(run())

    yield from (figure for figure in run() if figure.unit in MEMORY_UNITS)
    warm_up.run_steady_load([member.address for member in members])
    for _ in warm_up.until_settled():
        run_again()
    for _ in warm_up.until_valid():
        figures = run_again()
    yield from (figure for figure in figures if figure.unit not in MEMORY_UNITS)
    yield from warm_up.figures()
