"""Lists what scripts and configurations rely on: commands, flags, keys of zoo.cfg and environment variables.

The flags come from the parser that prints a command's help, not from the text. So hidden aliases count, and
neither the wording nor the version of argparse or click matters.
"""

from __future__ import annotations

import argparse
import ast
import os
import re
import sys
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path
from unittest.mock import patch

import click

from coord.__main__ import run
from coord.config import Config
from coord.errors import ConfigError
from tests.repository.released.python_interface import PACKAGE

try:
    from coord.config.loading import load_config
except ModuleNotFoundError:  # this module also runs against earlier releases
    load_config = Config.from_file  # type: ignore[attr-defined]  # only earlier releases have it

Parser = argparse.ArgumentParser | click.Command

GLOBAL_FLAGS = {"--auth", "--json", "--server", "--timeout", "--tls", "--tls-ca", "--tls-cert", "--tls-key"}
"""Most commands accept these, too. To keep the records small, they are listed for `coord` and `coord get`."""

KEY_PREFIXES = (
    *("admin.", "admin.snapshot.", "connection_throttle_"),
    *(
        f"ssl.{side}{store}"
        for side in ("", "quorum.")
        for store in ("", "keyStore.", "trustStore.", "client.keyStore.")
    ),
)
"""The source does not spell out the keys that begin with these."""

PROMETHEUS = "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"
"""Without this line, the other keys of the metrics provider are ignored."""


def command_interface() -> Iterator[str]:
    root = parser_of("--json", "--help")  # `--help` alone prints a constant text
    yield from flags("coord", root, with_global=True)
    for command in {*root.list_commands(click.Context(root)), *root.commands}:
        parser = parser_of(command, "--help")
        yield from flags(f"coord {command}", parser, with_global=command == "get")
        if isinstance(parser, click.Group):
            for name, subcommand in parser.commands.items():
                yield from flags(f"coord {command} {name}", subcommand)
    # These have no option object: click adds the first two itself, and `coord demo` looks for the last one.
    yield from (
        f"coord {flag}" for flag in root.get_help_option_names(click.Context(root, **root.context_settings))
    )
    for demo in re.findall(r"^coord demo (\w+)$", output_of("demo", "--list"), re.MULTILINE):
        yield f"coord demo --list: {demo}"
    variables = source_strings(r"(?:COORD|ZOO)_[A-Z0-9_]*[A-Z]")
    yield from (f"environment variable {name}" for name in variables)


def accepted_keys(recorded: set[str], *, search: bool) -> Iterator[str]:
    """Yield the keys that zoo.cfg treats differently from an unknown key with the same prefix.

    Only the `recorded` keys are tried, unless `search` is true, which takes too long for a test."""
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "zoo.cfg")

        @cache
        def reaction(key: str) -> list[str]:
            file.write_text(f"dataDir={directory}\nclientPort=2181\n{PROMETHEUS}\n{key}=1\n")
            messages: list[str] = []
            try:
                load_config(file, messages.append)
            except ConfigError as error:
                messages.append(str(error))
            # A hint at a similar key follows the semicolon.
            return [message.replace(f":4: {key}", ":4: KEY").partition(";")[0] for message in messages]

        for key in recorded | (_possible_keys() if search else set()):
            prefix = re.match(r"(connection_throttle_|.*\.)?", key)[0]
            # An unknown key that resembles a known one gets an error of its own.
            if reaction(key) != reaction(f"{prefix}misspelled") and "unknown key" not in str(reaction(key)):
                yield f"zoo.cfg {key}"


def _possible_keys() -> set[str]:
    """Return every word in the strings of `coord.config`, also with each prefix."""
    words, suffixes = set(), set()
    for path in (PACKAGE / "config").glob("*.py"):
        nodes = list(ast.walk(ast.parse(path.read_text(encoding="utf-8"))))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        for node in nodes:
            if isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings:
                words.update(word for word in node.value.split() if re.fullmatch(r"\w[\w.-]+\w", word))
                suffixes.add(node.value)
    suffixes &= words
    words |= {f"metricsProvider.{name}" for name in ("className", "httpHost", "httpPort")}
    return words | {prefix + suffix for prefix in KEY_PREFIXES for suffix in suffixes}


def source_strings(pattern: str) -> set[str]:
    """Return the string literals in coord's source that match `pattern`, in whichever module they are."""
    sources = (path.read_text(encoding="utf-8") for path in PACKAGE.rglob("*.py"))
    return {found for source in sources for found in re.findall(f'"({pattern})"', source)}


def output_of(*arguments: str) -> str:
    """Run a command in this process, which saves the time of a start, and return both of its outputs."""
    originals = {descriptor: os.dup(descriptor) for descriptor in (1, 2)}
    with tempfile.TemporaryFile("w+", encoding="utf-8") as output:
        for descriptor in originals:
            os.dup2(output.fileno(), descriptor)
        try:
            with suppress(SystemExit):
                run(list(arguments))
            sys.stdout.flush()
        finally:
            for descriptor, original in originals.items():
                os.dup2(original, descriptor)
                os.close(original)
        output.seek(0)
        return output.read()


def parser_of(*arguments: str) -> Parser:
    """Run a command that prints a help text, and return the parser that the text describes."""
    parsers: list[Parser] = []

    def keep(parser: Parser, *_: object, **__: object) -> str:
        parsers.append(parser)
        return ""

    with (
        patch.object(argparse.ArgumentParser, "format_help", keep),
        patch.object(click.Command, "get_help", keep),
    ):
        output_of(*arguments)
    assert parsers, f"coord {' '.join(arguments)} printed no help text of argparse or click"
    return parsers[-1]


def flags(command: str, parser: Parser, *, with_global: bool = False) -> Iterator[str]:
    """Yield the command, its flags, and the values of those that have a fixed set of choices."""
    yield command
    if isinstance(parser, click.Command):
        options = [
            (
                [*parameter.opts, *parameter.secondary_opts] if isinstance(parameter, click.Option) else [],
                getattr(parameter.type, "choices", ()),
            )
            for parameter in parser.params
            if with_global or not {*parameter.opts} & GLOBAL_FLAGS
        ]
    else:
        options = [(action.option_strings, action.choices or ()) for action in parser._actions]
    for names, choices in options:
        yield from (f"{command} {name}" for name in names)
        yield from (f"{command} {name} {choice}" for name in names or ["ARGUMENT"] for choice in choices)
