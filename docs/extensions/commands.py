"""The ``{commands}`` directive, which lists every ``coord`` command with its ``--help`` output.

The help text comes from the program itself, so it is always current.
"""

from __future__ import annotations

import io
import os
from contextlib import redirect_stdout, suppress
from typing import Any, Final
from unittest.mock import patch

from docutils import nodes
from sphinx.application import Sphinx
from sphinx.util.docutils import SphinxDirective

from coord.__main__ import main

PLACEHOLDER: Final = "<!-- The site inserts the help of every command here. -->"
"""Stands for the directive in a page, because a Git host would show the directive as raw text."""


class Commands(SphinxDirective):
    def run(self) -> list[nodes.Node]:
        from coord.cli.command_line import cli  # needs click

        sections: list[nodes.Node] = []
        for name in ["", *cli.all_commands()]:
            title = f"coord {name}".strip()
            anchor = "-".join(title.split())
            section = nodes.section(ids=[anchor], names=[anchor])
            section += nodes.title("", "", nodes.literal("", title))
            subcommands = getattr(cli.commands.get(name), "commands", ())
            texts = [help_of(name), *(help_of(f"{name} {subcommand}") for subcommand in subcommands)]
            block = nodes.literal_block("", "\n\n\n".join(texts))
            block["language"] = "text"
            section += block
            self.state.document.note_explicit_target(section)
            sections.append(section)
        return sections


def help_of(command: str) -> str:
    """Return the output of ``coord COMMAND --help`` on a terminal with 88 columns."""
    out = io.StringIO()
    with patch.dict(os.environ, {"COLUMNS": "88"}), redirect_stdout(out), suppress(SystemExit):
        main([*command.split(), "--help"])
    return out.getvalue().rstrip()


def expand_placeholder(app: Sphinx, page: str, source: list[str]) -> None:
    source[0] = source[0].replace(PLACEHOLDER, "```{commands}\n```")


def setup(app: Sphinx) -> dict[str, Any]:
    app.add_directive("commands", Commands)
    app.connect("source-read", expand_placeholder)
    return {"parallel_read_safe": True}
