"""The options of `coord shell` and `coord completion`. The shell itself is imported lazily."""

from __future__ import annotations

import click
from click.shell_completion import get_completion_class

from coord.cli.command_line import cli
from coord.cli.job import Job, Needs
from coord.cli.output import Printer
from coord.cli.runner import Target
from coord.tools.command_io import Output
from coord.tools.results import Message

SECTION = "Other tools"  # the heading under which `coord help` lists these commands


@cli.command()
@click.option(
    "-c",
    "lines",
    multiple=True,
    metavar="LINES",
    help='Run these lines and exit: -c "create /a; ls /". Repeatable. Commands are separated by `;`.',
)
@click.option("--keep-going", is_flag=True, help="Continue after a line that failed.")
def shell(lines: tuple[str, ...], *, keep_going: bool) -> Job:
    """Start an interactive shell, like zkCli.

    The shell runs all commands in one session. It keeps a history, completes commands and paths, and prints
    watch events as they arrive. `help` lists the commands. If standard input is not a terminal, the shell
    runs its lines until one fails, and exits with that line's exit code.
    """
    return Job(Needs.TARGET, _run_shell, (lines or None,), {"keep_going": keep_going}, writes=True)


async def _run_shell(target: Target, out: Output, lines: tuple[str, ...] | None, *, keep_going: bool) -> int:
    from coord.cli.shell.shell import run_shell  # this imports all commands

    assert isinstance(out, Printer)
    return await run_shell(target, lines, as_json=out.as_json, keep_going=keep_going)


@cli.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> Job:
    """Print the completion script for bash, zsh or fish.

    \b
    bash, in ~/.bashrc:   eval "$(coord completion bash)"
    zsh, in ~/.zshrc:     eval "$(coord completion zsh)"
    fish, once:           coord completion fish > ~/.config/fish/completions/coord.fish
    """
    return Job(Needs.NOTHING, _print_completion, (shell,), {})


async def _print_completion(_: object, out: Output, shell: str) -> None:
    completion_class = get_completion_class(shell)
    assert completion_class is not None
    out(Message(completion_class(cli, {}, "coord", "_COORD_COMPLETE").source().rstrip(), "script"))
