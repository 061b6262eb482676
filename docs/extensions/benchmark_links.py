"""Turns links to the Markdown files in ``benchmarks/`` into downloads.

These links work in the repository, but the files are not pages of the site, so MyST would reject them.

Synopsis::

    [the measurements](../../benchmarks/scale.md#reconnect-storm)
"""

from __future__ import annotations

import re
from typing import Final

from sphinx.application import Sphinx
from sphinx.util.typing import ExtensionMetadata

_LINK: Final = re.compile(r"\]\(((?:\.\./)+benchmarks/\w+\.md)(?:#[\w-]+)?\)")


def link_as_downloads(app: Sphinx, docname: str, source: list[str]) -> None:
    source[0] = _LINK.sub(r"](path:\1)", source[0])


def setup(app: Sphinx) -> ExtensionMetadata:
    app.connect("source-read", link_as_downloads)
    return {"parallel_read_safe": True}
