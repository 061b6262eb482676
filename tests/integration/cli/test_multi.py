"""`coord multi` applies all operations or none, and reports each. Also covers reading data from files."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from trio.testing import MockClock

from tests.integration.cli.results import Coord, Ran, Refused
from tests.support.threaded_server import ThreadedServer


@pytest.mark.slow
def test_all_operations_are_applied_and_reported(ok: Coord) -> None:
    ok("create /multi old")
    text = ok(
        "multi 'check -v 0 /multi; create -s /multi/n- \"a b\"' 'set -s /multi new; create -e /multi/e'"
    )
    lines = text.splitlines()
    assert lines[:3] == [
        "1. check /multi: done",
        "2. create /multi/n-0000000000: done",
        "3. set /multi: done",
    ]
    assert "dataVersion = 1" in lines
    assert lines[-1] == "4. create /multi/e: done"
    assert ok("get /multi/n-0000000000") == "a b\n"
    assert ok("get /multi") == "new\n"
    ok("multi 'delete /multi/n-0000000000; delete -v 1 /multi'")
    assert "multi" not in ok("ls /")


def test_a_failed_transaction_is_rolled_back_and_names_the_operation(
    run: Callable[[str], Ran], ok: Coord
) -> None:
    ok("create /fault")
    ran = run("multi 'create /fault/a; check -v 3 /fault; delete /fault'")
    assert ran.code == 1
    assert ran.out.splitlines() == [
        "1. create /fault/a: not done",
        "2. check /fault: version mismatch: the znode does not have the expected version",
        "3. delete /fault: not done",
    ]
    assert (
        ran.err == "coord: the transaction was rolled back: operation 2, check /fault: "
        "version mismatch: the znode does not have the expected version\n"
    )
    assert ok("ls /fault") == "[]\n"
    ran = run("--json multi 'set /fault x; delete /fault/nope'")
    assert [json.loads(line) for line in ran.out.splitlines()] == [
        {"number": 1, "operation": "set", "path": "/fault", "done": False, "error": "not done"},
        {
            "number": 2,
            "operation": "delete",
            "path": "/fault/nope",
            "done": False,
            "error": "there is no such znode",
        },
    ]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("multi", "either OPERATIONS or --file is required"),
        ("multi ' ; # nothing'", "the transaction has no operations"),
        (
            "multi 'delete /a; rm /b'",
            (
                "operation 2 (line 1), rm: not allowed in a transaction; "
                "expected one of create, set, delete, check"
            ),
        ),
        (
            "multi 'ls /'",
            (
                "operation 1 (line 1), ls: not allowed in a transaction; "
                "expected one of create, set, delete, check"
            ),
        ),
        ("multi 'delete /a\ncreate'", "operation 2 (line 2), create: Missing argument 'PATH'."),
        ("multi 'set /a \"x'", 'line 1: the quote " in column 8 is not closed'),
        ("multi 'create no/slash'", "create no/slash: invalid path: it must start with '/'"),
        ("multi -f /nope/nope", "/nope/nope: No such file or directory"),
    ],
)
def test_an_invalid_transaction_is_refused_before_anything_is_sent(
    refused: Refused, line: str, message: str
) -> None:
    code, text = refused(line)
    assert (code, text.partition(" (see ")[0].removeprefix("multi: ")) == (2, message)


def test_a_file_may_have_lines_and_comments(ok: Coord, refused: Refused, tmp_path: Path) -> None:
    script = tmp_path / "script"
    script.write_text("# of a file\ncreate /noted 'two\nlines'  # with data\ndelete /noted\n")
    assert ok(f"multi -f {script}") == "1. create /noted: done\n2. delete /noted: done\n"
    script.write_text("delete /noted\nset /noted 'x\n")
    assert refused(f"multi -f {script}") == (2, f"{script}: line 2: the quote ' in column 12 is not closed")


@pytest.mark.slow
def test_operations_from_standard_input_and_data_from_files(
    command: list[str], lasting: ThreadedServer, tmp_path: Path
) -> None:
    data = tmp_path / "data"
    data.write_bytes(b"\xff\x00;")
    text = f"create /stdin; set /stdin -f '{data}'".encode()
    subprocess.run([*command, "multi", "-f", "-"], input=text, check=True, stdout=subprocess.DEVNULL)
    assert lasting.do(lambda zk: zk.get("/stdin"))[0] == b"\xff\x00;"


@pytest.mark.slow
def test_data_from_standard_input_untouched(command: list[str], lasting: ThreadedServer) -> None:
    data = bytes(range(256)) * 100
    subprocess.run([*command, "create", "-f", "-", "/binary"], input=data, check=True, capture_output=True)
    assert lasting.do(lambda zk: zk.get("/binary"))[0] == data
    subprocess.run([*command, "set", "--file", "-", "/binary"], input=data[1:], check=True)
    got = subprocess.run([*command, "get", "--raw", "/binary"], check=True, capture_output=True)
    assert got.stdout == data[1:]


def test_a_file_replaces_the_data_argument(ok: Coord, refused: Refused, tmp_path: Path) -> None:
    (tmp_path / "data").write_text("-")
    assert ok(f"create -f {tmp_path}/data /filed world:anyone:rwd") == "/filed\n"
    assert ok("getAcl /filed") == "'world,'anyone\n: drw\n"
    assert ok("get --raw /filed") == "-"
    assert refused(f"set -f {tmp_path}/data /filed x")[0] == 2
    assert refused("set /filed")[0] == 2
    assert refused(f"set -f {tmp_path}/none /filed") == (2, f"{tmp_path}/none: No such file or directory")
    assert refused("get -s --raw /filed")[0] == 2


def test_slow_input_does_not_count_toward_the_timeout(clock: MockClock, ok: Coord, tmp_path: Path) -> None:
    slow = tmp_path / "slow"
    os.mkfifo(slow)

    def write() -> None:
        with slow.open("w") as file:  # returns when somebody reads
            clock.jump(60)
            file.write("at last")

    with ThreadPoolExecutor(1) as aside:
        writing = aside.submit(write)
        assert ok(f"--timeout 50 create -f {slow} /slow") == "/slow\n"
        writing.result()
    assert ok("get /slow") == "at last\n"


@pytest.mark.slow
def test_a_file_that_an_editor_on_windows_has_saved(ok: Coord, refused: Refused, tmp_path: Path) -> None:
    file = tmp_path / "operations"
    lines = 'create /saved {"a":1}\r\n\r\ncreate /saved/b C:\\temp\\\r\n'
    file.write_text(lines, "utf-8-sig", newline="")
    ok(f"multi -f {file}")
    assert (ok("get /saved"), ok("get /saved/b")) == ('{"a":1}\n', "C:\\temp\\\n")
    file.write_text(lines, "utf-16")
    status, message = refused(f"multi -f {file}")
    assert status == 2
    assert message.startswith(f"{file}: expected UTF-8 text, got NUL bytes, as in the UTF-16")


def test_a_transaction_leaves_the_commands_their_short_help(ok: Coord) -> None:
    ok("create /helped")
    ok("multi 'set /helped x; check /helped'")
    assert "Usage: coord set" in ok("set -h")


@pytest.mark.parametrize("line", ["set /zookeeper/config x", "multi 'set / x; set /zookeeper/config x'"])
def test_a_write_of_the_member_list_names_reconfig(refused: Refused, line: str) -> None:
    code, message = refused(line)
    assert code == 4
    assert "change it with `coord reconfig`" in message
