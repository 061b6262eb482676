"""`coord bench` as a command: its output, its znodes, and how it ends after errors."""

from __future__ import annotations

import json
import re
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

import coord
from coord import Client
from coord.__main__ import main
from coord.cli.bench import benchmark, engine
from coord.cli.bench.workload import OPERATIONS
from coord.client.connection.probes import send_four_letter_word
from tests.integration.cli.results import Coord, Ran, Refused
from tests.integration.cli.terminal import CTRL_C, Terminal
from tests.support.ensemble.processes import EnsembleProcesses
from tests.support.servers import free_port
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import WAIT_SECONDS, time_limit, until

QUICK = "bench -c 4 -p 5 -n 300 --warm-up 0 --keys 120"
ALL = " ".join(f"--op {operation}" for operation in OPERATIONS)


@pytest.mark.slow
def test_each_operation_has_its_numbers_and_its_histogram(run: Callable[[str], Ran]) -> None:
    ran = run(f"{QUICK} {ALL} --size 10")
    assert ran.code == 0
    assert re.fullmatch(
        r"127.0.0.1:\d+: 4 clients, 5 requests in flight each\n"
        r"writes below /coord-bench-[0-9a-f]{8}, deleted at the end:\n"
        r"  120 znodes of 10 bytes, then set, create, mixed: 300 requests each\n",
        ran.err,
    )
    for operation in OPERATIONS:
        assert f"{operation}: 300 replies in " in ran.out
        assert len(re.findall(rf"^{operation} +[\d,]+ ", ran.out, re.MULTILINE)) == 2  # and in the summary
    assert all(len(line) <= 80 for line in ran.out.splitlines())
    assert sum(int(times) for times in re.findall(r" (\d+) +[\d.]+%$", ran.out, re.MULTILINE)) == 1800


@pytest.mark.slow
def test_nothing_is_left_behind(run: Callable[[str], Ran], ok: Coord) -> None:
    assert run(f"{QUICK} --op create --op set").code == 0
    assert "coord-bench" not in ok("ls /")  # others may come and go meanwhile


