"""Tells the bridge whether a server of `coord.testing` runs in this process."""

from __future__ import annotations

from typing import Final

running: Final = set[object]()
"""One element for each block with an embedded server or ensemble, in any thread."""
