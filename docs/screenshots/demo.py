"""Generates docs/images/demo.svg: the summary table that ``coord demo`` prints at the end.

It runs the whole demo (40 s), and fails if the demo fails.

Synopsis::

    python -m docs.screenshots.demo
"""

from __future__ import annotations

import re
import sys
from pathlib import Path

from demos._support.view import SUMMARY_TITLE
from docs.screenshots.picture import draw
from tests.integration.cli.terminal import Terminal

PICTURE = Path(__file__).parent.parent / "images" / "demo.svg"
SECONDS = 180.0


def main() -> None:
    with Terminal([sys.executable, "-m", "coord", "demo"], columns=110, lines=48) as terminal:
        terminal.wait_for(SUMMARY_TITLE, seconds=SECONDS)
        terminal.wait_for(re.compile("^└", re.MULTILINE), seconds=SECONDS)
        if code := terminal.wait_end():
            sys.exit(code)
        # Crop the output above the table.
        above = next(n for n, row in enumerate(terminal.rows) if row.startswith(SUMMARY_TITLE))
        terminal.screen.resize(terminal.screen.lines - above, terminal.screen.columns)
        draw(terminal, PICTURE, title="coord demo")


if __name__ == "__main__":
    main()
