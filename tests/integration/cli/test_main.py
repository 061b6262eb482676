"""The output and exit codes of the basic commands, against a real server."""

from __future__ import annotations

import json
import os
import re
import shlex
import socket
import subprocess
import sys
from collections.abc import Callable
from errno import ECONNREFUSED
from pathlib import Path

import click
import pytest

from coord.__main__ import main
from coord.cli.command_line import COMMAND_EQUIVALENTS, cli
from coord.cli.shell.commands import COMMANDS, TRANSACTION_COMMANDS, parse
from coord.errors import how_to_install
from coord.testing import server_in_thread
from tests.integration.cli.results import Coord, Ran, Refused
from tests.integration.cli.terminal import CTRL_C, Terminal
from tests.support.waiting import WAIT_SECONDS


@pytest.mark.slow
def test_the_basic_commands_print_their_results(ok: Coord) -> None:
    assert ok('create /znode_test "this is the data of the znode_test"') == "/znode_test\n"
    assert ok("get /znode_test") == "this is the data of the znode_test\n"
    assert ok('create /znode_test/child_1 "this is the data of chid_1"') == "/znode_test/child_1\n"
    assert ok("ls /znode_test") == "[child_1]\n"
    assert ok("delete /znode_test/child_1") == ""
    assert ok("getAcl /znode_test") == "'world,'anyone\n: cdrwa\n"


