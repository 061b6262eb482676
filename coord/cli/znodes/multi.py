"""`coord multi`: parses a list of operations, runs them in one transaction, and prints the outcome of each.

Each operation (create, set, delete or check) is parsed by the click command of the same name, which returns a
`Job`: the command's function and arguments. `run_transaction` does not run these jobs, but adds their
arguments to a transaction. The shell uses it for ``commit``, too.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import click

from coord import (
    BadArguments,
    Client,
    CoordError,
    NoAuth,
    NoNode,
    RequestFailed,
    RolledBack,
    Stat,
    Transaction,
)
from coord.cli.command_line import (
    CONTEXT_SETTINGS,
    TargetOption,
    as_bytes,
    cli,
    path_argument,
    version_option,
)
from coord.cli.job import Job, Needs
from coord.cli.quoting import Command, UnclosedQuote, split
from coord.cli.znodes import commands
from coord.cli.znodes import options as znodes
from coord.internal.user_files.text_files import NOT_UTF_8, decode_text, has_invalid_utf_8
from coord.tools.command_io import STANDARD_INPUT, Content, Output
from coord.tools.formats import format_stat
from coord.tools.results import Note, stat_json
from coord.wire.records import ACL


class TransactionFailed(CoordError):
    """The transaction was rolled back; the message names the operation that failed."""


@dataclass(frozen=True)
class Outcome:
    """The outcome of an operation; `number` counts from 1."""

    number: int
    operation: str
    path: str
    error: str = ""
    stat: Stat | None = None

    def text(self) -> str:
        line = f"{self.number}. {self.operation} {self.path}: {self.error or 'done'}"
        return line if self.stat is None else f"{line}\n{format_stat(self.stat)}"

    def json(self) -> dict[str, Any]:
        fields = {"number": self.number, "operation": self.operation, "path": self.path}
        return {**fields, "done": not self.error, "error": self.error or None, **stat_json(self.stat)}


async def run_transaction(zk: Client, out: Output, jobs: Sequence[Job]) -> None:
    """Run the operations in one transaction, and print an `Outcome` for each. Raises `TransactionFailed` if
    the transaction was rolled back."""
    transaction = zk.transaction()
    operations = [
        await _ADD_OPERATION[job.command](transaction, *job.arguments, **job.options) for job in jobs
    ]
    if not operations:
        return
    try:
        results = await transaction.commit()
    except RequestFailed as error:
        if isinstance(error, NoAuth) and not error.results:
            for operation in operations:
                if operation.name == "set":
                    commands.explain_refused_set(zk, operation.path)
        _report_failure(out, operations, error)
    else:
        for number, (operation, result) in enumerate(zip(operations, results, strict=True), start=1):
            path = result if isinstance(result, str) else operation.path
            stat = result if isinstance(result, Stat) and operation.with_stat else None
            out(Outcome(number, operation.name, path, stat=stat))


@dataclass(frozen=True)
class Operation:
    name: str
    path: str
    with_stat: bool = False


def _report_failure(out: Output, operations: Sequence[Operation], error: RequestFailed) -> None:
    if not error.results:
        raise error
    fault = None
    for number, (operation, failed) in enumerate(zip(operations, error.results, strict=True), start=1):
        reason = "not done"
        if not isinstance(failed, RolledBack):
            reason = failed.explanation
            if isinstance(failed, NoNode) and operation.name == "create":
                reason = commands.missing_parent_message(operation.path)
            fault = f"operation {number}, {operation.name} {operation.path}: {reason}"
        out(Outcome(number, operation.name, operation.path, reason))
    if fault is None:
        raise error
    raise TransactionFailed(f"the transaction was rolled back: {fault}") from error


# -- adding operations to a transaction ---------------------------------------------------------------


async def _create(
    transaction: Transaction,
    path: str,
    content: Content,
    acl: list[ACL] | None = None,
    *,
    ttl_ms: int | None = None,
    make_parents: bool = False,
    **flags: bool,
) -> Operation:
    if make_parents:
        raise BadArguments("-p cannot be used in a transaction", path=path, operation="create")
    ttl = None if ttl_ms is None else ttl_ms / 1000
    transaction.create(path, await content.read(), acl=acl, ttl=ttl, **flags)
    return Operation("create", path)


async def _set(
    transaction: Transaction, path: str, content: Content, *, version: int = -1, with_stat: bool = False
) -> Operation:
    transaction.set(path, await content.read(), version=version)
    return Operation("set", path, with_stat)


async def _delete(transaction: Transaction, path: str, *, version: int = -1) -> Operation:
    transaction.delete(path, version=version)
    return Operation("delete", path)


async def _check(transaction: Transaction, path: str, *, version: int = -1) -> Operation:
    transaction.check(path, version)
    return Operation("check", path)


_ADD_OPERATION: Final[dict[Callable[..., Awaitable[int | None]], Callable[..., Awaitable[Operation]]]] = {
    commands.create: _create,
    commands.set_data: _set,
    commands.delete: _delete,
    commands.check: _check,
}
"""Maps the function of a job to the function that adds the same operation to a transaction."""


# -- parsing ------------------------------------------------------------------------------------------

SECTION = "Znodes"


@click.command()
@version_option
@path_argument
def check(**options: object) -> Job:
    """Require that the znode exists, and has this version."""
    return Job(Needs.CLIENT, commands.check, (), options)


OPERATIONS = click.Group(
    "multi",
    commands={
        "create": znodes.create,
        "set": znodes.set_data,
        "delete": znodes.delete,
        "check": check,
    },
    add_help_option=False,
    context_settings=CONTEXT_SETTINGS,
)


operations_file_option = partial(
    click.option, "-f", "--file", cls=TargetOption, advice="put all operations in one file", metavar="FILE"
)


@cli.command()
@operations_file_option(help="Read the operations from this file (- for standard input).")
@click.argument("operations", nargs=-1)
def multi(operations: tuple[str, ...], file: str | None) -> Job:
    """Run several operations in one transaction.

    \b
    The operations are create, set and delete, with their usual arguments, and
    check -v VERSION PATH. Separate them with semicolons or newlines:
      coord multi "check -v 3 /lock; set /state 'on duty'; delete /todo/7"
    Quoting works as in zkCli; # starts a comment.

    The outcome of each operation is printed. The exit code is 1 if the transaction was rolled back.
    """
    if bool(operations) == (file is not None):
        raise click.UsageError("either OPERATIONS or --file is required")
    if file is None:
        return transaction_job("\n".join(operations))
    script = Script(Content(file=file))
    return Job(Needs.CLIENT, script.run, (), {}, before=script.load, writes=True)


def transaction_job(text: str) -> Job:
    """Return a job that runs the operations in the text. Raises `click.UsageError` for an invalid one."""
    script = Script(Content(as_bytes(text)))
    script.parse()
    return Job(Needs.CLIENT, script.run, (), {}, before=script.load, writes=True)


class Script:
    """The text of a transaction, which is read and parsed once."""

    def __init__(self, text: Content) -> None:
        self._text = text
        self._jobs: list[Job] | None = None
        self._has_invalid_utf_8 = False

    def parse(self) -> list[Job]:
        """Parse the text, which must have been read."""
        if self._jobs is None:
            text = decode_text(self._text.data or b"", _display_name(self._text.file or ""))
            self._has_invalid_utf_8 = self._text.file is not None and has_invalid_utf_8(text)
            try:
                parsed = split(text, semicolons=True)
            except UnclosedQuote as error:
                file = "" if self._text.file is None else f"{_display_name(self._text.file)}: "
                raise ValueError(f"{file}line {error.line}: {error}") from None
            self._jobs = [_parse_operation(number, command) for number, command in enumerate(parsed, start=1)]
            if not self._jobs:
                raise click.UsageError("the transaction has no operations")
        return self._jobs

    async def load(self) -> None:
        """Read the text, and the files with the operations' data."""
        await self._text.read()
        for job in self.parse():
            if job.before is not None:
                await job.before()

    async def run(self, zk: Client, out: Output) -> None:
        await self.load()
        if self._has_invalid_utf_8:
            out(Note(f"{_display_name(self._text.file or '')}: {NOT_UTF_8}; using its bytes unchanged"))
        await run_transaction(zk, out, self.parse())


def _parse_operation(number: int, command: Command) -> Job:
    words = command.words
    if words[0] not in OPERATIONS.commands:
        reason = not_allowed_message(words[0], OPERATIONS.commands)
        raise click.UsageError(f"operation {number} (line {command.line}), {reason}")
    try:
        job = OPERATIONS.main(words, prog_name="multi", standalone_mode=False)
    except click.ClickException as error:
        location = f"operation {number} (line {command.line}), {words[0]}"
        raise click.UsageError(f"{location}: {error.format_message()}") from None
    except click.exceptions.Exit:
        job = None
    if not isinstance(job, Job):
        raise click.UsageError(f"operation {number} (line {command.line}): {words[0]} does nothing")
    return job


def not_allowed_message(name: str, known: Iterable[str]) -> str:
    return f"{name}: not allowed in a transaction; expected one of {', '.join(known)}"


def _display_name(file: str) -> str:
    return "standard input" if file == STANDARD_INPUT else file
