"""The shell with lines from -c, a pipe or a file, its exit codes, and the history file."""

from __future__ import annotations

import json
import os
import shlex
import signal
import stat
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

import coord
from coord.cli.shell.terminal import HISTORY_BYTES_MAX, open_history
from tests.integration.cli.results import Coord, Ran, Refused
from tests.support.waiting import WAIT_SECONDS

Script = Callable[..., "subprocess.CompletedProcess[str]"]


@pytest.fixture
def script(server: str) -> Script:
    """Runs `coord shell` as a process, with these lines on standard input."""

    def run(lines: str, *options: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", "coord", "--server", server, "shell", *options]
        return subprocess.run(command, input=lines, capture_output=True, text=True, timeout=WAIT_SECONDS)

    return run


@pytest.mark.slow
def test_a_script_ends_with_its_first_failure(script: Script) -> None:
    done = script("create /begun 1\n# nothing\nget /nope\ncreate /begun/never\n")
    assert (done.returncode, done.stdout) == (1, "/begun\n")
    assert done.stderr == "coord: line 3: get /nope: there is no such znode\n"


@pytest.mark.slow
def test_a_script_may_keep_going(script: Script) -> None:
    done = script("get /nope\nls '/\nls /nope -z\nsync /", "--keep-going")
    assert (done.returncode, done.stdout) == (1, "Sync is OK\n")  # the exit code of the first failure
    assert [line.split(": ")[1] for line in done.stderr.splitlines()] == ["line 1", "line 2", "line 3"]


@pytest.mark.slow
def test_a_command_run_under_a_lock_has_its_exit_code(script: Script) -> None:
    done = script("lock /held -- sh -c 'echo inside; exit 3'\ncreate /never\n")
    assert (done.returncode, done.stdout, done.stderr) == (3, "inside\n", "")
    done = script("lock /held -- true\nlock -n /held -- nonsense-here\nsync /", "--keep-going")
    assert (done.returncode, done.stdout) == (127, "Sync is OK\n")


@pytest.mark.slow
def test_lines_and_data_do_not_both_come_from_standard_input(server: str, script: Script) -> None:
    done = script("create /input -f -\nls /\n")
    assert (done.returncode, done.stdout) == (2, "")
    assert (
        done.stderr == "coord: line 1: create: the file cannot be `-` because the shell reads its commands "
        "from standard input (see create --help)\n"
    )
    assert script("some data", "-c", "create /input -f -; get /input").stdout == "/input\nsome data\n"


@pytest.mark.slow
def test_lines_of_a_file_share_a_session(server: str, tmp_path: Path, run: Callable[[str], Ran]) -> None:
    file = tmp_path / "script"
    file.write_text("create -e /one\r\nls /one\nquit\nget /never", "utf-8-sig")  # as Windows' editor saves it
    with file.open() as lines:
        command = [sys.executable, "-m", "coord", "--server", server, "shell"]
        done = subprocess.run(command, stdin=lines, capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert (done.returncode, done.stdout, done.stderr) == (0, "/one\n[]\n", "")
    assert run("stat /one").code == 1


@pytest.mark.slow
def test_a_script_ends_at_an_appended_utf_16_line(command: list[str]) -> None:
    lines = b"create /plain\n" + "create /appended\r\n".encode("utf-16-le")
    done = subprocess.run([*command, "shell"], input=lines, capture_output=True, timeout=WAIT_SECONDS)
    assert (done.returncode, done.stdout) == (2, b"/plain\n")
    assert b"standard input: expected UTF-8 text, got NUL bytes" in done.stderr


@pytest.mark.slow
def test_a_script_that_is_not_utf_8_is_taken_as_it_is_and_named(command: list[str], tmp_path: Path) -> None:
    (tmp_path / "together").write_bytes('set /old "Groß"'.encode("cp1252"))
    for words, place in (
        (["shell"], "line 2"),
        (["multi", "-f", f"{tmp_path}/together"], f"{tmp_path}/together"),
    ):
        lines = b'create /old "J\xfcrgen"\n'
        done = subprocess.run(
            [*command, *words], input=b"\n" + lines, capture_output=True, timeout=WAIT_SECONDS
        )
        assert done.returncode == 0
        assert f"{place}: this is not UTF-8 text; using its bytes unchanged" in done.stderr.decode()
    found = subprocess.run([*command, "get", "/old"], capture_output=True, timeout=WAIT_SECONDS)
    assert found.stdout == "Groß\n".encode("cp1252")


@pytest.mark.slow
def test_a_lock_in_the_shell_has_its_own_session(script: Script, server: str) -> None:
    """It has the requested timeout and the shell's credentials, and returns the exit codes of `coord
    lock`."""
    lock = "lock --session-timeout 4"
    done = script(
        "create -e /owned\n"
        "stat /owned\n"
        f"{lock} /own/lock -- sh -c 'echo $COORD_SESSION'\n"
        f"{lock} --grace 1.5 /own/lock -- true\n"
    )
    lines = done.stdout.splitlines()
    shells = next(line.split()[-1] for line in lines if line.startswith("ephemeralOwner"))
    assert int(lines[-1], 16) not in (0, int(shells, 16))
    assert done.returncode == 125
    assert "the server granted 4 s" in done.stderr

    guarded = (
        "create /guarded-lock",
        "addauth digest ann:secret",
        "setAcl /guarded-lock auth::cdrwa",
        f"{lock} /guarded-lock -- echo had",
        "deleteall /guarded-lock",
    )
    assert "had" in script("\n".join(guarded)).stdout


@pytest.mark.slow
def test_lines_of_the_command_line(ok: Coord, refused: Refused) -> None:
    assert ok("shell -c 'create /given x; get /given' -c 'ls /given\ndelete /given'") == "/given\nx\n[]\n"
    assert refused("shell -c 'get /given; ls /'") == (1, "get /given: there is no such znode")
    assert refused("shell -c 'ls \"/'") == (2, 'the quote " in column 4 is not closed')
    assert refused("shell -c 'multi; create /given'") == (
        2,
        "the transaction has no `commit`; none of its operations were applied",
    )
    assert refused("shell -c 'addauth nonsense x'")[0] == 4
    assert refused("--auth nonsense:x shell -c 'ls /'")[0] == 4
    assert ok("shell -c ' # nothing'") == ""


def test_lines_use_the_syntax_of_the_command_line(ok: Coord) -> None:
    assert ok("shell -c 'get --help'").startswith("Usage: get [OPTIONS] PATH\n")
    assert ok("shell -c 'help get'") == ok("shell -c '? get'")
    listed = ok("shell -c help")
    for command in ("addWatch", "getAllChildrenNumber", "redo", "multi"):
        assert f"\n  {command} " in listed
    assert "\n  serve " not in listed


@pytest.mark.slow
@pytest.mark.parametrize("lines", ["redo 0\n", "--json redo 0\n", "redo 1\n're'do 0\n"])
def test_a_redo_cannot_be_redone(script: Script, lines: str) -> None:
    ran = script(lines, "--keep-going")
    assert ran.returncode != 0
    assert ran.stderr.endswith(": redo: cannot redo a line that is itself a redo\n")
    assert "Traceback" not in ran.stderr


def test_json_applies_to_the_shell_or_to_one_line(ok: Coord) -> None:
    everything = ok("--json shell -c 'create /json 1; get -w /json; set /json 2; sync /; delete /json'")
    created, data, event, _ = map(json.loads, everything.splitlines())
    assert (created, data) == ({"path": "/json"}, {"path": "/json", "data": "1"})
    assert (event["event"], event["path"]) == ("NodeDataChanged", "/json")
    assert ok("shell -c '--json ls /zookeeper; ls /zookeeper'").startswith('{"path": "/zookeeper", ')


def test_a_missing_server_is_reported_once_with_the_reason(
    jumping_clock: None, closed_address: str, run: Callable[[str], Ran]
) -> None:
    ran = run(f"--server {closed_address} --timeout 20 shell -c 'ls /'")
    assert (ran.code, ran.out) == (3, "")
    reason = f"no answer from {closed_address} within 20 s: no connection to {closed_address}: "
    assert ran.err.startswith(f"coord: {reason}")
    assert run("--server 127.0.0.1:x shell -c 'ls /'").code == 2


@pytest.mark.slow
def test_a_closed_pipe_ends_the_shell(server: str) -> None:
    lines = "\\n".join(["ls /"] * 20000)
    coord_shell = f"{sys.executable} -m coord --server {server} shell"
    done = subprocess.run(
        f"printf '{lines}' | {coord_shell} | head -1",
        shell=True,
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
    )
    assert done.stdout.startswith("[")
    assert done.stderr == ""


@pytest.mark.slow
def test_signals_end_a_script_cleanly(server: str) -> None:
    command = [sys.executable, "-m", "coord", "--server", server, "shell"]
    for number in (signal.SIGINT, signal.SIGTERM):
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as shell:
            assert shell.stdin is not None
            assert shell.stdout is not None
            shell.stdin.write("create -e /signalled\n")
            shell.stdin.flush()
            assert shell.stdout.readline() == "/signalled\n"
            os.kill(shell.pid, number)
            assert shell.wait(timeout=WAIT_SECONDS) == 128 + number
        trio.run(_is_gone, server)


async def _is_gone(server: str) -> None:
    async with coord.connect(server) as zk:
        assert await zk.exists("/signalled") is None


# -- the history's file -------------------------------------------------------------------------------


def test_the_file_is_private_and_stays_small(tmp_path: Path) -> None:
    file = tmp_path / "state" / "coord" / "history"
    open_history(file).store_string("get /a")
    open_history(file).store_string("addauth digest ann:secret")
    assert list(open_history(file).load_history_strings()) == ["get /a"]
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    file.write_bytes(file.read_bytes() * (HISTORY_BYTES_MAX // file.stat().st_size + 1))
    again = open_history(file)
    assert file.stat().st_size < HISTORY_BYTES_MAX
    assert set(again.load_history_strings()) == {"get /a"}
    assert stat.S_IMODE(file.stat().st_mode) == 0o600


def test_the_history_falls_back_to_memory(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    history = open_history(tmp_path / "file" / "history")
    history.append_string("get /a")
    assert list(history.get_strings()) == ["get /a"]


@pytest.mark.slow
def test_the_console_cannot_run_in_the_shell(script: Script) -> None:
    done = script("console\nsync /\n", "--keep-going")
    assert done.stderr == "coord: line 1: console: cannot run in the shell; run `coord console` instead\n"
    assert done.stdout == "Sync is OK\n"


@pytest.mark.sampled
@pytest.mark.parametrize(
    "lines",
    [
        ["multi", "create /new host=db1 port=5432", "delete /old; commit"],
        ["multi", "check -v three /old", "delete /old; commit"],
        ["multi", "create /new 'unclosed", "delete /old; commit"],
        ["multi; create /new 'unclosed", "delete /old; commit"],
        ["multi", "craete /new", "delete /old; commit"],
        ["multi", "create -f /no/such/file /new", "delete /old; commit"],
        ["multi", "set /old -h", "delete /old; commit"],
        ["multi", "deleteall /other", "delete /old; commit"],
        ["multi", "connect other:2181", "delete /old; commit"],
    ],
    ids=lambda lines: lines[-2],
)
def test_a_transaction_with_a_rejected_line_is_not_committed(lines, run, ok) -> None:
    ok("create /old")
    options = [word for line in (*lines, "multi; create /next; commit") for word in ("-c", line)]
    ran = run(shlex.join(["shell", "--keep-going", *options]))
    assert ran.code != 0
    assert "a line of the transaction was rejected; none of its operations were applied" in ran.err
    assert ok("ls /") == "[next, old, zookeeper]\n"


@pytest.mark.parametrize("line", ["ls /", "--json get /old", "history", "create --help"])
def test_a_read_does_not_spoil_a_transaction(line, run, ok) -> None:
    ok("create /old")
    run(f"shell --keep-going -c 'multi; create /new; {line}; delete /old; commit'")
    assert ok("ls /") == "[new, zookeeper]\n"