@pytest.mark.slow
def test_common_beginner_input(
    ok: Coord, run: Callable[[str], Ran], server: str, closed_address: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert ok("create -p /new/a/b x") == "/new/a/b\n"
    assert "new" in ok("ls")
    assert ok("ls /new --json") == ok("--json ls /new") == '{"path": "/new", "children": ["a"]}\n'
    line = f"--server {closed_address} get /new/a/b --server {server} --timeout 9 --auth digest:a:b"
    assert (main(line.split()), capsys.readouterr().out) == (0, "x\n")
    assert (main(["help", "ls"]), capsys.readouterr().out) == (0, ok("ls --help"))
    assert run("multi 'set /new x --json'").code == 2


@pytest.mark.slow
def test_legacy_syntax_of_zkcli_before_3_5(run: Callable[[str], Ran], ok: Coord) -> None:
    ok("create /older x")
    ran = run("set /older new 0")
    assert (ran.code, ran.err) == (0, "coord: this is the old syntax; use: set -v VERSION PATH DATA\n")
    assert run("set /older newer 0").code == run("delete /older 0").code == 1  # it has another version
    assert run("delete /older 1").code == 0


@pytest.mark.parametrize(
    ("typed", "answer"),
    [
        ("health", "health: there is no such command; did you mean members?"),
        ("put /a b", "put: there is no such command; did you mean create or set?"),
        ("rm /a", "rm: there is no such command; did you mean delete?"),
        ("GETACL /a", "GETACL: there is no such command; did you mean getAcl?"),
        ("lss /a", "lss: there is no such command; did you mean ls?"),
        ("stop", "stop: to stop a server, press Ctrl-C or send it SIGTERM"),
        ("quit", "quit: this command is only available in `coord shell`"),
        ("--endpoints a:1 ls /", "--endpoints: there is no such option; did you mean --server?"),
        ("-timeout 5000 ls /", "-timeout: there is no such option; did you mean --timeout, in seconds?"),
        ("--time 5 ls /", "--time: there is no such option; did you mean --timeout?"),
        ("ls -recursive /", "ls: -recursive: there is no such option (see coord ls --help)"),
    ],
)
def test_commands_of_other_programs_get_suggestions(refused: Refused, typed: str, answer: str) -> None:
    code, text = refused(typed)
    assert code == 2
    assert text.startswith(answer)


def test_every_suggestion_is_a_command() -> None:
    meant = {word for ours in COMMAND_EQUIVALENTS.values() for word in ours.partition(" -")[0].split(" or ")}
    assert meant - set(cli.all_commands()) == set()
    assert COMMAND_EQUIVALENTS.keys() & {name.lower() for name in cli.all_commands()} == set()


def test_the_servers_may_be_named_as_for_zkcli(server: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["-server", server, "sync", "/"]) == main(["sync", "/", "-server", server]) == 0
    assert capsys.readouterr().out == 2 * "Sync is OK\n"


def test_explanations_are_not_cut_off(capsys: pytest.CaptureFixture[str]) -> None:
    """Neither in the lists of commands, nor where a shell completes them."""
    for group in (cli, COMMANDS, TRANSACTION_COMMANDS):
        group.list_commands(click.Context(group))
        assert [name for name, one in group.commands.items() if "..." in one.get_short_help_str()] == []


@pytest.mark.parametrize(
    ("typed", "meant"), [("rmr", "deleteall"), ("ls2", "ls -s"), ("GETACL", "getAcl"), ("Create", "create")]
)
def test_the_shell_suggests_commands(typed: str, meant: str) -> None:
    with pytest.raises(click.UsageError, match=f"did you mean {meant}\\?"):
        parse([typed, "/a"], COMMANDS)


@pytest.mark.slow
def test_create_has_zkclis_flags(ok: Coord) -> None:
    ok("create /flags")
    assert ok("create -s /flags/n- x") == "/flags/n-0000000000\n"
    assert ok("create -e /flags/gone") == "/flags/gone\n"
    assert ok("create -s -e /flags/n-") == "/flags/n-0000000002\n"
    assert ok("create -c /flags/container") == "/flags/container\n"
    assert ok("create -t 600000 /flags/ttl data world:anyone:r") == "/flags/ttl\n"
    assert ok("getAcl /flags/ttl") == "'world,'anyone\n: r\n"
    assert ok("ls /flags") == "[container, n-0000000000, ttl]\n"
    assert ok("create /flags/address ip:127.0.0.1:2181") == "/flags/address\n"  # no ACL


@pytest.mark.slow
def test_most_commands_can_print_the_stat(ok: Coord) -> None:
    ok("create /stat abc")
    stat = ok("stat /stat")
    assert stat.count("\n") == 11
    assert "dataVersion = 0\naclVersion = 0\nephemeralOwner = 0x0\ndataLength = 3\n" in stat
    assert ok("get -s /stat") == "abc\n" + stat
    assert ok("ls -s /stat") == "[]\n" + stat
    assert ok("getAcl -s /stat") == "'world,'anyone\n: cdrwa\n" + stat
    assert "dataVersion = 1\n" in ok("set -s -v 0 /stat abcd")
    assert "aclVersion = 1\n" in ok("setAcl -s -v 0 /stat world:anyone:rw")
    assert ok("set -v -1 /stat ''") == ""


@pytest.mark.slow
def test_recursive_commands_cover_the_whole_subtree(ok: Coord) -> None:
    for path in ("/tree", "/tree/b", "/tree/a", "/tree/a/x"):
        ok(f"create {path}")
    assert ok("ls -R /tree") == "/tree\n/tree/a\n/tree/b\n/tree/a/x\n"
    assert ok("getAllChildrenNumber /tree") == "3\n"
    ok("setAcl -R /tree world:anyone:cdr")
    assert ok("getAcl /tree/a/x") == "'world,'anyone\n: cdr\n"
    assert ok("deleteall /tree") == ""
    assert "tree" not in ok("ls /")


@pytest.mark.slow
def test_a_script_needs_force_to_replace_custom_acls(capsys: pytest.CaptureFixture[str]) -> None:
    with server_in_thread(super_digest="super:lK75jTNcA+U9vtVEw5vB51mj/w4=") as server:

        def run(line: str) -> int:
            return main(["--server", server.connect_string, "--auth", "digest:super:secret", *line.split()])

        assert run("setAcl -R / world:anyone:r") == 0
        assert run("create /app mine world:anyone:cra") == 0
        assert run("setAcl -R / world:anyone:r") != 0
        assert "such as /app; use --force" in capsys.readouterr().err
        assert run("getAcl /app") == 0
        assert capsys.readouterr().out == "'world,'anyone\n: cra\n"
        assert run("setAcl -R --force / world:anyone:r") == 0
        assert run("getAcl /app") == 0
        assert capsys.readouterr().out == "'world,'anyone\n: r\n"


@pytest.mark.slow
def test_quotas_are_set_listed_and_deleted(ok: Coord, run: Callable[[str], Ran]) -> None:
    ok("create -p /quota/app/a 12345")
    assert ok("setquota -n 5 -B 100 /quota/app") == ""
    assert ok("listquota /quota/app") == "limits: znodes 5, hard size 100\nused: znodes 2, size 5\n"
    ok("setquota -b 50 /quota/app")
    ok("delquota -n /quota/app")
    assert json.loads(ok("--json listquota /quota/app")) == {
        "path": "/quota/app",
        "limits": {"size": 50, "hard_size": 100},
        "used": {"znodes": 2, "size": 5},
    }
    assert "the ancestor /quota/app already has one" in run("setquota -n 1 /quota/app/a").err
    assert "the descendant /quota/app already has one" in run("setquota -n 1 /quota").err
    assert "at least one limit is required" in run("setquota /quota").err
    ok("create /others")
    ok("create /zookeeper/quota/others '' digest:ann:x:cdrwa,world:anyone:r")
    assert "only the super user and those named in the ACL" in run("setquota -n 1 /others").err
    ok("delquota /quota/app")
    assert "the path has no quota" in run("listquota /quota/app").err
    assert "quota" not in ok("ls /zookeeper/quota")
    ok("deleteall /quota")


@pytest.mark.slow
def test_binary_data_is_printed_unchanged(server: str) -> None:
    command = [sys.executable, "-m", "coord", "--server", server]
    subprocess.run([*command, "create", "/bytes", b"\xff\xfe"], check=True, stdout=subprocess.DEVNULL)
    assert (
        subprocess.run([*command, "get", "/bytes"], check=True, capture_output=True).stdout == b"\xff\xfe\n"
    )


def test_sync_whoami_version_and_addauth_print_their_results(ok: Coord, server: str) -> None:
    assert ok("sync /") == "Sync is OK\n"
    who = ok("--auth digest:ann:secret whoami").splitlines()
    assert who[:2] == ["Auth scheme: User", "ip: 127.0.0.1"]
    assert who[2].startswith("digest: ann")
    assert re.fullmatch(r"coord \d+\.\d+\.\d+\S*\n", ok("--version"))
    assert re.fullmatch(
        re.escape(ok("--version")) + rf"{server}: 3\.8\.0-coord\d+\.\d+\.\d+\S*, built on [\d-]+ 00:00 UTC\n",
        ok("version"),
    )
    assert ok("getEphemerals") == "[]\n"
    assert ok("addauth digest ann:secret") == ""


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("line", "code", "message"),
    [
        ("get /missing", 1, "get /missing: there is no such znode"),
        ("stat /missing", 1, "stat /missing: there is no such znode"),
        ("ls /missing", 1, "ls /missing: there is no such znode"),
        ("getAcl /missing", 1, "getAcl /missing: there is no such znode"),
        ("setAcl /missing world:anyone:r", 1, "setAcl /missing: there is no such znode"),
        ("getAllChildrenNumber /missing", 1, "getAllChildrenNumber /missing: there is no such znode"),
        ("watch no/slash", 2, "watch no/slash: invalid path"),
        ("shell -c 'getEphemerals no/slash'", 2, "getEphemerals no/slash: invalid path"),
        ("create /zookeeper/quota", 1, "create /zookeeper/quota: the znode already exists"),
        (
            "delete -v 7 /refused",
            1,
            "delete /refused: version mismatch: the znode does not have the expected version",
        ),
        ("deleteall /missing", 1, "there is no such znode"),
        (
            "create /missing/a/b",
            1,
            "its parent /missing/a does not exist; -p creates it",
        ),
        ("lock no/slash true", 125, "lock no/slash: invalid path"),
        ("elect no/slash true", 125, "elect no/slash: invalid path"),
        ("get", 2, "get: Missing argument 'PATH'. (see coord get --help)"),
        ("get /a /b", 2, "Got unexpected extra argument (/b) (see coord get --help)"),
        ("frobnicate", 2, "frobnicate: there is no such command; `coord help` lists all commands"),
        ("get no/slash", 2, "it must start with '/'"),
        ("create -c -e /a", 2, "-c cannot be combined with -s or -e"),
        ("create -t 5 -e /a", 2, "-t cannot be combined with -e or -c"),
        ("create /a auth::cdrwa", 2, "put DATA (which may be '') before it"),
        ("multi 'create /a world:anyone:r,ip:127.0.0.1:cdrwa'", 2, "DATA looks like an ACL"),
        ("console --address ''", 2, "Invalid value for '--address': the value is empty"),
        ("--tls-ca '' get /a", 2, "Invalid value for '--tls-ca': the value is empty"),
        ("get /a --tls-cert=", 2, "Invalid value for '--tls-cert': the value is empty"),
        ("setAcl /a world:r", 2, "expected scheme:id:perms"),
        ("set -v 2147483648 /a x", 2, "Invalid value for '-v'"),
        ("setAcl -v -2147483649 /a world:anyone:r", 2, "Invalid value for '-v'"),
        ("multi 'check -v 9999999999 /a'", 2, "Invalid value for '-v'"),
        ("--timeout 0 get /a", 2, "--timeout"),
        ("--server a:b get /a", 2, "must be host:port"),
        ("--auth hunter2 get /a", 2, "expected scheme:credentials"),
        ("--auth digest:ann: get /a", 2, "digest:ann has no password"),
        ("get /a --auth sasl:ann:$(PASSWORD)", 2, "sasl:ann has a placeholder for a password"),
        ("--auth nope:x get /", 4, "the server refused the credentials"),
        ("get /locked", 4, "get /locked: permission denied by the znode's ACL"),
    ],
)
def test_errors_are_one_line_and_an_exit_code(
    ok: Coord, refused: Refused, line: str, code: int, message: str
) -> None:
    if "/locked" in line:
        ok("create /locked x ip:192.0.2.1:cdrwa")
    if "/refused" in line:
        ok("create /refused")
    got, text = refused(line)
    assert got == code
    assert message in text
    assert "hunter2" not in text


