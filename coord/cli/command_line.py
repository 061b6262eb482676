"""The parser of the command line: the click group `cli`, the global options, and options that commands share.

The `MODULES` add their commands to the group. They are imported lazily, to keep the start-up fast. Parsing
has no side effects: a command's callback only returns a `Job` (a function with its arguments, to be run
later), so the shell can parse its lines with the same commands.

Users who know zkCli, etcdctl, systemctl or a Unix shell tend to type the names from there. The errors for
unknown commands and options therefore suggest coord's equivalent.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from difflib import get_close_matches
from functools import partial
from importlib import import_module
from typing import Any, Final

import click
from click.core import ParameterSource

from coord.__main__ import PROGRAMS
from coord.__main__ import main as dispatch
from coord.cli.completion import complete_path
from coord.cli.job import Job
from coord.cli.output import print_warning
from coord.cli.runner import Target, run_job
from coord.cli.static_help import EPILOG, version_line
from coord.client.environment import Credentials, parse_credentials, split_credentials, tls_settings_from
from coord.internal.repeated_option import KEEP_ONE, RUN_FOR_EACH, why_ambiguous
from coord.tools.command_io import Content
from coord.wire.acl_text import parse_acl
from coord.wire.records import ACL

# fmt: off
MODULES: Final = (
    "znodes.options", "locks.options", "timetables.options", "znodes.multi",
    "subtree_commands", "views.options", "queues.options", "topics.options",
    "servers.options", "bench.options", "shell.options", "console_command",
)
"""The modules that define commands, in import order. The commands that scripts run most often come first."""
# fmt: on
SECTION = "Servers"
EVERYDAY_SECTION: Final = "Everyday commands"
EVERYDAY: Final = ("serve", "demo", "console", "shell", "lock", "once", "status", "locks", "jobs", "members")
"""The commands that `coord --help` lists first, instead of in the sections of their modules."""
SECTIONS: Final = (EVERYDAY_SECTION, "Znodes", "Subtrees", "Locks, jobs and monitoring", SECTION)
"""The order of the sections in the help. Other sections come last."""


# -- arguments ----------------------------------------------------------------------------------------


def parse_acl_option(
    ctx: click.Context, param: click.Parameter | None, value: str | None
) -> list[ACL] | None:
    try:
        return None if value is None else parse_acl(value)
    except ValueError as error:
        raise click.BadParameter(str(error), ctx, param) from None


def parse_default_acl(ctx: click.Context, param: click.Parameter, value: str | None) -> list[ACL] | None:
    return parse_acl_option(ctx, param, reject_empty(ctx, param, value))


def parse_auth_option(ctx: click.Context, param: click.Parameter, values: tuple[str, ...]) -> Credentials:
    try:
        return parse_credentials(values)
    except ValueError as error:
        raise click.BadParameter(str(error), ctx, param) from None


class _CredentialsText(click.types.StringParamType):
    """Lets ``COORD_AUTH`` contain passwords with spaces."""

    def split_envvar_value(self, rv: str) -> Sequence[str]:
        try:
            return split_credentials(rv)
        except ValueError as error:
            raise click.UsageError(f"COORD_AUTH: {error}") from None


def reject_empty(ctx: click.Context, param: click.Parameter, value: str | None) -> str | None:
    """Reject an empty option or environment variable, which usually comes from an unset shell variable.
    Ignoring it could disable encryption or expose a port."""
    variable = param.envvar if isinstance(param.envvar, str) else ""
    if value is None and os.environ.get(variable) == "":
        raise click.BadParameter(f"{variable} is empty", ctx, param)
    if value == "":
        raise click.BadParameter("the value is empty", ctx, param)
    return value


class TargetOption(click.Option):
    """An option that names what the command acts on. It refuses different values, and gives the `advice`.

    Only the parser collects all values. With ``multiple=True``, completion would offer the option again.
    """

    def __init__(self, *arguments: Any, advice: str = RUN_FOR_EACH, **settings: Any) -> None:
        super().__init__(*arguments, **settings)
        self._advice = advice

    def add_to_parser(self, parser: Any, ctx: click.Context) -> None:
        parser.add_option(obj=self, opts=self.opts, dest=self.name, action="append")

    def handle_parse_result(
        self, ctx: click.Context, opts: Mapping[str, Any], args: list[str]
    ) -> tuple[Any, list[str]]:
        name = str(self.name)
        if values := opts.get(name):
            if (error := why_ambiguous(values, self._advice)) and not ctx.resilient_parsing:
                raise click.BadParameter(error, ctx, self)
            opts = {**opts, name: values[-1]}
        return super().handle_parse_result(ctx, opts, args)


def show_version(ctx: click.Context, param: click.Parameter, wanted: bool) -> None:
    if wanted and not ctx.resilient_parsing:
        click.echo(version_line())
        ctx.exit()


class SectionedGroup(click.Group):
    """A group whose help lists the commands in order of definition, under the `SECTION` of their modules."""

    everyday: tuple[str, ...] = ()
    """The commands to list first, in their own section."""

    def add_command(self, cmd: click.Command, name: str | None = None) -> None:
        """Use the whole first sentence as the short help, which click would otherwise truncate."""
        cmd.short_help = cmd.get_short_help_str(sys.maxsize)
        super().add_command(cmd, name)

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self.commands)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        sections: dict[str, list[tuple[str, str]]] = {}
        widest = max(map(len, self.list_commands(ctx)))
        for name in dict.fromkeys([*self.everyday, *self.commands]):
            command = self.commands[name]
            if command.hidden:
                continue
            module = sys.modules.get(getattr(command.callback, "__module__", ""))
            heading = EVERYDAY_SECTION if name in self.everyday else getattr(module, "SECTION", "Others")
            sections.setdefault(heading, []).append((name.ljust(widest), command.get_short_help_str()))
        for heading in sorted(sections, key=lambda section: (*SECTIONS, section).index(section)):
            with formatter.section(heading):
                formatter.write_dl(sections[heading])


CONTEXT_SETTINGS: Final[dict[str, Any]] = {"help_option_names": ["-h", "--help"]}
"""The settings for every context that parses commands, because click caches the first help option it sees."""


def store_global_option(ctx: click.Context, param: click.Parameter, value: Any) -> None:
    """Store a global option that follows the command's name as if it preceded the name."""
    root = ctx.find_root()
    if value:
        if root.command is not cli:  # `coord shell` and `multi` have one session for all commands
            raise click.NoSuchOption(param.opts[0], ctx=ctx)
        name = str(param.name)
        root.params[name] = (*root.params[name], *value) if param.multiple else value