def test_existing_znodes_are_not_deleted(
    run: Callable[[str], Ran], ok: Coord, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The random name of the root znode exists already."""
    monkeypatch.setattr("secrets.token_hex", lambda _: "0badcafe")
    ok("create /coord-bench-0badcafe")
    ok("create /coord-bench-0badcafe/precious")
    ran = run(QUICK)
    assert ran.code == 1
    assert ran.err.splitlines()[-1].startswith("coord: create /coord-bench-0badcafe: ")
    assert ok("ls /coord-bench-0badcafe") == "[precious]\n"
    ok("deleteall /coord-bench-0badcafe")


@pytest.mark.slow
def test_json_is_an_object_for_each_operation(ok: Coord, run: Callable[[str], Ran]) -> None:
    for line in (f"--json {QUICK} --op get --op mixed", f"{QUICK} --json --op get --op mixed"):
        get, mixed, summary = map(json.loads, run(line).out.splitlines())
        assert (get["operation"], get["replies"], get["errors"]) == ("get", 300, {})
        assert sum(count for _, _, count in get["histogram_us"]) == 300
        assert sum(part["replies"] for part in mixed["of"].values()) == 300
        assert set(summary["summary_ops_per_s"]) == {"get", "mixed"}


@pytest.mark.slow
def test_a_timed_run_at_a_fixed_rate(run: Callable[[str], Ran]) -> None:
    ran = run("--json bench --op get -c 2 -t 0.3 --warm-up 0.05 --rate 400")
    (found,) = map(json.loads, ran.out.splitlines())
    due = found["replies"] + found["never_sent"]  # the first one at once
    assert 121 <= due <= 1 + 400 * found["seconds"]


def test_the_server_option_may_follow_the_command(
    server: str, closed_address: str, capsys: pytest.CaptureFixture[str]
) -> None:
    words = QUICK.split()
    assert main(["--server", closed_address, *words, "--op", "get", "--server", server]) == 0
    assert "get: 300 replies" in capsys.readouterr().out


@pytest.mark.slow
def test_below_a_chroot_and_with_credentials(server: str, ok: Coord, run: Callable[[str], Ran]) -> None:
    ok("create /private")
    ok("--auth digest:ann:secret setAcl /private auth::cdrwa")
    ran = run(f"--auth digest:ann:secret --server {server}/private {QUICK} {ALL}")
    assert ran.code == 0
    assert "writes below /private/coord-bench-" in ran.err
    assert ok("--auth digest:ann:secret ls /private") == "[]\n"
    refused = run(f"--server {server}/private {QUICK}")
    assert refused.code == 4
    assert refused.err.splitlines()[-1].startswith("coord: create /coord-bench-")
    ok("--auth digest:ann:secret deleteall /private")


@pytest.mark.parametrize(
    ("words", "complaint"),
    [
        ("--op delete", "Invalid value for '--op'"),
        ("--clients 0", "Invalid value for '-c' / '--clients'"),
        ("--outstanding 1001", "Invalid value for '-p' / '--outstanding'"),
        ("--size -1", "Invalid value for '--size'"),
        ("--read-percent 101", "Invalid value for '--read-percent'"),
        ("--rate 0", "Invalid value for '--rate'"),
        ("--rate 1e-300", "Invalid value for '--rate'"),
        ("--rate 1e308", "Invalid value for '--rate'"),
        ("-t 1e400", "Invalid value for '-t' / '--seconds'"),
        ("--warm-up nan", "Invalid value for '--warm-up'"),
        ("-n 10 -t 5", "--requests cannot be combined with --seconds"),
        ("--server host:port", "'host:port' in the connection string 'host:port' must be host:port"),
    ],
)
def test_a_wrong_command_line(words: str, complaint: str, refused: Refused) -> None:
    code, message = refused(f"bench {words}")
    assert code == 2
    assert message.removeprefix("bench: ").startswith(complaint)


def test_an_unreachable_server_gives_exit_status_3(
    jumping_clock: None, capsys: pytest.CaptureFixture[str]
) -> None:
    port = free_port()
    assert main(["--server", f"127.0.0.1:{port}", "--timeout", "20", "bench"]) == 3
    assert capsys.readouterr().err.startswith(f"coord: no answer from 127.0.0.1:{port} within 20 s")


@pytest.mark.slow
def test_more_clients_than_the_server_accepts(capsys: pytest.CaptureFixture[str]) -> None:
    with ThreadedServer(max_client_cnxns=3) as server:
        assert main(["--server", server.address, *QUICK.split()]) == 3
        message = capsys.readouterr().err.splitlines()[-1]
        assert f"{server.address} closed the connection of a new client" in message
        assert "2 of 4 clients were connected (maxClientCnxns may limit them)" in message
        assert server.do(lambda zk: zk.children("/")) == ["zookeeper"]


@pytest.mark.slow
@pytest.mark.parametrize("said", [b"\0\0\0\3abc", b"HTTP/1.1 400 Bad Request\r\n", b"\xff\xff\xff\xff"])
def test_one_server_does_not_speak_the_protocol(
    said: bytes, server: str, ok: Coord, capsys: pytest.CaptureFixture[str]
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=_say_to_everybody, args=(listener, said), daemon=True)
        thread.start()
        other = f"127.0.0.1:{listener.getsockname()[1]}"
        assert main(["--server", f"{server},{other}", *QUICK.split()]) == 3
        assert (
            capsys.readouterr()
            .err.splitlines()[-1]
            .startswith(f"coord: {other} sent an invalid ZooKeeper handshake")
        )
        listener.shutdown(socket.SHUT_RDWR)
        thread.join()
    assert "coord-bench" not in ok("ls /")  # others may come and go meanwhile


def _say_to_everybody(listener: socket.socket, said: bytes) -> None:
    while True:
        try:
            connection, _ = listener.accept()
        except OSError:
            return
        with connection:
            connection.recv(4096)
            connection.sendall(said)


@pytest.mark.slow
def test_error_replies_are_counted_by_kind(command: list[str], lasting: ThreadedServer) -> None:
    """Some znodes are deleted while it runs."""

    async def delete_some(zk: Client, root: str) -> None:
        async with zk.watch_exists(f"{root}/keys/9/999") as states:
            async for stat in states:
                if stat is not None:
                    break
        async with zk.transaction() as transaction:
            for key in range(900, 1000):
                transaction.delete(f"{root}/keys/9/{key}")

    words = "bench --op get -n 1500 --rate 1000 --warm-up 0"
    with subprocess.Popen(
        [*command, *words.split()], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert process.stderr is not None
        process.stderr.readline()
        root = re.findall(r"/coord-bench-\w+", process.stderr.readline())[0]
        lasting.do(lambda zk: delete_some(zk, root))
        out, err = process.communicate(timeout=WAIT_SECONDS)
    assert process.returncode == 1
    times = re.findall(r"^  ([\d,]+) x no node$", out, re.MULTILINE)[0]
    assert err.splitlines()[-1] == f"coord: requests failed: {times} x no node"


@pytest.mark.slow
@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_a_signal_shows_what_was_measured_and_deletes_everything(
    command: list[str], ok: Coord, lasting: ThreadedServer, number: signal.Signals, code: int
) -> None:
    words = ["bench", "--op", "get", "--op", "create", "-n", "200", "--warm-up", "0"]
    with subprocess.Popen(
        [*command, *words, "--op", "set", "--rate", "300", "-c", "3"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        lasting.until_event(r"CREATED /coord-bench-\w+/new/\d+/\d+")
        process.send_signal(number)
        out, err = process.communicate(timeout=WAIT_SECONDS)
    assert process.returncode == code
    assert out.startswith("get: 200 replies")
    assert err.startswith("127.0.0.1:")
    assert len(err.splitlines()) == 3
    assert re.search(r"^create: \d+ replies in [\d.]+ s \(ended early\)", out, re.MULTILINE)
    assert "coord-bench" not in ok("ls /")  # others may come and go meanwhile


def bench_until_lost(
    server: ThreadedServer, lose: Callable[[ThreadedServer], None], clock: MockClock, *, patience: str
) -> int:
    """Run a benchmark whose server is lost while the znodes are being created. After that, time passes
    quickly."""

    def lose_it() -> None:
        server.until_event("DATA_CHANGED /coord-bench-")
        lose(server)
        clock.rate = 100

    words = "bench -c 3 -n 200 --op get --op set --rate 300 --warm-up 0"
    with ThreadPoolExecutor(1) as aside:
        losing = aside.submit(lose_it)
        code = main(["--server", server.address, "--timeout", patience, *words.split()])
        losing.result()
    return code


@pytest.fixture
def stopwatch(clock: MockClock, monkeypatch: pytest.MonkeyPatch) -> MockClock:
    """The clock of the commands, which the load now uses as well."""
    for module in (benchmark, engine):
        monkeypatch.setattr(module, "perf_counter_ns", lambda: int(clock.current_time() * 1e9))
    return clock


@pytest.mark.slow
def test_partial_results_are_printed_if_the_server_dies(
    stopwatch: MockClock, capsys: pytest.CaptureFixture[str]
) -> None:
    """The results are printed, and a note that the znodes still exist."""
    with ThreadedServer() as server:
        assert bench_until_lost(server, ThreadedServer.kill, stopwatch, patience="30") == 3
    out, err = capsys.readouterr()
    assert out.startswith("get: 200 replies")
    assert re.search(r"^set: \d+ replies in [\d.]+ s \(ended early\)", out, re.MULTILINE)
    root = re.findall(r"/coord-bench-\w+", err)[0]
    assert err.splitlines()[3:] == [
        f"{root} may still exist; delete it with: coord deleteall {root}",
        f"coord: 3 of 3 clients lost their connection ({server.address}: 3)",
    ]


@pytest.mark.slow
def test_connections_to_a_hung_server_are_dropped(
    stopwatch: MockClock, capsys: pytest.CaptureFixture[str]
) -> None:
    with ThreadedServer() as server:
        assert bench_until_lost(server, ThreadedServer.partition, stopwatch, patience="4") == 3
    out, err = capsys.readouterr()
    assert re.search(r"^  \d+ x no answer$", out, re.MULTILINE)
    assert f"coord: no answer from {server.address} within 4 s" in err


@pytest.mark.nightly
async def test_one_server_of_several_dies(tmp_path: Path) -> None:
    """The clients of the other servers continue to the end, and all znodes are deleted."""
    async with EnsembleProcesses(tmp_path) as ensemble:
        leader = await ensemble.leader()
        follower = next(member for member in ensemble.ids if member != leader)
        line = f"bench -c 6 -n 900 --op get --rate 300 --warm-up 0 --server {ensemble.hosts()}"
        process = await trio.lowlevel.open_process(
            [sys.executable, "-m", "coord", *line.split()], stdout=subprocess.PIPE, stderr=subprocess.PIPE
        )
        assert process.stdout is not None
        assert process.stderr is not None
        with time_limit("the end of the test"):
            await until(partial(_has_two_readers, ensemble.port(follower)), "two clients on the follower")
            ensemble.kill(follower)
            out = b"".join([bytes(chunk) async for chunk in process.stdout]).decode()
            err = b"".join([bytes(chunk) async for chunk in process.stderr]).decode()
            assert await process.wait() == 3
        assert re.match(r"get: (89\d|900) replies in [\d.]+ s;", out)
        assert re.search(r"^  [12] x connection lost$", out, re.MULTILINE) or "900 replies" in out
        lost = f"coord: 2 of 6 clients lost their connection ({ensemble.hosts(follower)}: 2)"
        assert err.splitlines()[3:] == [lost]
        async with coord.connect(ensemble.hosts(leader)) as zk:
            assert await zk.children("/") == ["zookeeper"]


async def _has_two_readers(port: int) -> bool:
    """Whether the server has two clients of the load, which are the clients that read znodes."""
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        return (await send_four_letter_word(stream, "cons")).count("lop=GETD") >= 2


@pytest.mark.slow
def test_on_a_terminal_there_is_a_bar_with_the_rate_and_colours(command: list[str], server: str) -> None:
    words = [*command, "bench", "--op", "get", "--op", "set", "-t", "30", "-c", "3"]
    with Terminal(words, columns=80) as terminal:
        terminal.wait_for(re.compile(r"get \(warm-up\) +█.* [\d,]+ ops/s"))
        terminal.wait_for(re.compile(r"get +▏?█* +\d+% +[\d,]+ ops/s"))
        terminal.type(CTRL_C)
        assert terminal.wait_end() == 130
        assert "ops/s      min      p50" in terminal.text
        assert "warm-up" not in terminal.text.partition("get: ")[2]


@pytest.mark.slow
def test_output_is_ascii_in_an_ascii_locale(command: list[str]) -> None:
    words = [*command, "bench", "--op", "get", "-n", "200", "-c", "2", "--warm-up", "0"]
    with Terminal(words, columns=80, environment={"LC_ALL": "C"}) as terminal:
        assert terminal.wait_end() == 0
        assert "##" in terminal.text
        assert " us " in terminal.text
        assert terminal.text.isascii()
