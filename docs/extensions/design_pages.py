"""Keeps the design pages out of the site's search and navigation. The architecture page links to them."""

from __future__ import annotations

from typing import Any

from docutils import nodes
from sphinx.application import Sphinx

ARCHITECTURE = "design/index"


def hide_design_page(app: Sphinx, _: nodes.document) -> None:
    name = app.env.docname
    if name.startswith("design/") and name != ARCHITECTURE:
        app.env.metadata[name].update(orphan=True, nosearch=True)


def setup(app: Sphinx) -> dict[str, Any]:
    app.connect("doctree-read", hide_design_page)
    return {"parallel_read_safe": True}