def test_no_server_responds(
    jumping_clock: None, closed_address: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["--server", closed_address, "--timeout", "20", "get", "/"]) == 3
    assert capsys.readouterr().err == (
        f"coord: no answer from {closed_address} within 20 s: "
        f"no connection to {closed_address}: {OSError(ECONNREFUSED, os.strerror(ECONNREFUSED))}\n"
    )


@pytest.mark.slow
@pytest.mark.parametrize("words", [["get", "/"], ["config"]])
def test_a_refused_connection_is_reported_early_on_a_terminal(closed_address: str, words: list[str]) -> None:
    command = [sys.executable, "-m", "coord", "--server", closed_address, "--timeout", "7200", *words]
    with Terminal(command, columns=120, lines=10) as terminal:
        terminal.wait_for(f"coord: no connection to {closed_address}: ")
        terminal.wait_for("Connection refused; trying for 7200 s")
        terminal.type(CTRL_C)
        assert terminal.wait_end() == 130


@pytest.mark.slow
def test_a_slow_reader_keeps_the_session_and_may_close_the_pipe(
    server: str, ok: Coord, tmp_path: Path
) -> None:
    (tmp_path / "long").write_text("x" * 120_000)
    ok(f"create -f {tmp_path}/long /long")
    command = [sys.executable, "-m", "coord", "--server", server, "get", "/long"]
    earlier = session_ids(server)  # other tests share the server
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as paged:
        assert paged.stdout is not None
        assert paged.stderr is not None
        os.read(paged.stdout.fileno(), 1)  # it prints, more than the pipe takes
        assert session_ids(server) <= earlier  # the command has disconnected before it prints
        paged.stdout.close()
        assert (paged.wait(WAIT_SECONDS), paged.stderr.read()) == (0, b"")


