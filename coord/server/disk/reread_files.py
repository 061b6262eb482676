"""The scrubber's child process: it verifies the snapshots and closed log segments, and purges old snapshots.

`background_process` runs it. The request is ``{"snapshots": directory, "segments": [[path, first, last], …],
"keep", "inodes"}``, and the reply is ``{"damaged": [[path, reason], …], "oldest"}``. `oldest` is the zxid up
to which the log is no longer needed (see `snapshots.purge`).

A file does not count as damaged if the server deletes it meanwhile, or if this version does not know its
format.

A server of an earlier version runs this module by name after an upgrade in place, so it must not move.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from coord.internal.system.files import evict_from_cache
from coord.server.disk import background_process
from coord.storage import snapshots
from coord.storage.files import FileGone, StorageDamaged, UnknownFormat
from coord.storage.pinned_directories import PinnedDirectories
from coord.storage.segments import Segment, read_header, read_records


def find_damaged(directory: Path, segments: Sequence[Segment]) -> list[tuple[Path, str]]:
    """Return the damaged files among the snapshots in `directory` and the `segments`, with the reasons.
    Raises `StorageFailed`."""
    checks: list[tuple[Path, Callable[[], object]]] = [
        *((path, partial(snapshots.verify, path)) for path in snapshots.paths_after(directory, -1)),
        *((segment.path, partial(_read_segment, segment)) for segment in segments),
    ]
    checked = ((path, _describe_damage(path, read)) for path, read in checks)
    return [(path, reason) for path, reason in checked if reason]


def _read_segment(segment: Segment) -> None:
    for _ in read_records([segment], read_header(segment.path)):
        pass


def _describe_damage(path: Path, read: Callable[[], object]) -> str:
    evict_from_cache(path)
    try:
        read()
    except UnknownFormat:
        return ""
    except StorageDamaged as damage:  # other I/O errors may be temporary, and abort the scrub
        return str(damage)
    except FileGone:
        return ""
    finally:
        evict_from_cache(path)
    return ""


def work(request: dict[str, Any]) -> dict[str, object]:
    directory = Path(request["snapshots"])
    segments = [Segment(Path(path), first, last) for path, first, last in request["segments"]]
    damaged = [(str(path), reason) for path, reason in find_damaged(directory, segments)]
    PinnedDirectories(request.get("inodes", {})).check()
    return {"damaged": damaged, "oldest": snapshots.purge(directory, request["keep"])}


if __name__ == "__main__":
    sys.exit(background_process.serve_request(work))
