"""Completion of `coord` in real shells: commands, options and current paths."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import click
import pytest
from click.shell_completion import ShellComplete

from coord.cli.command_line import cli
from coord.cli.completion import TIMEOUT_SECONDS, fetch_children, matching_paths
from tests.integration.cli.results import Coord, Refused
from tests.integration.cli.terminal import CTRL_U, ENTER, TAB, Terminal
from tests.support.threaded_server import ThreadedServer
from tests.support.tools import missing_program, require

Open = Callable[[str, Sequence[str], str], Terminal]


def _path_of(command: click.Command) -> bool:
    return any(param.name == "path" for param in command.params)


@pytest.fixture(scope="module")
def server() -> Iterator[ThreadedServer]:
    with ThreadedServer() as server:
        server.do(lambda zk: zk.create("/brokers/ids/1", b"", make_parents=True))
        server.do(lambda zk: zk.create("/brokers/topics", b""))
        server.do(lambda zk: zk.create("/brokers/ids/it is", b""))
        yield server


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[Open]:
    """Opens shells with the prompt ``> ``, after the line `first`."""
    with ExitStack() as stack:

        def open_terminal(shell: str, arguments: Sequence[str], first: str) -> Terminal:
            require(missing_program(shell))
            path = f"{Path(sys.executable).parent}:/usr/bin:/bin"
            environment = {"HOME": str(tmp_path), "PATH": path, "PS1": "> ", "XDG_DATA_HOME": str(tmp_path)}
            opened = Terminal([shell, *arguments], columns=100, lines=30, environment=environment)
            stack.enter_context(opened)
            opened.type(first + ENTER)
            opened.type("echo rea''dy" + ENTER)
            opened.wait_for("\nready\n>")
            return opened

        yield open_terminal


def complete(terminal: Terminal, server: ThreadedServer) -> None:
    """Type with Tab, and check that everything is completed."""
    terminal.type(f"coord --server {server.address} getAllCh{TAB}")
    terminal.wait_for("getAllChildrenNumber")
    terminal.type(f"/bro{TAB}")
    terminal.wait_for("getAllChildrenNumber /brokers")
    terminal.type(f"/ids/1{TAB}{ENTER}")
    terminal.wait_for("\n0\n")  # the children of /brokers/ids/1


@pytest.mark.slow
def test_bash_completes_paths(terminal: Open, server: ThreadedServer, closed_address: str) -> None:
    bash = terminal("bash", ["--norc", "--noprofile", "-i"], 'eval "$(coord completion bash)"')
    complete(bash, server)
    bash.type(f"coord --server {server.address} ls /brokers/{TAB}{TAB}")
    bash.wait_for("/brokers/topics")  # both are listed
    bash.type(f"ids/i{TAB}")
    bash.wait_for("'/brokers/ids/it is'")
    bash.type(CTRL_U + f"coord completion f{TAB}")
    bash.wait_for("coord completion fish")
    bash.type(CTRL_U + f"coord --ti{TAB}")
    bash.wait_for("coord --timeout")
    bash.type(CTRL_U + f"coord --timeout 0.2 --server {closed_address} ls /bro{TAB}" + "there" + ENTER)
    bash.wait_for(f"coord: no answer from {closed_address}")
    assert "/brothere" in bash.text


@pytest.mark.slow
@pytest.mark.parametrize(("flag", "quote"), [("-s", ""), ("-u", ""), ("-s", "'")])
def test_bash_completes_a_name_with_an_at_sign(terminal: Open, flag: str, quote: str) -> None:
    start = f'shopt {flag} hostcomplete; eval "$(coord completion bash)"'
    bash = terminal("bash", ["--norc", "--noprofile", "-i"], start)
    with ThreadedServer() as server:
        server.do(lambda zk: zk.create("/user@alpha", b""))
        bash.type(f"coord --server {server.address} get {quote}/user@a{TAB}")
        bash.wait_for("@alpha")
    assert f"get {quote}/user@alpha" in bash.text


@pytest.mark.nightly
def test_zsh_completes_paths(terminal: Open, server: ThreadedServer) -> None:
    start = 'PS1="> "; autoload -U compinit; compinit -u; eval "$(coord completion zsh)"'
    complete(terminal("zsh", ["-f", "-i"], start), server)


@pytest.mark.slow
def test_fish_completes_paths(terminal: Open, server: ThreadedServer) -> None:
    start = "function fish_prompt; echo '> '; end; coord completion fish | source"
    complete(terminal("fish", ["--no-config"], start), server)


def test_other_shells_are_rejected(ok: Coord, refused: Refused) -> None:
    assert "coord" in ok("completion zsh")
    assert refused("completion tcsh")[0] == 2


@pytest.mark.parametrize("name", [name for name, one in cli.all_commands().items() if _path_of(one)])
def test_every_path_is_completed(name: str) -> None:
    before = ["file"] if name == "import" else []
    finder = ShellComplete(
        cli, {"obj": lambda path: ["brokers", "config"] if path == "/" else []}, "coord", ""
    )
    assert [item.value for item in finder.get_completions([name, *before], "/b")] == ["/brokers"]


def test_a_single_match_with_children_is_also_offered_with_a_slash() -> None:
    tree = {"/": ["a", "ab", "c"], "/c": ["d"], "/c/d": []}

    def find(path: str) -> Sequence[str]:
        return tree.get(path, [])

    assert matching_paths("", find) == matching_paths("/", find) == ["/a", "/ab", "/c"]
    assert matching_paths("/a", find) == ["/a", "/ab"]
    assert matching_paths("/c", find) == ["/c", "/c/"]
    assert matching_paths("/c/", find) == ["/c/d"]
    assert matching_paths("/nope/x", find) == matching_paths("relative", find) == []


@pytest.mark.slow
def test_errors_give_no_completions_and_no_messages(
    server: ThreadedServer, closed_address: str, capfd: pytest.CaptureFixture[str]
) -> None:
    assert TIMEOUT_SECONDS <= 1
    assert fetch_children(closed_address, (), "/") == ()
    no_host_name = "é" * 64  # refused before any resolver is asked
    assert fetch_children(no_host_name, (), "/") == fetch_children(":", (), "/") == ()
    assert fetch_children(server.address, (), "/nope") == fetch_children(server.address, (), "//") == ()
    assert fetch_children(server.address, [("nonsense", "x")], "/") == ()
    assert "brokers" in fetch_children(server.address, (), "/")
    assert capfd.readouterr() == ("", "")