def session_ids(server: str) -> set[str]:
    return set(re.findall(r"sessionId: (\w+)", four_letter_word(server, b"dump")))


def four_letter_word(server: str, word: bytes) -> str:
    host, port = server.split(":")
    with socket.create_connection((host, int(port)), timeout=WAIT_SECONDS) as connection:
        connection.sendall(word)
        return b"".join(iter(lambda: connection.recv(65536), b"")).decode()


@pytest.mark.slow
@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs Linux' /dev/full")
@pytest.mark.parametrize("words", [["ls", "/"], ["--help"], ["get", "--help"], ["--version"]])
def test_a_write_error_is_not_reported_as_a_connection_loss(server: str, words: list[str]) -> None:
    command = [sys.executable, "-m", "coord", "--server", server, *words]
    with open("/dev/full", "w") as full:
        ran = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False)
    assert ran.returncode == 1
    assert ran.stderr == "coord: cannot write the output: No space left on device\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "code", "error"),
    [
        ("get / >&-", 1, "coord: cannot write the output: Bad file descriptor\n"),
        ("ls -R /zookeeper >&-", 1, "cannot write the output: Bad file descriptor"),
        ("--help >&-", 1, "coord: cannot write the output: Bad file descriptor\n"),
        ("get /missing 2>&-", 1, ""),
        ("get /missing <&- >&- 2>&-", 1, ""),
        ("set / -f - <&-", 2, "coord: -: Bad file descriptor\n"),
        ("import - <&-", 2, "coord: -: Bad file descriptor\n"),
        ("shell <&-", 2, "coord: standard input: Bad file descriptor\n"),
        ("shell -c 'get /' <&-", 0, ""),
    ],
)
def test_standard_streams_may_be_closed(command: list[str], line: str, code: int, error: str) -> None:
    """Python sets closed streams to None, and the next connection gets their file descriptors."""
    ran = subprocess.run(f"{shlex.join(command)} {line}", shell=True, capture_output=True, text=True)
    assert ran.returncode == code
    assert error in ran.stderr
    assert "Traceback" not in ran.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "where", "why"),
    [
        ("--help", ">&-", "Bad file descriptor"),
        ("get --help", ">&-", "Bad file descriptor"),
        ("--help", ">/dev/full", "No space left on device"),
    ],
)
def test_a_help_text_that_cannot_be_written(words: str, where: str, why: str) -> None:
    line = f"{shlex.join([sys.executable, '-m', 'coord'])} {words} {where}"
    ran = subprocess.run(line, shell=True, capture_output=True, text=True)
    assert (ran.returncode, ran.stderr) == (1, f"coord: cannot write the output: {why}\n")