_HAS_EMPTY_SERVER: Final = "coord.has_empty_server"
"""The key in `click.Context.meta` that records an empty `--server` after the command's name."""


def store_servers(ctx: click.Context, param: click.Parameter, value: str | None) -> None:
    """Like `store_global_option`. `bind_job` handles an empty value, because that depends on the job."""
    if value == "":
        if ctx.find_root().command is not cli:
            raise click.NoSuchOption(param.opts[0], ctx=ctx)
        ctx.meta[_HAS_EMPTY_SERVER] = True
    store_global_option(ctx, param, value)


class LazyGroup(SectionedGroup):
    """A group that imports the `MODULES` in order until it finds the requested command.

    It also adds the global options to each command, so that they may follow the command's name.
    """

    everyday = EVERYDAY

    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        self._unimported = list(MODULES)

    def add_command(self, cmd: click.Command, name: str | None = None) -> None:
        if cmd.name not in PROGRAMS:  # these have their own parsers
            taken = {option for param in cmd.params for option in param.opts}
            cmd.params += [option for option in TRAILING_GLOBAL_OPTIONS if taken.isdisjoint(option.opts)]
        super().add_command(cmd, name)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        while cmd_name not in self.commands and self._unimported:
            self._import_next_module()
        return super().get_command(ctx, cmd_name)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if not ctx.resilient_parsing and args[0][:1] != "-" and self.get_command(ctx, args[0]) is None:
            raise click.UsageError(unknown_command_message(args[0], self.all_commands()))
        return super().resolve_command(ctx, args)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands before the options."""
        self.format_commands(ctx, formatter)
        click.Command.format_options(self, ctx, formatter)

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self.all_commands())

    def all_commands(self) -> dict[str, click.Command]:
        while self._unimported:
            self._import_next_module()
        return dict(self.commands)

    def _import_next_module(self) -> None:
        import_module(f"coord.cli.{self._unimported.pop(0)}")


SECONDS: Final = click.FloatRange(min=0, min_open=True)


def _hidden_option(*names: str, **settings: Any) -> click.Option:
    return click.Option(names, expose_value=False, hidden=True, **settings)


def _store_auth(ctx: click.Context, param: click.Parameter, values: tuple[str, ...]) -> None:
    store_global_option(ctx, param, parse_auth_option(ctx, param, values))


def _store_acl(ctx: click.Context, param: click.Parameter, value: str | None) -> None:
    store_global_option(ctx, param, parse_default_acl(ctx, param, value))


def _store_nonempty(ctx: click.Context, param: click.Parameter, value: str | None) -> None:
    store_global_option(ctx, param, reject_empty(ctx, param, value))


TRAILING_GLOBAL_OPTIONS: Final = (
    _hidden_option("--server", "-server", "servers", callback=store_servers),
    _hidden_option("--timeout", "seconds", type=SECONDS, callback=store_global_option),
    _hidden_option("--auth", multiple=True, callback=_store_auth),
    _hidden_option("--acl", "default_acl", callback=_store_acl),
    _hidden_option("--tls", is_flag=True, callback=store_global_option),
    *(_hidden_option(name, callback=_store_nonempty) for name in ("--tls-ca", "--tls-cert", "--tls-key")),
    _hidden_option("--json", "as_json", is_flag=True, callback=store_global_option),
)
"""Hidden copies of the global options, which are accepted after a command's name."""

