"""The command ``coord prune``: deletes the files of a log archive that only old restore points need."""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Sequence
from datetime import timedelta
from pathlib import Path
from typing import Final

from coord.errors import CoordError
from coord.internal.formatting import format_size
from coord.operating.backups.archive_pruning import member_directories, unneeded_files
from coord.storage.files import StorageDamaged, delete_files, total_size, wrap_os_errors

_EPILOG: Final = """\
In each member's subdirectory, the command keeps the newest intact snapshot
from before that period, and the log that follows it. A server may write to
the archive meanwhile.

The exit status is 1 if a snapshot is damaged or a file cannot be deleted.
"""


def main(argv: Sequence[str]) -> int:
    """Return 0 on success, 1 after an error, and 2 for invalid arguments."""
    options = _parser().parse_args(argv)
    since = time.time() - options.days.total_seconds()
    errors: list[CoordError] = []
    try:
        directories = member_directories(options.archive)
    except CoordError as error:
        errors.append(error)
        directories = []
    for directory in directories:
        try:
            _prune(directory, unneeded_files(directory, since, errors.append), dry_run=options.dry_run)
        except CoordError as error:
            errors.append(error)
    for failure in errors:
        outcome = "; the command has ignored this snapshot" if isinstance(failure, StorageDamaged) else ""
        print(f"coord prune: {failure}{outcome}", file=sys.stderr)
    return 1 if errors else 0


def _prune(directory: Path, files: list[Path], *, dry_run: bool) -> None:
    with wrap_os_errors(directory):
        amount = f"{len(files)} {'file' if len(files) == 1 else 'files'} ({format_size(total_size(files))})"
    if dry_run:
        print(f"{directory}: would delete {amount}", *(path.name for path in files), sep="\n  ")
    else:
        delete_files(files)
        print(f"{directory}: deleted {amount}")


def _days(text: str) -> timedelta:
    try:
        if float(text) >= 0:
            return timedelta(days=float(text))
    except (ValueError, OverflowError):
        pass
    raise argparse.ArgumentTypeError(f"expected a number of days, at least 0, got {text!r}")


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="coord prune",
        description="Delete the old files of a log archive.",
        epilog=_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "archive", type=Path, metavar="ARCHIVE", help="an archiveDir, or one of its subdirectories"
    )
    parser.add_argument(
        "--days", type=_days, required=True, metavar="N", help="keep every restore point of the last N days"
    )
    parser.add_argument("--dry-run", action="store_true", help="list the files, but do not delete them")
    return parser
