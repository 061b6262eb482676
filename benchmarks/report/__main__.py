"""``python -m benchmarks.report``: generates the tables of the manual from stored results.

The results in ``benchmarks/data`` come from ``python -m benchmarks.server --json``. `tables` formats them.
The output depends only on the data, which includes the machine, the versions and the date. Figures are
rounded only for display.

Synopsis::

    python -m benchmarks.report  # writes the tables of `DOCUMENTS` and `TLS_DOCUMENTS`
    python -m benchmarks.report --data DIR --documents FILE --tls-documents FILE
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from benchmarks.harness.warm_up import ColdJVMError
from benchmarks.report.tables import Data, by_encryption, cold_rows, not_ahead, with_figures

BENCHMARKS: Final = Path(__file__).parents[1]
DATA: Final = BENCHMARKS / "data"
FILES: Final = {"Three members": "server-3.json", "One server": "server-1.json"}
TLS_FILE: Final = "server-tls.json"
DOCUMENTS: Final = (BENCHMARKS.parent / "docs" / "explanation" / "performance.md",)
"""The pages that contain the tables of `FILES`."""
TLS_DOCUMENTS: Final = (BENCHMARKS.parent / "docs" / "benchmarks" / "server.md",)
"""The pages that contain the tables of `TLS_FILE`."""


def read(directory: Path) -> tuple[dict[str, Data], dict[str, Data]]:
    """The stored data by the headings of their tables, and those of clients with TLS. Raises `OSError`."""
    runs = {heading: _read_warm_run(directory / name) for heading, name in FILES.items()}
    return runs, by_encryption(_read_warm_run(directory / TLS_FILE))


def _read_warm_run(file: Path) -> Data:
    data: Data = json.loads(file.read_text("utf-8"))
    if rows := cold_rows(data):
        raise ColdJVMError(f"expected the results of a warm JVM, but {file} has none for {', '.join(rows)}")
    return data


def main(argv: Sequence[str]) -> int:
    """Write the tables, and return the exit status.

    The rows in which coord is not ahead go to standard error, for the section "Where coord is behind".
    """
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.report", description="Write the tables of the stored figures."
    )
    parser.add_argument("--data", type=Path, default=DATA, metavar="DIR")
    parser.add_argument("--documents", type=Path, nargs="*", default=DOCUMENTS, metavar="FILE")
    parser.add_argument("--tls-documents", type=Path, nargs="*", default=TLS_DOCUMENTS, metavar="FILE")
    options = parser.parse_args(argv)
    try:
        runs, tls = read(options.data)
    except OSError as error:
        print(
            f"benchmarks: {error}: run python -m benchmarks.server --json FILE, without --quick",
            file=sys.stderr,
        )
        return 1
    for document in options.documents:
        document.write_text(with_figures(document.read_text("utf-8"), runs), encoding="utf-8")
        print(document)
    for document in options.tls_documents:
        document.write_text(with_figures(document.read_text("utf-8"), tls, footprint=False), encoding="utf-8")
        print(document)
    print(not_ahead(runs) + not_ahead(tls, footprint=False), end="", file=sys.stderr)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