path_argument = click.argument("path", shell_complete=complete_path)
watch_option = click.option(
    "-w",
    "with_watch",
    is_flag=True,
    help="Also set a one-time watch, wait for its event and print it. In a shell, the event is printed when "
    "it arrives.",
)
file_option = click.option(
    "-f",
    "--file",
    cls=TargetOption,
    advice=KEEP_ONE,
    metavar="FILE",
    help="Read the data from this file (- for standard input).",
)
stat_option = click.option("-s", "with_stat", is_flag=True, help="Also print the Stat.")
VERSION: Final = click.IntRange(-(1 << 31), (1 << 31) - 1)
"""The range of znode versions. -1 matches any version."""

version_option = click.option(
    "-v", "version", type=VERSION, default=-1, help="Fail unless the znode has this version (-1 matches any)."
)


class OptionWithZkCliAlias(click.Option):
    """An option that also accepts zkCli's single-dash name, but does not list it in the help."""

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        record = super().get_help_record(ctx)
        return record and (re.sub(r"^-\w+, ", "", record[0]), record[1])


@click.group(cls=LazyGroup, epilog=EPILOG, context_settings=CONTEXT_SETTINGS)
@click.option(
    "--server",
    "-server",
    "servers",
    cls=OptionWithZkCliAlias,
    default="127.0.0.1:2181",
    envvar="COORD_SERVER",
    show_default=True,
    metavar="HOST:PORT[,…][/CHROOT]",
    help="Servers to connect to, or local: for a local server. Environment: COORD_SERVER.",
)
@click.option(
    "--timeout",
    "seconds",
    type=SECONDS,
    default=10.0,
    show_default=True,
    metavar="SECONDS",
    help="Time limit for connecting and running the command.",
)
@click.option(
    "--auth",
    type=_CredentialsText(),
    callback=parse_auth_option,
    metavar="SCHEME:CREDENTIALS",
    multiple=True,
    envvar="COORD_AUTH",
    help="Credentials, e.g. digest:user:password or kerberos:zookeeper. Repeatable. "
    "Environment: COORD_AUTH (space-separated), which other users of the machine cannot see.",
)
@click.option(
    "--acl",
    "default_acl",
    callback=parse_default_acl,
    metavar="ACL",
    envvar="COORD_ACL",
    help="ACL for new znodes that are not given one, e.g. auth::cdrwa (default: open to everyone). "
    "Environment: COORD_ACL.",
)
@click.option(
    "--tls",
    is_flag=True,
    envvar="COORD_TLS",
    help="Connect with TLS. Implied by the next three options.",
)
@click.option(
    "--tls-ca",
    callback=reject_empty,
    envvar="COORD_TLS_CA",
    metavar="FILE",
    help="CA bundle for verifying the servers (default: the system's trust store). Environment: "
    "COORD_TLS_CA.",
)
@click.option(
    "--tls-cert",
    callback=reject_empty,
    envvar="COORD_TLS_CERT",
    metavar="FILE",
    help="Client certificate, for servers that require one. Environment: COORD_TLS_CERT.",
)
@click.option(
    "--tls-key",
    callback=reject_empty,
    envvar="COORD_TLS_KEY",
    metavar="FILE",
    help="Private key of the client certificate, if it is in a separate file. Environment: COORD_TLS_KEY, "
    "and COORD_TLS_PASSWORD for its password.",
)
@click.option(
    "--version",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=show_version,
    help="Print the version of coord, without asking a server.",
)
@click.option("--json", "as_json", is_flag=True, help="Print each result as one line of JSON, for scripts.")
def cli(**_: object) -> None:
    """Distributed locks, leader election and job scheduling for Python, with a ZooKeeper-compatible server
    included.

    Run `coord help COMMAND` for details. The commands for znodes have zkCli's names and options, and also
    work with Apache ZooKeeper.
    """


