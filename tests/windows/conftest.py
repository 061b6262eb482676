"""These tests need a Windows Python, so other systems do not collect them. `make test-windows` runs them.

On Windows itself, run ``python -m pytest tests/windows``.
"""

import sys

if sys.platform == "win32":
    from tests.windows.fixtures import *  # noqa: F403  pytest finds fixtures by their names in this module
else:
    collect_ignore_glob = ["*"]
