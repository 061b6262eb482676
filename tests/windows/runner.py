"""Runs pytest under Wine, and then opens on Linux the data directories that the tests have exported.

Synopsis::

    python -m tests.windows.runner 3.11 tests/windows/test_local.py -k killed

The first argument is the version of Python, and the others are for pytest. The exit status is pytest's.
"""

from __future__ import annotations

import signal
import sys
import tempfile
from pathlib import Path

from tests.windows import wine

EXPORT_VARIABLE = "COORD_TEST_EXPORT_DIRECTORY"


def main(version: str, *arguments: str) -> int:
    # These signals raise SystemExit, so that the Windows processes are ended, too.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    # The paths in pytest's cache differ between the systems.
    cache = wine.windows_path(wine.INSTALLATION / "pytest_cache")
    with tempfile.TemporaryDirectory() as exports:
        variables = {EXPORT_VARIABLE: wine.windows_path(Path(exports))}
        status = wine.run_python(version, "-m", "pytest", "-o", f"cache_dir={cache}", *arguments, **variables)
    return status


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