@cli.result_callback()
def bind_job(
    job: Job,
    servers: str,
    seconds: float,
    auth: Credentials,
    *,
    default_acl: list[ACL] | None,
    as_json: bool,
    tls: bool,
    tls_ca: str | None,
    tls_cert: str | None,
    tls_key: str | None,
) -> Callable[[], int]:
    """Return a function that runs the parsed job with the global options. The shell does not use this."""
    settings = tls_settings_from(tls=tls, ca=tls_ca, cert=tls_cert, key=tls_key)
    ctx = click.get_current_context()
    job = job.replaced(name=ctx.invoked_subcommand or "")
    if ctx.meta.get(_HAS_EMPTY_SERVER):
        if job.writes:
            servers = ""  # The job then fails as it does for an empty option before the command's name.
        else:
            print_warning(f"--server is empty, so this command uses {servers}")
    return partial(run_job, job, Target(servers, seconds, auth, settings, default_acl), as_json=as_json)


# -- commands with their own parser, which coord.__main__ runs ------------------------------------------


def _given_options(root: click.Context) -> dict[str, Any]:
    """Return the values of the global options that are on the command line, by the option's name."""
    return {
        option.opts[0]: root.params[option.name]
        for option in root.command.params
        if option.name in root.params
        and root.get_parameter_source(option.name) is ParameterSource.COMMANDLINE
    }


def _add_program(name: str, short_help: str) -> None:
    def forward(arguments: tuple[str, ...]) -> None:
        root = click.get_current_context().find_root()
        given = _given_options(root)
        if name == "inspect" and given.pop("--json", False):
            arguments = ("--json", *arguments)
        extra = {"servers": given.pop("--server")} if name == "leave" and "--server" in given else {}
        if given:
            print_warning(f"`{name}` ignores {', '.join(given)} before its name")
        sys.exit(dispatch([name, *arguments], **extra))

    command = click.argument("arguments", nargs=-1, type=click.UNPROCESSED)(forward)
    settings = {"ignore_unknown_options": True}
    cli.command(name, short_help=short_help, add_help_option=False, context_settings=settings)(command)


for _name, _short_help in PROGRAMS.items():
    _add_program(_name, _short_help)


