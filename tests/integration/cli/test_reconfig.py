"""`reconfig` and `config -w`, with an ensemble in this process that starts with one member."""

from __future__ import annotations

import base64
import hashlib
import json
import re
import shlex
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from coord.__main__ import main
from coord.config.values import Member
from tests.integration.cli.results import Coord, Ran, Refused
from tests.support.servers import HOST, free_port
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import WAIT_SECONDS, wait_until

SUPER = "--auth digest:super:secret"
DIGEST = f"super:{base64.b64encode(hashlib.sha1(b'super:secret').digest()).decode()}"
MEMBERS = {
    server_id: Member(HOST, free_port(), free_port(), client_address=(HOST, free_port()))
    for server_id in (1, 2)
}


def member(server_id: int) -> ThreadedServer:
    """Return a member, not started yet, that knows the earlier members and itself."""
    return ThreadedServer(
        port=MEMBERS[server_id].client_address[1],
        tick_time=WAIT_SECONDS,  # nobody is missed because the machine is busy
        members={other: MEMBERS[other] for other in range(1, server_id + 1)},
        my_id=server_id,
        standalone_enabled=False,
        reconfig_enabled=True,
        super_digest=DIGEST,
    )


@pytest.fixture
def server() -> Iterator[str]:
    with member(1) as running:
        yield running.address


def when_in_step(run: Callable[[str], Ran], line: str) -> str:
    """Return the command's output, once the new server has caught up."""

    def attempt() -> Ran | None:
        ran = run(f"{SUPER} {line}")
        assert ran.code == 0 or "try again when they have caught up" in ran.err, ran.err
        return None if ran.code else ran

    return wait_until(attempt, "the new server catches up").out


def changed(run: Callable[[str], Ran], line: str) -> str:
    """Return the command's output. Beside it, it says what to do with the lines."""
    ran = run(f"{SUPER} {line}")
    assert ran.code == 0
    assert set(re.findall(r"zoo.cfg of each member", ran.err)) == {"zoo.cfg of each member"}
    return ran.out


def ids(printed: str) -> list[int]:
    return [int(server_id) for server_id in re.findall(r"^server\.(\d+)=", printed, re.MULTILINE)]


@pytest.mark.slow
def test_a_list_with_only_some_client_ports_gets_a_warning(run: Callable[[str], Ran]) -> None:
    with member(2):
        when_in_step(run, f"reconfig --add 'server.2={MEMBERS[2]}'")
        assert "no client port" not in run(f"{SUPER} reconfig --add 'server.2={MEMBERS[2]}'").err
        without_port = MEMBERS[2]._replace(client_address=None)
        assert (
            "warning: server.2: no client port" in run(f"{SUPER} reconfig --add server.2={without_port}").err
        )


@pytest.mark.slow
def test_a_server_joins_and_leaves(run: Callable[[str], Ran], ok: Coord) -> None:
    assert ids(ok("config")) == [1]
    with member(2):
        printed = when_in_step(run, f"reconfig --add 'server.2={MEMBERS[2]}'")
        assert ids(printed) == [1, 2]
        again = run(f"{SUPER} reconfig --add 'server.2={MEMBERS[2]}'")
        assert "server.2: a server takes its client address from its zoo.cfg" in again.err
        printed = again.out
        assert ok("config") == printed
        version = printed.split("version=")[1].strip()
        fewer = changed(run, f"--json reconfig --remove 2 --version {version}")
        assert ids(json.loads(fewer)["data"]) == [1]


@pytest.mark.slow
def test_the_member_list_comes_from_a_file_or_an_argument(
    run: Callable[[str], Ran], refused: Refused, tmp_path: Path
) -> None:
    file = tmp_path / "zoo.cfg"
    lines = [f"server.{server_id}={MEMBERS[server_id]}" for server_id in (1, 2)]
    file.write_text("\n".join(["# whoever is to be there", "dataDir=/nowhere", *lines]))
    with member(2):
        assert ids(when_in_step(run, f"reconfig --members {file}")) == [1, 2]
        assert ids(changed(run, f"reconfig --members '{lines[0]}'")) == [1]
    file.write_text("dataDir=/nowhere\n")
    assert refused(f"{SUPER} reconfig --members {file}")[0] == 2
    assert refused(f"{SUPER} reconfig --members {file}.none") == (
        2,
        f"{file}.none: No such file or directory",
    )


