"""Runs pytest under Wine, and then opens on Linux the data directories that the tests have exported.

Synopsis::

    python -m tests.windows.runner 3.11 tests/windows/test_local.py -k killed

The first argument is the version of Python, and the others are for pytest. The exit status is pytest's,
or 1 if Linux cannot open a data directory.
"""

from __future__ import annotations

import signal
import sys
import tempfile
from pathlib import Path

from tests.windows import wine
from tests.windows.exports import check_data_directory
from tests.windows.variables import DISPOSABLE_PROFILE, EXPORT_DIRECTORY

ENDING_SIGNALS = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM)


def main(version: str, *arguments: str) -> int:
    for number in ENDING_SIGNALS:
        signal.signal(number, _exit_once)
    # The paths in pytest's cache differ between the systems.
    cache = wine.windows_path(wine.INSTALLATION / "pytest_cache")
    command = [
        "-m",
        "pytest",
        "-o",
        f"cache_dir={cache}",
        f"--color={'yes' if sys.stdout.isatty() else 'no'}",
    ]
    with tempfile.TemporaryDirectory() as exports:
        variables = {DISPOSABLE_PROFILE: "1", EXPORT_DIRECTORY: wine.windows_path(Path(exports))}
        status = wine.run_python(version, *command, *arguments, **variables)
        for data_dir in Path(exports).iterdir():
            check_data_directory(data_dir)
            print(f"Linux has opened the data directory {data_dir.name!r}, which was written on Windows.")
    return status


def _exit_once(received: int, _frame: object) -> None:
    """Raise `SystemExit`, which ends the Windows processes. A second signal must not interrupt that."""
    for number in ENDING_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    sys.exit(128 + received)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