# -- argument conversion ---------------------------------------------------------------------------------


def as_bytes(text: str) -> bytes:
    """Return the argument's original bytes, even if they are not UTF-8."""
    return text.encode("utf-8", "surrogateescape")


def content_from(data: str | None, file: str | None) -> Content:
    return Content(None if data is None else as_bytes(data), file)


def wants_json() -> bool:
    """Whether the command that is being parsed prints JSON."""
    return bool(click.get_current_context().find_root().params.get("as_json"))


# -- suggestions for unknown commands and options --------------------------------------------------------

COMMAND_EQUIVALENTS: Final = {
    **dict.fromkeys(("info", "health", "endpoint", "member", "mntr", "srvr", "ruok"), "members"),
    **dict.fromkeys(("start", "start-foreground", "run", "server", "up"), "serve"),
    **dict.fromkeys(("put", "write", "store"), "create or set"),
    **dict.fromkeys(("add", "mkdir", "mk", "touch", "new"), "create"),
    **dict.fromkeys(("update", "edit"), "set"),
    **dict.fromkeys(("rm", "del", "remove", "rmdir", "unlink"), "delete"),
    **dict.fromkeys(("rmr", "purge"), "deleteall"),
    **dict.fromkeys(("cat", "read", "show"), "get"),
    **dict.fromkeys(("list", "dir", "keys", "ll", "children"), "ls"),
    **dict.fromkeys(("snapshot", "dump", "save"), "backup"),
    **dict.fromkeys(("exists", "exist"), "stat"),
    "ls2": "ls -s",
    "find": "ls -R",
    "txn": "multi",
    "campaign": "elect",
    "monitor": "top",
    "chmod": "setAcl",
}
"""Maps the lowercase commands of other programs to coord's equivalents."""

_SHELL_ONLY = ("addwatch", "removewatches", "printwatches", "connect", "close", "quit", "history", "redo")
COMMAND_HINTS: Final = {
    **dict.fromkeys(_SHELL_ONLY, "this command is only available in `coord shell`"),
    "stop": "to stop a server, press Ctrl-C or send it SIGTERM",
}
"""Hints for commands that have no equivalent on the command line."""

OPTION_EQUIVALENTS: Final = {
    "-timeout": "--timeout, in seconds",
    **dict.fromkeys(("--endpoints", "--host", "-host", "--hosts", "--servers"), "--server"),
    **dict.fromkeys(("--user", "--password"), "--auth"),
}


def unknown_command_message(name: str, known: Iterable[str], *, list_all: str = "`coord help`") -> str:
    """Return the error message for a command that is not among the `known` ones. If there is no suggestion,
    the message points to the command `list_all`."""
    by_lower = {command.lower(): command for command in known}
    word = name.lower()
    if word in COMMAND_HINTS and word not in by_lower:
        return f"{name}: {COMMAND_HINTS[word]}"
    suggestion = by_lower.get(word) or COMMAND_EQUIVALENTS.get(word)
    if not suggestion:
        close = get_close_matches(word, by_lower, n=1)
        suggestion = by_lower[close[0]] if close else None
    hint = f"did you mean {suggestion}?" if suggestion else f"{list_all} lists all commands"
    return f"{name}: there is no such command; {hint}"


@contextmanager
def explaining_unknown_options(words: Sequence[str]) -> Iterator[None]:
    """Rewrite click's error for an unknown option so that it names the whole word and suggests an equivalent.
    click itself reports ``-session`` as ``-s``."""
    try:
        yield
    except click.NoSuchOption as error:
        name = error.option_name
        if len(name) == 2:
            name = next((word for word in words if re.match(rf"-[^-]*{re.escape(name[1])}", word)), name)
        suggestion = OPTION_EQUIVALENTS.get(name) or next(iter(error.possibilities or ()), "")
        message = f"{name}: there is no such option"
        if suggestion:
            message += f"; did you mean {suggestion}?"
        elif re.match(r"-\.?\d", name):
            message += "; if it is a value, put -- before it"
        raise click.UsageError(message, error.ctx) from None