@pytest.mark.slow
def test_a_program_needs_no_standard_streams() -> None:
    line = f"{shlex.join([sys.executable, '-m', 'coord', 'demo', '--list'])} <&- >&-"
    ran = subprocess.run(line, shell=True, capture_output=True, text=True)
    assert (ran.returncode, ran.stderr) == (0, "")


def test_the_servers_may_come_from_the_environment(
    server: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("COORD_SERVER", server)
    assert main(["sync", "/"]) == 0
    assert capsys.readouterr().out == "Sync is OK\n"


def test_help_has_examples_and_exit_codes(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["help"]) == 0
    text = capsys.readouterr().out
    for word in (
        "serve",
        "demo",
        "create",
        "getAcl",
        "Examples:",
        "coord serve zoo.cfg",
        "Exit codes:",
        "zkCli",
    ):
        assert word in text
    assert main(["create", "--help"]) == 0
    assert "delete the znode when the session ends" in " ".join(capsys.readouterr().out.split())


@pytest.mark.slow
def test_as_a_process_it_ends_without_a_traceback(server: str) -> None:
    command = [sys.executable, "-m", "coord", "--server", server, "get", "/missing"]
    ran = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (ran.returncode, ran.stdout) == (1, "")
    assert ran.stderr == "coord: get /missing: there is no such znode\n"


@pytest.mark.slow
@pytest.mark.parametrize("module", ["coord.cli.main", "click", "coord.operating.commands.serve"])
def test_ctrl_c_during_startup_prints_no_traceback(module: str) -> None:
    code = (
        "import os, signal, sys\n"
        "class Interrupting:\n"
        "    def find_spec(self, name, path=None, target=None):\n"
        f"        if name == {module!r}: os.kill(os.getpid(), signal.SIGINT)\n"
        "from coord.__main__ import main\n"
        "sys.meta_path.insert(0, Interrupting())\n"
        f"sys.exit(main(['serve' if 'serve' in {module!r} else 'ls', '/']))"
    )
    ran = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert (ran.returncode, ran.stderr) == (130, "")


# -- without click ------------------------------------------------------------------------------------


def test_without_click_it_says_what_to_install(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setitem(sys.modules, "click", None)
    assert main(["get", "/a"]) == 2
    assert how_to_install("cli") in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize("program", ["serve", "ensemble"])
def test_serve_and_demo_need_no_extra(program: str) -> None:
    code = (
        "import sys; sys.modules['click'] = sys.modules['rich'] = None\n"
        f"from coord.__main__ import main; sys.exit(main(['{program}', '--help']))"
    )
    ran = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stderr
    assert f"coord {program}" in ran.stdout


@pytest.mark.slow
def test_a_closed_pipe_causes_no_traceback() -> None:
    command = [sys.executable, "-m", "coord", "demo", "--list"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        process.stdout.close()
        assert process.stderr.read() == ""
    assert process.returncode == 1


@pytest.mark.slow
@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-"])
def test_a_lock_needs_no_standard_streams(server: str, closed: str, tmp_path: Path) -> None:
    lock = f"{sys.executable} -m coord --server {server} lock /closed -- touch {tmp_path}/done"
    ran = subprocess.run(["sh", "-c", f"{lock} {closed}"], stderr=subprocess.PIPE, check=True)
    assert ran.stderr == b""
    assert (tmp_path / "done").exists()


def test_members_without_an_ensemble(run: Callable[[str], Ran], server: str) -> None:
    ran = run("members")
    assert ran.code == 0
    assert ran.out.startswith(f"{server}  standalone  zxid 0x")
    ran = run("yield")
    assert (ran.code, ran.err) == (1, f"coord: none of {server} is the leader of an ensemble\n")


def test_a_server_that_demands_credentials(capsys: pytest.CaptureFixture[str]) -> None:
    with server_in_thread(enforced_schemes=frozenset({"digest"})) as demanding:
        place = ["--server", demanding.connect_string]
        assert main([*place, "ls"]) == 4
        assert main([*place, "--auth", "digest:ann:secret", "ls"]) == 0
    assert "[zookeeper]" in capsys.readouterr().out
