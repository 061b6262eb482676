"""Identifies the installed coord: its version, and a hash of the source code that applies log entries.

A server compares the hash with that of its child processes. It computes the hash soon after it starts,
because an upgrade may replace the files while it runs. Other versions of coord import this module by name, so
it must not move.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from functools import cache
from hashlib import sha256
from pathlib import Path
from typing import Final

from coord.internal.child_python import archive
from coord.version import __version__

# fmt: off
_PARTS: Final = (
    "version.py", "errors.py", "limits.py", "wire/*.py", "state/*.py", "storage/*.py",
    "server/disk/snapshot_from_log.py",
)
# fmt: on
"""The version is a part, because a read replica also unpickles the `Config` of its server."""


@cache
def code_hash() -> str:
    package = Path(__file__).parents[2]
    hashed = sha256(sys.version.encode())
    if archive():  # coord was imported from a zip file
        with suppress(OSError):  # if the archive was deleted, no child can start either
            hashed.update(Path(archive()).read_bytes())
    for part in _PARTS:
        for path in sorted(package.glob(part)):
            hashed.update(path.read_bytes())
    return hashed.hexdigest()


def installed_version() -> str:
    """Return the version of coord. Older versions call this function to identify a newer installation."""
    return __version__
