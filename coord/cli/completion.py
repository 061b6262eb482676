"""Tab completion of znode paths, for bash, zsh, fish and `coord shell`.

Commands pass `complete_path` to click as the ``shell_complete`` of an argument. It lists children with the
function in the click context's ``obj``, through which `coord shell` provides its own session. Without that
function, it connects to the servers named on the command line. After a timeout or an error, `complete_path`
offers no completions and prints nothing.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

import click
import trio
from click.shell_completion import BashComplete, CompletionItem, add_completion_class, split_arg_string

import coord
from coord.cli.runner import LastLogMessage
from coord.client.environment import tls_settings_from
from coord.security.tls_settings import TlsSettings
from coord.tools.tls import current_tls, using_tls

TIMEOUT_SECONDS: Final = 1.0

FindChildren = Callable[[str], Sequence[str]]
"""Returns the names of a znode's children, or an empty sequence if the server does not reply in time."""


def complete_path(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem[str]]:
    """Return the paths that start with `incomplete`. If there is only one, and it has children, it is also
    offered with a slash."""
    params = ctx.find_root().params
    find: FindChildren = ctx.obj or partial(
        fetch_children, str(params.get("servers")), params.get("auth") or ()
    )
    with using_tls(_tls_settings(params)):
        return [CompletionItem(path) for path in matching_paths(incomplete, find)]


def _tls_settings(options: dict[str, Any]) -> TlsSettings | None:
    ca, cert, key = (options.get(f"tls_{name}") for name in ("ca", "cert", "key"))
    try:
        return tls_settings_from(tls=bool(options.get("tls")), ca=ca, cert=cert, key=key)
    except coord.ConfigError:
        return None


def matching_paths(incomplete: str, find: FindChildren) -> list[str]:
    parent, slash, prefix = (incomplete or "/").rpartition("/")
    if not slash:
        return []
    paths = [f"{parent}/{name}" for name in sorted(find(parent or "/")) if name.startswith(prefix)]
    if len(paths) == 1 and find(paths[0]):
        paths.append(f"{paths[0]}/")
    return paths


def shell_quote(word: str) -> str:
    return word if re.fullmatch(r"[\w@%+=:,./-]+", word) else shlex.quote(word)


def fetch_children(servers: str, auth: Sequence[tuple[str, str]], path: str) -> Sequence[str]:
    """Return the names of a znode's children, using a short-lived session."""

    async def read() -> Sequence[str]:
        with trio.move_on_after(TIMEOUT_SECONDS):
            async with coord.connect(servers, auth=auth, tls=current_tls(), end_with_process=False) as zk:
                return await zk.children(path)
        return ()

    with LastLogMessage():  # hides the client's log messages, which would disturb the terminal
        try:
            return trio.run(read)
        except (coord.CoordError, OSError):
            return ()


class ColonAwareBashComplete(BashComplete):
    """Replaces click's bash completion, which fails on words with a colon, such as ``--server HOST:PORT``.
    bash splits such words, and expects a completion of only the last part."""

    source_template = """\
%(complete_func)s() {
    local kind value
    COMPREPLY=()
    while IFS=, read -r kind value; do
        case $kind in
            plain) COMPREPLY+=("$value") ;;
            dir) compopt -o dirnames ;;
            file) compopt -o default ;;
        esac
    done < <(COMP_WORDS="${COMP_LINE:0:COMP_POINT}" COMP_PART="${2-}" \\
        %(complete_var)s=bash_complete "$1" 2>/dev/null)
}
complete -o nosort -F %(complete_func)s %(prog_name)s
"""

    def get_completion_args(self) -> tuple[list[str], str]:
        line = os.environ["COMP_WORDS"]
        words = split_arg_string(line)[1:]
        if not words or re.search(r"(?<!\\)\s$", line):
            return words, ""
        return words[:-1], words[-1]

    def complete(self) -> str:
        words, incomplete = self.get_completion_args()
        cut = max(incomplete.rfind(separator) for separator in ":=") + 1
        # Depending on its settings and on quotes, bash also splits before an "@".
        if os.environ.get("COMP_PART", "").startswith("@"):
            cut = max(cut, incomplete.rfind("@"))
        items = self.get_completions(words, incomplete)
        return "\n".join(f"{item.type},{shell_quote(item.value[cut:])}" for item in items)


add_completion_class(ColonAwareBashComplete, "bash")
