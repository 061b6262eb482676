"""Parses the commands that run a child command: `coord lock`, `coord elect` and `coord once`.

As with flock(1), everything from the child command's first word on belongs to the child command. coord's
options may precede PATH or follow it. click can only stop at the first argument, which is PATH, or not at
all, so `RunsChildCommand` inserts the ``--`` that the user has left out.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

import click

command_argument = click.argument(
    "command", nargs=-1, type=click.UNPROCESSED, required=True, metavar="[--] COMMAND [ARGUMENTS]"
)


class RunsChildCommand(click.Command):
    """A command whose arguments are PATH and `command_argument`."""

    def __init__(self, *arguments: Any, **settings: Any) -> None:
        super().__init__(*arguments, **settings)
        self.params.append(
            click.Option(["--timeout"], expose_value=False, hidden=True, callback=_refuse_timeout)
        )

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        options = [param for param in self.params if isinstance(param, click.Option)]
        with_value = {name for option in options if not option.is_flag for name in option.opts}
        return super().parse_args(ctx, _with_separator(args, with_value))

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        """Omit the options once the child command has begun, so that tab completion does not offer them."""
        params = super().get_params(ctx)
        if ctx.resilient_parsing and ctx.params.get("command"):
            return [param for param in params if isinstance(param, click.Argument)]
        return params


def _refuse_timeout(ctx: click.Context, param: click.Parameter, value: str | None) -> None:
    """flock's ``--timeout`` limits the wait for the lock, whereas coord's would limit only connecting."""
    if value is None or ctx.resilient_parsing:
        return
    message = f"--timeout limits only connecting, and must come before `{ctx.info_name}`"
    if any("--wait" in option.opts for option in ctx.command.params):
        message += "; use --wait to limit the wait"
    raise click.UsageError(message, ctx)


def _with_separator(words: Sequence[str], with_value: Collection[str]) -> list[str]:
    """Return the words with ``--`` before the child command. `with_value` has the names of the options that
    take a value."""
    has_path = False
    index = 0
    while index < len(words) and words[index] != "--":
        word = words[index]
        if word.startswith("-") and word != "-":
            index += 2 if _takes_next_word(word, with_value) else 1
        elif has_path:
            return [*words[:index], "--", *words[index:]]
        else:
            has_path = True
            index += 1
    return list(words)


def _takes_next_word(option: str, with_value: Collection[str]) -> bool:
    """Whether the option's value is the next word, as with ``--wait`` and ``-sw`` but not ``-w5``."""
    name, equals_sign, _ = option.partition("=")
    if name in with_value:
        return not equals_sign
    if option.startswith("--"):
        return False
    for position, letter in enumerate(option[1:], start=1):
        if f"-{letter}" in with_value:
            return position == len(option) - 1
    return False
