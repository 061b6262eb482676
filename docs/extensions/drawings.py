"""The ``{mermaid}`` and ``{import-graph}`` directives, which render diagrams as SVG at build time.

GitHub renders Mermaid blocks itself. The site renders the same text with `sequence` and `graph`, so it needs
neither JavaScript nor the network.

Synopsis::

    ```mermaid
    sequenceDiagram
        accTitle: A write in an ensemble of three
        client->>leader: setData /a
    ```
"""

from __future__ import annotations

from abc import abstractmethod
from dataclasses import replace
from typing import Any, ClassVar

from docutils import nodes
from sphinx.application import Sphinx
from sphinx.util.docutils import SphinxDirective

from docs.extensions import graph, import_graph, sequence
from tests.repository.import_rules import MAY_IMPORT


class Drawing(SphinxDirective):
    option_spec: ClassVar[dict[str, Any]] = {}

    def run(self) -> list[nodes.Node]:
        try:
            picture = self.picture(self.env.new_serialno("drawing"))
        except ValueError as error:
            raise self.error(f"{self.name}: {error}") from None
        return [nodes.raw("", picture, format="html")]

    @abstractmethod
    def picture(self, number: int) -> str:
        """Return the diagram as SVG. Raise `ValueError` if its source is invalid."""


class MermaidDrawing(Drawing):
    has_content = True

    def picture(self, number: int) -> str:
        return draw("\n".join(self.content), number)


class ImportGraphDrawing(Drawing):
    """The graph of imports between packages. The argument is its title for screen readers."""

    required_arguments = 1
    final_argument_whitespace = True

    def picture(self, number: int) -> str:
        return graph.draw(replace(import_graph.build(MAY_IMPORT), title=self.arguments[0]), number)


def draw(text: str, number: int = 0) -> str:
    """A block of Mermaid as SVG. Raises `ValueError`."""
    drawn: sequence.Sequence | graph.Graph
    if text.strip().startswith(sequence.KEYWORD):
        drawn = sequence.read(text)
        picture = sequence.draw(drawn, number)
    else:
        drawn = graph.read(text)
        picture = graph.draw(drawn, number)
    if not drawn.title:
        raise ValueError("it has no accTitle, which tells readers who cannot see it what it shows")
    return picture


def setup(app: Sphinx) -> dict[str, Any]:
    app.add_directive("mermaid", MermaidDrawing)
    app.add_directive("import-graph", ImportGraphDrawing)
    return {"parallel_read_safe": True}