@pytest.mark.slow
def test_zkclis_spellings_and_its_watch_in_one_session(run: Callable[[str], Ran]) -> None:
    with member(2):
        when_in_step(run, f"reconfig -add 'server.2={MEMBERS[2]}'")
        lines = "config -w; reconfig -s -remove 2; config -c; reconfig -members 'server.1={}'; sync /"
        printed = changed(run, f'shell -c "{lines.format(MEMBERS[1])}"')
        assert printed.count("NodeDataChanged path:/zookeeper/config") == 1
        assert "\nmZxid = " in printed
        assert re.search(rf"^[0-9a-f]+ {HOST}:{MEMBERS[1].client_address[1]}$", printed, re.MULTILINE)
        assert ids(printed) == [1, 2, 1, 1]


@pytest.mark.parametrize(
    ("line", "code", "remedy"),
    [
        ("reconfig --remove 7", 4, "COORD_AUTH=digest:super:PASSWORD"),
        (f"{SUPER} reconfig --add 'server.2=a:1:2;3'", 1, "start the new servers first"),
        (f"{SUPER} reconfig --add server.2=a:1:2", 2, "needs a client address"),
        (f"{SUPER} reconfig --remove 1", 2, "voters must remain"),
        (f"{SUPER} reconfig --remove 7 -v 1", 1, "`config` prints the current one"),
    ],
)
def test_a_refusal_says_what_to_do(refused: Refused, line: str, code: int, remedy: str) -> None:
    told = refused(line)
    assert told[0] == code
    assert remedy in told[1]


def test_a_server_that_cannot_change_its_members_says_why(capsys: pytest.CaptureFixture[str]) -> None:
    for enabled, remedy in ((False, "reconfigEnabled=true"), (True, "standaloneEnabled=false")):
        with ThreadedServer(reconfig_enabled=enabled) as alone:
            assert main(["--server", alone.address, "reconfig", "--remove", "2"]) == 1
            assert remedy in capsys.readouterr().err


@pytest.mark.parametrize(
    "line",
    [
        "reconfig",
        "reconfig --add 4=host:2888:3888",
        "reconfig --add 'server.4=host:2888:3888 ;2181'",
        "reconfig --remove server.4",
        "reconfig --remove 4 --members server.1=host:2888:3888",
        "reconfig --remove 4 --version latest",
        "reconfig --remove 4 --version 8000000000000000",
    ],
)
def test_invalid_lines_are_not_sent_to_the_server(
    line: str, closed_address: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["--server", closed_address, *shlex.split(line)]) == 2
    assert "(see coord reconfig --help)" in capsys.readouterr().err


@pytest.mark.slow
def test_lines_and_members_do_not_both_come_from_standard_input(command: list[str]) -> None:
    lines = "reconfig -file -\nserver.1=a:1:2;3\n"
    done = subprocess.run(
        [*command, "shell"], input=lines, capture_output=True, text=True, timeout=WAIT_SECONDS
    )
    assert (done.returncode, done.stdout) == (2, "")
    assert "reads its commands from standard input (see reconfig --help)" in done.stderr


def test_below_a_chroot_the_members_are_printed_but_not_watched(
    server: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["--server", f"{server}/app", "config"]) == 0
    assert ids(capsys.readouterr().out) == [1]
    assert main(["--server", f"{server}/app", "config", "-w"]) == 2
    assert "connect without a chroot" in capsys.readouterr().err


def test_a_standalone_server_has_no_members_to_watch(
    lasting: ThreadedServer, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["--server", lasting.address, "config", "-w"]) == 1
    assert "a standalone server has none" in capsys.readouterr().err
