"""The grammar of the shell: parses a line into a `Job`, and implements the commands that only the shell has.

The shell accepts the commands of the command line, plus commands for its session, watches, history and
transactions. These have zkCli's names and behavior where zkCli has them. Each click callback runs nothing,
but returns a `Job`: a deferred call of the private function that follows it.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import redirect_stdout
from copy import copy
from dataclasses import dataclass, field
from io import StringIO
from itertools import takewhile
from typing import Concatenate, Final, ParamSpec, Protocol, cast

import click
from click.shell_completion import CompletionItem

from coord import BadArguments, CoordError
from coord.__main__ import PROGRAMS
from coord.cli.command_line import (
    CONTEXT_SETTINGS,
    SectionedGroup,
    as_bytes,
    cli,
    explaining_unknown_options,
    path_argument,
    unknown_command_message,
)
from coord.cli.job import Job, Needs
from coord.cli.shell.session import Auth, ShellSession, ShellWatches, WatchKind
from coord.cli.znodes.multi import (
    OPERATIONS,
    TransactionFailed,
    not_allowed_message,
    operations_file_option,
    run_transaction,
)
from coord.cli.znodes.multi import multi as multi_command
from coord.tools.command_io import STANDARD_INPUT, Output
from coord.tools.results import Message

SECTION = "Session commands (shell only)"

HISTORY_LINES = 30

Rest = ParamSpec("Rest")

NOT_IN_SHELL: Final = (*PROGRAMS, "bench", "shell", "completion")
"""Commands that are separate programs, and so are not available in the shell."""

READS_STDIN: Final = ("create", "set", "multi", "import", "reconfig")

# fmt: off
_PRINT_ONLY_COMMANDS: Final = frozenset((
    "get", "ls", "stat", "getAcl", "getEphemerals", "getAllChildrenNumber", "listquota", "sync", "whoami",
    "tree", "watch", "config", "version", "addWatch", "removewatches", "printwatches", "addauth", "connect",
    "close", "history", "help", "?", "top",
))
# fmt: on
"""The commands that write to no server or file, and whose status is no verdict."""


COMMANDS: Final = SectionedGroup(
    commands={name: command for name, command in cli.all_commands().items() if name not in NOT_IN_SHELL}
)

_OTHER_TOPIC_COMMANDS: Final = cast("click.Group", COMMANDS.commands["topics"]).commands.keys() - {"list"}
"""The subcommands of `topics` that write or give a verdict."""

TRANSACTION_COMMANDS: Final = SectionedGroup()
"""The commands between `multi` and `commit`. Their jobs are collected, not run."""
for _operation in OPERATIONS.commands.values():
    TRANSACTION_COMMANDS.add_command(_operation)


def _root_context(group: click.Group) -> click.Context:
    return click.Context(group, info_name="", **CONTEXT_SETTINGS)


def parse(words: Sequence[str], group: click.Group, *, reads_stdin: bool = False) -> Job | None:
    """Return the job for a line, or None if the line only asked for help. Raises `click.UsageError`.

    `reads_stdin` is true if the shell reads its lines from standard input, so that no command may read it.
    """
    root = _root_context(group)
    name, *arguments = words
    command = group.get_command(root, name)
    if command is None:
        raise click.UsageError(_unknown_message(name, group))
    try:
        with explaining_unknown_options(words), command.make_context(name, arguments, parent=root) as context:
            if reads_stdin and name in READS_STDIN and context.params.get("file") == STANDARD_INPUT:
                raise click.UsageError(
                    "the file cannot be `-` because the shell reads its commands from standard input", context
                )
            job = command.invoke(context)
    except click.exceptions.Exit:
        return None
    assert isinstance(job, Job)
    return job.replaced(name=name)


def without_json_option(words: Sequence[str]) -> Sequence[str]:
    return (words[1:] or ["help"]) if words[0] == "--json" else words


def is_read(words: Sequence[str]) -> bool:
    """Whether the line is a valid command that changes neither a server nor the shell."""
    try:
        with redirect_stdout(StringIO()):  # click would print the help for a line with `--help`
            job = parse(without_json_option(words), COMMANDS)
    except (click.ClickException, CoordError, ValueError):
        return False
    return job is not None and not job.writes and (job.needs is not Needs.SHELL or job.command is _history)


def only_prints(lines: Iterable[list[str]]) -> bool:
    """Whether all lines before any `quit` only print, and give no verdict. This does not parse the lines,
    which would take seconds for a long script."""
    before_quit = takewhile(lambda words: words not in (["quit"], ["exit"]), lines)
    return all(_is_print_only(*without_json_option(words)) for words in before_quit)


def _is_print_only(name: str, *arguments: str) -> bool:
    if name == "export":
        return not any(word.startswith(("-o", "--output")) for word in arguments)
    if name == "topics":
        return _OTHER_TOPIC_COMMANDS.isdisjoint(arguments)
    return name in _PRINT_ONLY_COMMANDS


def begins_transaction(text: str) -> bool:
    """Whether text that cannot be split into commands seems to begin a transaction without ending it."""
    found = re.findall(r"(?:^|[;\n])[ \t]*(multi|commit|abort)\s*?(?=[;\n#]|$)", text)
    return found[-1:] == ["multi"]


def visible_names(group: click.Group) -> list[str]:
    return [name for name, command in group.commands.items() if not command.hidden]


def _unknown_message(name: str, group: click.Group) -> str:
    if group is TRANSACTION_COMMANDS:
        return not_allowed_message(name, visible_names(TRANSACTION_COMMANDS))
    return unknown_command_message(name, visible_names(group), list_all="`help`")


@dataclass
class OpenTransaction:
    """The operations that the shell has collected since `multi`."""

    jobs: list[Job] = field(default_factory=list)
    has_rejected_line: bool = False
    """Whether an operation is missing, so that `commit` must fail. The later lines are still collected,
    because they must not run on their own."""


class ShellState(Protocol):
    """The parts of `shell.Shell` that the commands use."""

    session: ShellSession
    watches: ShellWatches
    auth: Auth
    history: list[str]
    transaction: OpenTransaction | None

    def quit(self) -> None: ...

    async def redo(self, text: str) -> int: ...


ShellCommand = Callable[Concatenate[ShellState, Output, Rest], Awaitable[int | None]]


def with_shell(command: ShellCommand[Rest], *arguments: Rest.args, **options: Rest.kwargs) -> Job:
    return Job(Needs.SHELL, command, arguments, options)


# -- watches ------------------------------------------------------------------------------------------


@COMMANDS.command("addWatch")
@click.option(
    "-m",
    "mode",
    type=click.Choice(["PERSISTENT", "PERSISTENT_RECURSIVE"], case_sensitive=False),
    default="PERSISTENT_RECURSIVE",
    show_default=True,
    help="Watch only the znode and its children, or the whole subtree.",
)
@path_argument
def add_watch(path: str, mode: str) -> Job:
    """Watch a znode until the watch is removed."""
    return with_shell(_add_watch, path, recursive=mode.upper() == "PERSISTENT_RECURSIVE")


async def _add_watch(shell: ShellState, out: Output, path: str, *, recursive: bool) -> None:
    await shell.watches.add_persistent(await shell.session.client(), path, recursive=recursive)


@COMMANDS.command("removewatches")
@click.option("-d", "kinds", flag_value="data", help="Remove the data watches (get -w, stat -w).")
@click.option("-c", "kinds", flag_value="children", help="Remove the child watches (ls -w).")
@click.option(
    "-a",
    "kinds",
    flag_value="any",
    default=True,
    help="Remove all watches, including persistent ones (the default).",
)
@path_argument
def remove_watches(path: str, kinds: str) -> Job:
    """Remove watches of a znode."""
    return with_shell(_remove_watches, path, *([WatchKind(kinds)] if kinds != "any" else WatchKind))


async def _remove_watches(shell: ShellState, out: Output, path: str, *kinds: WatchKind) -> None:
    await shell.watches.remove(path, *kinds)


@COMMANDS.command("printwatches")
@click.argument("shown", type=click.Choice(["on", "off"]), required=False)
def print_watches(shown: str | None) -> Job:
    """Switch the printing of watch events on or off."""
    return with_shell(_print_watches, shown=None if shown is None else shown == "on")


async def _print_watches(shell: ShellState, out: Output, *, shown: bool | None) -> None:
    """Switch the printing of events on or off. With None, print the current setting."""
    if shown is None:
        out(Message(f"printwatches is {'on' if shell.watches.shown else 'off'}"))
    else:
        shell.watches.shown = shown


# -- the session ------------------------------------------------------------------------------------------


@COMMANDS.command()
@click.argument("servers", metavar="[HOST:PORT[,…][/CHROOT]]", required=False)
def connect(servers: str | None) -> Job:
    """Close the session and open a new one, possibly on other servers."""
    return with_shell(_connect, servers)


async def _connect(shell: ShellState, out: Output, servers: str | None) -> None:
    """Connect to `servers`, or to the previous servers if it is None, and wait for the session."""
    await shell.session.open(servers or shell.session.servers, shell.auth)
    shell.watches.clear()
    await shell.session.client()


@COMMANDS.command("addauth")
@click.argument("scheme")
@click.argument("credentials")
def add_auth(scheme: str, credentials: str) -> Job:
    """Add credentials: addauth digest user:password

    The credentials apply to the shell's session and to the sessions that `lock` and `elect` open.
    """
    return with_shell(_add_auth, scheme, as_bytes(credentials))


async def _add_auth(shell: ShellState, out: Output, scheme: str, credentials: bytes) -> None:
    await shell.session.add_auth(scheme, credentials)


@COMMANDS.command()
def close() -> Job:
    """Close the session, which deletes its ephemeral znodes."""
    return with_shell(_close)


async def _close(shell: ShellState, out: Output) -> None:
    shell.watches.clear()
    if not await shell.session.close():
        raise BadArguments("there is no session", operation="close")


@COMMANDS.command(name="quit")
def quit_shell() -> Job:
    """Close the session and exit the shell (or press Ctrl-D)."""
    return with_shell(_quit)


async def _quit(shell: ShellState, out: Output) -> None:
    shell.quit()


# -- history and help ---------------------------------------------------------------------------------


class NoSuchLine(CoordError):
    """`redo` was given the number of a line that does not exist."""


@COMMANDS.command()
def history() -> Job:
    """List the previous lines, with the numbers for `redo`."""
    return with_shell(_history)


async def _history(shell: ShellState, out: Output) -> None:
    first = max(0, len(shell.history) - HISTORY_LINES)
    for number, line in enumerate(shell.history[first:], start=first):
        out(Message(f"{number} - {line}", "line"))


@COMMANDS.command()
@click.argument("number", type=int)
def redo(number: int) -> Job:
    """Run a line of the history again."""
    return with_shell(_redo, number).replaced(long_running=True)


async def _redo(shell: ShellState, out: Output, number: int) -> int:
    """Raises `NoSuchLine`, and `BadArguments` if that line of the history is itself a ``redo``."""
    if not 0 <= number < len(shell.history):
        raise NoSuchLine(f"there is no line {number}; `history` lists them", operation="redo")
    return await shell.redo(shell.history[number])


def _complete_command(
    ctx: click.Context, param: click.Parameter, incomplete: str
) -> list[CompletionItem[str]]:
    return [
        CompletionItem(name, help=command.get_short_help_str())
        for name, command in COMMANDS.commands.items()
        if name.startswith(incomplete) and not command.hidden
    ]


@COMMANDS.command("help")
@click.argument("command", required=False, shell_complete=_complete_command)
def show_help(command: str | None) -> Job:
    """List the commands, or explain one. Alias: ?"""
    root = _root_context(COMMANDS)
    if command is None:
        return Job(Needs.NOTHING, _print, (_overview(root),), {})
    target = COMMANDS.get_command(root, command)
    if target is None:
        raise click.UsageError(_unknown_message(command, COMMANDS))
    help_text = target.get_help(click.Context(target, info_name=command, parent=root))
    return Job(Needs.NOTHING, _print, (help_text,), {})


def _overview(root: click.Context) -> str:
    formatter = root.make_formatter()
    COMMANDS.format_commands(root, formatter)
    return formatter.getvalue().strip("\n") + "\n\nRun COMMAND --help for details."


async def _print(_: object, out: Output, text: str) -> None:
    out(Message(text))


def _hidden_alias(command: click.Command) -> click.Command:
    """Return a hidden copy of the command, to be added under another name."""
    other = copy(command)
    other.hidden = True
    return other


for _group in (COMMANDS, TRANSACTION_COMMANDS):
    _group.add_command(_hidden_alias(show_help), "?")
COMMANDS.add_command(_hidden_alias(quit_shell), "exit")


# -- transactions -------------------------------------------------------------------------------------


@COMMANDS.command("multi")
@operations_file_option(help="Read the operations from this file.")
@click.argument("operations", nargs=-1)
def multi(operations: tuple[str, ...], file: str | None) -> Job:
    """Run several operations in one transaction.

    Without arguments, the operations are read from the following lines, up to `commit` or `abort`. The
    operations are create, set and delete, with their usual arguments, and check -v VERSION PATH. If a line
    other than a read is rejected, `commit` fails.
    """
    if not operations and file is None:
        return with_shell(_begin)
    assert multi_command.callback is not None
    job = multi_command.callback(operations=operations, file=file)
    assert isinstance(job, Job)
    return job


async def _begin(shell: ShellState, out: Output) -> None:
    shell.transaction = OpenTransaction()


@TRANSACTION_COMMANDS.command()
def commit() -> Job:
    """Apply all operations, or none if any of them fails."""
    return with_shell(_commit)


async def _commit(shell: ShellState, out: Output) -> None:
    """Commit the collected operations. The transaction ends even if this fails."""
    transaction = shell.transaction or OpenTransaction()
    shell.transaction = None
    if transaction.has_rejected_line:
        raise TransactionFailed("a line of the transaction was rejected; none of its operations were applied")
    await run_transaction(await shell.session.client(), out, transaction.jobs)


@TRANSACTION_COMMANDS.command()
def abort() -> Job:
    """Discard the transaction."""
    return with_shell(_abort)


async def _abort(shell: ShellState, out: Output) -> None:
    shell.transaction = None
