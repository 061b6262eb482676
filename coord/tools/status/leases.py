"""The status of leases."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from coord.internal.formatting import format_age, local_time
from coord.recipes.lease import HOLDER, decode_lease
from coord.tools.recipe_search import Finder, ZnodeReader
from coord.tools.status.report import StatusLine, shortened
from coord.wire.paths import join


def _lease_candidate(path: str, names: Sequence[str]) -> str | None:
    return path if HOLDER in names else None


async def _read_lease(reader: ZnodeReader, path: str) -> list[StatusLine]:
    (node,) = await reader.data([join(path, HOLDER)])
    try:
        held = node and decode_lease(node[0])
    except ValueError:
        return []
    if not node or not held:
        return []
    now_ms = round(time.time() * 1000)
    end_ms = round(held.end.timestamp() * 1000)
    taken_ms = node[1].mtime
    holder = shortened(held.holder)
    details = {"holder": held.holder, "taken_ms": taken_ms, "end_ms": end_ms}
    is_numbered = path.rpartition("/")[2].isdecimal()  # as the leases of a `MultiLease` are
    summary = f"held by {holder} until {local_time(end_ms)}; last taken {format_age(now_ms - taken_ms)} ago"
    line = StatusLine("held", "lease", path, summary, details, uses_parent=is_numbered)
    if now_ms < end_ms:
        return [line]
    return [replace(line, state="idle", summary=f"free; {holder} held it until {local_time(end_ms)}")]


LEASES: Final = Finder(_read_lease, _lease_candidate)
