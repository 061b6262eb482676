"""`coord lock` and `coord elect` as real processes: environment, signals, terminal and deadlines."""

from __future__ import annotations

import os
import re
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from trio.testing import MockClock

from coord.wire.records import in_hex
from recipes import Contender, Election, Lock
from tests.integration.cli.results import Coord, Refused
from tests.integration.cli.terminal import CTRL_C, Terminal
from tests.support.extent import nightly_only
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.slow

SESSION_SECONDS = 3.0
"""For tests that wait for the end."""
KILLED_WITHIN = SESSION_SECONDS * 12 / 13
"""How soon after the server's last reply the command must be killed; see `coord.cli.locks.deadline`."""

HEARTBEAT = """
import os, signal, subprocess, sys, time
name, stubborn = sys.argv[1], "stubborn" in sys.argv[2:]
if stubborn:
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
if "family" in sys.argv[2:]:
    rest = ["stubborn"] if stubborn else []
    subprocess.Popen([sys.executable, "-IS", __file__, name + "-child", *rest])
    subprocess.Popen([sys.executable, "-IS", __file__, name + "-job", *rest], process_group=0)
with open(name, "w") as file:
    while True:
        file.seek(0)
        file.write(f"{time.monotonic():.6f} {os.getpid():>9}")
        file.flush()
        time.sleep(0.005)
"""
"""A program that writes to a file when it was last alive. With a family, so do a child and a background
job."""


class Beating:
    """The program above with a file of its own, which shows whether it is alive."""

    def __init__(self, directory: Path, name: str) -> None:
        self.program = directory / "heartbeat.py"
        self.program.write_text(HEARTBEAT)
        self.name = name
        self.file = directory / name

    def command(self, *manner: str) -> list[str]:
        return [sys.executable, "-IS", str(self.program), str(self.file), *manner]

    def last(self, which: str = "") -> float:
        return float(Path(f"{self.file}{which}").read_text().split()[0])

    def pid(self, which: str = "") -> int:
        return int(Path(f"{self.file}{which}").read_text().split()[1])

    def beats(self, which: str = "") -> bool:
        file = Path(f"{self.file}{which}")
        return file.exists() and len(file.read_text().split()) == 2

    def is_dead(self, which: str = "") -> bool:
        return self._state(which) in "ZX"

    def is_stopped(self) -> bool:
        return self._state("") == "T"

    def _state(self, which: str) -> str:
        try:
            return Path(f"/proc/{self.pid(which)}/stat").read_text().rpartition(")")[2].split()[0]
        except (FileNotFoundError, ProcessLookupError):
            return "X"


needs_proc = pytest.mark.skipif(
    not Path("/proc/self/stat").exists(), reason="other groups are found by /proc"
)


@pytest.fixture
def mortal() -> Iterator[ThreadedServer]:
    """A server for one test."""
    with ThreadedServer() as server:
        yield server


def begin(server: ThreadedServer, *arguments: str, **options: object) -> subprocess.Popen[str]:
    command = [sys.executable, "-m", "coord", "--server", server.address, *arguments]
    return subprocess.Popen(command, text=True, stderr=subprocess.PIPE, **options)  # type: ignore[call-overload,no-any-return]  # options are Popen's


def ran(server: ThreadedServer, *arguments: str) -> tuple[int, str]:
    """Run a command to its end, and return the exit code and standard error."""
    process = begin(server, *arguments, stdout=subprocess.DEVNULL)
    return ended(process)


def ended(process: subprocess.Popen[str]) -> tuple[int, str]:
    try:
        _, err = process.communicate(timeout=WAIT_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
        process.communicate()
        raise
    return process.returncode, err


def in_line(server: ThreadedServer, path: str) -> list[Contender]:
    """Return the holder of the lock, and those who wait."""
    return server.do(lambda zk: Lock(zk, path).contenders())


# -- the command's end, and what it sees -------------------------------------------------------------------


@pytest.mark.parametrize(
    ("command", "code"),
    [
        (["true"], 0),
        (["sh", "-c", "exit 7"], 7),
        (["sh", "-c", "kill -9 $$"], 137),
    ],
)
def test_the_exit_status_is_passed_through(lasting: ThreadedServer, command: list[str], code: int) -> None:
    assert ran(lasting, "lock", "/status", "--", *command) == (code, "")


@pytest.mark.parametrize(("command", "code"), [("no-such-command", 127), ("/etc/passwd", 126)])
def test_a_missing_command_has_its_own_exit_code(refused: Refused, command: str, code: int) -> None:
    assert refused(f"lock /status -- {command}")[0] == code


def test_a_script_without_an_interpreter_releases_the_lock(lasting: ThreadedServer, tmp_path: Path) -> None:
    script = tmp_path / "script"
    script.write_text("#!/no/such/interpreter\n")
    script.chmod(0o755)
    assert ran(lasting, "lock", "/script", "--", str(script))[0] == 127
    assert in_line(lasting, "/script") == []


def test_the_environment_describes_the_lock(lasting: ThreadedServer) -> None:
    process = begin(lasting, "lock", "/seen", "--", "env", stdout=subprocess.PIPE)
    out, _ = process.communicate(timeout=WAIT_SECONDS)
    seen = dict(line.split("=", 1) for line in out.splitlines() if line.startswith("COORD_"))
    assert seen["COORD_LOCK_PATH"] == "/seen"
    assert seen["COORD_ZNODE"].startswith("/seen/")
    assert seen["COORD_SERVER"] == lasting.address
    assert int(seen["COORD_TOKEN"]) > 0
    assert int(seen["COORD_SESSION"], 16) > 0
    process = begin(lasting, "elect", "/seen-too", "--", "sh", "-c", "echo $COORD_ELECTION_PATH")
    assert ended(process) == (0, "")


def test_the_command_inherits_streams_and_open_files(lasting: ThreadedServer) -> None:
    line = f"{sys.executable} -m coord --server {lasting.address} lock /streams -- cat - <(echo two)"
    done = subprocess.run(
        ["bash", "-c", line],
        input="one\n",
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
        check=True,
    )
    assert done.stdout == "one\ntwo\n"


def test_wrong_arguments_are_reported_before_a_server_is_contacted(closed_address: str) -> None:
    nobody = [sys.executable, "-m", "coord", "--server", closed_address, "--timeout", "0.2"]
    done = subprocess.run([*nobody, "lock", "/x"], capture_output=True, text=True, check=False)
    assert (done.returncode, "Missing argument" in done.stderr) == (2, True)
    done = subprocess.run([*nobody, "lock", "/x", "--", "true"], capture_output=True, text=True, check=False)
    assert done.returncode == 125
    assert done.stderr.startswith(f"coord: no answer from {closed_address} within 0.2 s")


def test_a_grace_period_too_long_for_the_session_is_rejected(refused: Refused) -> None:
    assert refused("lock --session-timeout 4 --grace 2 /grace -- true") == (
        125,
        "a grace period of 2 s requires a session timeout of at least 8 s, but the server granted 4 s",
    )


# -- several ---------------------------------------------------------------------------------------------


@pytest.mark.smoke
def test_holders_are_exclusive_and_ordered_with_increasing_tokens(
    lasting: ThreadedServer, tmp_path: Path
) -> None:
    script = "mkdir held || echo both >> bad; echo $COORD_TOKEN >> tokens; rmdir held"
    several = [begin(lasting, "lock", "/busy", "--", "sh", "-c", script, cwd=tmp_path) for _ in range(4)]
    assert [ended(process) for process in several] == [(0, "")] * 4
    assert not (tmp_path / "bad").exists()
    tokens = list(map(int, (tmp_path / "tokens").read_text().split()))
    assert tokens == sorted(set(tokens))
    assert len(tokens) == 4
    assert in_line(lasting, "/busy") == []  # free right after


def test_a_refused_lock_names_its_holder(
    lasting: ThreadedServer, tmp_path: Path, ok: Coord, refused: Refused
) -> None:
    one = Beating(tmp_path, "one")
    holder = begin(lasting, "lock", "/taken", "--data", "ann", "--", *one.command())
    wait_until(one.beats)
    owner = f"{socket.gethostname()}:{holder.pid}"
    session = in_hex(in_line(lasting, "/taken")[0].session_id)
    held = f"held by ann ({owner}, session {session})"
    taken = f"lock /taken is not free: {held}"
    assert refused("lock -n /taken -- true") == (124, taken)
    assert refused("lock -w 0.1 -E 9 /taken -- true") == (9, taken)
    assert refused("elect -w 0.1 /taken -- true") == (124, f"not elected within 0.1 s: {held}")
    assert refused("elect -w 0 /taken -- true") == (124, f"not elected within 0 s: {held}")
    assert ok("elect -w 0 /vacant -- echo elected") == ok("lock -w 0 /vacant -- echo elected")
    assert re.match(rf"holds   exclusive  .*  session {session}  ann  owner {owner}\n\Z", ok("locks /taken"))
    holder.send_signal(signal.SIGTERM)
    assert ended(holder)[0] == 143


def test_shared_holders_run_concurrently(lasting: ThreadedServer, tmp_path: Path, refused: Refused) -> None:
    one, two = Beating(tmp_path, "one"), Beating(tmp_path, "two")
    both = [begin(lasting, "lock", "-s", "/shared", "--", *each.command()) for each in (one, two)]
    wait_until(lambda: one.beats() and two.beats())
    assert refused("lock -n /shared -- true")[0] == 124
    for process in both:
        process.send_signal(signal.SIGTERM)
        assert ended(process)[0] == 143


# -- signals ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_signals_are_passed_on_to_the_command(
    lasting: ThreadedServer, tmp_path: Path, number: signal.Signals
) -> None:
    script = f"trap 'exit 5' {number.value}; echo > ready; while :; do sleep 0.01; done"
    process = begin(lasting, "lock", "/signals", "--", "sh", "-c", script, cwd=tmp_path)
    wait_until((tmp_path / "ready").exists)
    process.send_signal(number)
    found, err = ended(process)
    assert (found, "coord:" in err) == (5, False)
    assert in_line(lasting, "/signals") == []


@pytest.mark.skipif(not Path("/proc/self/status").exists(), reason="reads what is ignored from /proc")
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP])
def test_ignored_signals_stay_ignored(lasting: ThreadedServer, number: signal.Signals) -> None:
    """`nohup` and scripts' background jobs ignore signals in this way."""
    lock = f"{sys.executable} -m coord --server {lasting.address} lock /ignored -- cat /proc/self/status"
    done = subprocess.run(
        ["sh", "-c", f"trap '' {number.value}; {lock}"], capture_output=True, text=True, check=True
    )
    (ignored,) = re.findall(r"^SigIgn:\s+(\w+)$", done.stdout, re.MULTILINE)
    standard = (1 << 31) - 1  # whoever runs the tests may ignore some of the other signals
    assert int(ignored, 16) & standard == 1 << (number - 1)


def test_a_signal_ends_the_wait_for_the_lock(lasting: ThreadedServer, tmp_path: Path) -> None:
    one = Beating(tmp_path, "one")
    holder = begin(lasting, "lock", "/waiting", "--", *one.command())
    wait_until(one.beats)
    waiter = begin(lasting, "lock", "/waiting", "--", "true")
    wait_until(lambda: len(in_line(lasting, "/waiting")) == 2)
    waiter.send_signal(signal.SIGHUP)
    assert ended(waiter) == (129, "")
    assert len(in_line(lasting, "/waiting")) == 1
    holder.send_signal(signal.SIGTERM)
    assert ended(holder)[0] == 143


# -- lost ------------------------------------------------------------------------------------------------


@needs_proc
@pytest.mark.parametrize("lose", [ThreadedServer.kill, nightly_only(ThreadedServer.partition)])
def test_processes_that_ignore_sigterm_are_dead_when_the_lock_is_lost(
    mortal: ThreadedServer, tmp_path: Path, lose: Callable[[ThreadedServer], None]
) -> None:
    one = Beating(tmp_path, "one")
    lock = ["lock", "--session-timeout", str(SESSION_SECONDS), "/lost"]
    process = begin(mortal, *lock, "--", *one.command("family", "stubborn"))
    wait_until(lambda: all(one.beats(which) for which in ("", "-child", "-job")))
    lose(mortal)
    found, err = ended(process)
    assert found == 123
    assert re.fullmatch(r"coord: .*lock /lost lost: .*; the command was stopped\n", err)
    assert all(one.is_dead(which) for which in ("", "-child", "-job"))


def test_a_short_outage_does_not_affect_the_command(mortal: ThreadedServer, tmp_path: Path) -> None:
    one = Beating(tmp_path, "one")
    process = begin(mortal, "lock", "--session-timeout", "60", "/short", "--", *one.command())
    wait_until(one.beats)
    pid = one.pid()
    mortal.kill()
    mortal.start()
    assert len(in_line(mortal, "/short")) == 1
    returned = time.monotonic()
    wait_until(lambda: one.last() > returned)
    assert one.pid() == pid
    process.send_signal(signal.SIGINT)
    assert ended(process)[0] == 130


def test_a_command_that_handles_sigterm_has_its_grace(mortal: ThreadedServer, tmp_path: Path) -> None:
    script = "trap 'echo bye > said; exit 0' TERM; echo > ready; while :; do sleep 0.01; done"
    lock = ["lock", "--session-timeout", str(SESSION_SECONDS), "--grace", str(SESSION_SECONDS / 4), "/grace"]
    process = begin(mortal, *lock, "--", "sh", "-c", script, cwd=tmp_path)
    wait_until((tmp_path / "ready").exists)
    mortal.kill()
    assert ended(process)[0] == 123
    assert (tmp_path / "said").read_text() == "bye\n"


def test_the_command_of_a_frozen_coord_ends_before_the_next_one_starts(tmp_path: Path) -> None:
    """The server's clock is stopped, so no session expires before the test wants it."""
    one, two = Beating(tmp_path, "one"), Beating(tmp_path, "two")
    with ThreadedServer(clock=MockClock()) as server:
        lock = ["lock", "--session-timeout", str(SESSION_SECONDS), "/frozen"]
        frozen = begin(server, *lock, "--", *one.command("stubborn"))
        wait_until(one.beats)
        os.kill(frozen.pid, signal.SIGSTOP)
        following = begin(server, "lock", "/frozen", "--", *two.command())
        wait_until(one.is_dead)
        wait_until(lambda: len(in_line(server, "/frozen")) == 2)
        assert not two.beats()
        server.expire(in_line(server, "/frozen")[0].session_id)
        wait_until(two.beats)
        os.kill(frozen.pid, signal.SIGCONT)
        assert ended(frozen)[0] == 123
        following.send_signal(signal.SIGTERM)
        assert ended(following)[0] == 143


def test_the_command_ends_when_coord_is_killed(lasting: ThreadedServer, tmp_path: Path) -> None:
    one = Beating(tmp_path, "one")
    lock = ["lock", "--session-timeout", "60", "/killed"]
    process = begin(lasting, *lock, "--", *one.command("family", "stubborn"))
    wait_until(lambda: all(one.beats(which) for which in ("", "-child", "-job")))
    process.kill()
    ended(process)
    wait_until(lambda: all(one.is_dead(which) for which in ("", "-child", "-job")))
    (still,) = in_line(lasting, "/killed")  # nobody else can have had it before
    lasting.expire(still.session_id)
    assert in_line(lasting, "/killed") == []


def test_the_command_is_killed_if_the_watchdog_dies(lasting: ThreadedServer, tmp_path: Path) -> None:
    one = Beating(tmp_path, "one")
    process = begin(lasting, "lock", "/unguarded", "--", *one.command("stubborn"))
    wait_until(one.beats)
    os.kill(watchdog_of(process, one), signal.SIGKILL)
    assert ended(process)[0] == 123
    assert one.is_dead()


def watchdog_of(process: subprocess.Popen[str], one: Beating) -> int:
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
    (watchdog,) = (int(pid) for pid in children if int(pid) != one.pid())
    return watchdog


@needs_proc
def test_a_stopped_watchdog_is_replaced(mortal: ThreadedServer, tmp_path: Path) -> None:
    """A stopped watchdog reads nothing, so the test can read what it was sent."""
    one = Beating(tmp_path, "one")
    lock = ["lock", "--session-timeout", str(SESSION_SECONDS), "/stopped-watchdog"]
    process = begin(mortal, *lock, "--", *one.command("family", "stubborn"))
    wait_until(lambda: all(one.beats(which) for which in ("", "-child", "-job")))
    watchdog = watchdog_of(process, one)
    os.kill(watchdog, signal.SIGSTOP)
    with open(f"/proc/{watchdog}/fd/0") as orders:
        mortal.kill()
        silent_since = time.monotonic()
        assert ended(process)[0] == 123
        told = [line.split() for line in orders]
    assert all(one.is_dead(which) for which in ("", "-child", "-job"))
    kill_at = [float(words[2]) for words in told if words[0] == "until"]
    assert max(kill_at) < silent_since + KILLED_WITHIN
    assert min(kill_at) > 0, "a loss by timeout must keep the grace period"


@needs_proc
def test_a_signal_to_the_whole_service_leaves_the_command_its_grace(
    lasting: ThreadedServer, tmp_path: Path
) -> None:
    """A service manager, or the end of a container, sends the signal to all processes."""
    script = "trap 'sleep 0.2; echo bye; exit 7' TERM; echo up; while :; do sleep 0.01; done"
    process = begin(lasting, "lock", "/service", "--", "bash", "-c", script, stdout=subprocess.PIPE)
    assert process.stdout is not None
    assert process.stdout.readline() == "up\n"
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
    for pid in (process.pid, *map(int, children)):
        os.kill(pid, signal.SIGTERM)
    out, err = process.communicate(timeout=WAIT_SECONDS)
    assert (process.returncode, out) == (7, "bye\n")
    assert "coord:" not in err


def test_the_lock_is_held_until_all_processes_have_cleaned_up(
    lasting: ThreadedServer, tmp_path: Path
) -> None:
    """The shell ends immediately, its child a moment later."""
    worker = (
        "trap 'sleep 0.3; cat /proc/uptime > cleaned; exit' TERM; echo > up; while :; do sleep 0.01; done"
    )
    script = f"bash -c '{worker.replace(chr(39), chr(34))}'; true"
    process = begin(lasting, "lock", "/cleaned", "--", "sh", "-c", script, cwd=tmp_path)
    wait_until((tmp_path / "up").exists)
    process.send_signal(signal.SIGTERM)
    assert ended(process)[0] == 143
    assert (tmp_path / "cleaned").exists()


def test_a_signalled_command_may_leave_a_child_that_cleans_up(
    lasting: ThreadedServer, tmp_path: Path
) -> None:
    """Its exit code does not tell of the signal, and the lock is held all the same."""
    child = "trap 'until [ -e go ]; do sleep 0.01; done; echo > cleaned; exit' TERM; echo > up; "
    child += "while :; do sleep 0.01; done"
    script = f"exec 2> /dev/null; trap 'exit 5' TERM; sh -c \"{child}\" & while :; do sleep 0.01; done"
    process = begin(lasting, "lock", "/left", "--", "sh", "-c", script, cwd=tmp_path)
    wait_until((tmp_path / "up").exists)
    process.send_signal(signal.SIGTERM)
    assert process.stderr is not None
    try:
        wait_until(lambda: select.select([process.stderr], [], [], 0)[0])
        assert "waiting for them" in process.stderr.readline()
        assert len(in_line(lasting, "/left")) == 1
    finally:
        (tmp_path / "go").touch()
    assert ended(process) == (5, "")
    assert (tmp_path / "cleaned").exists()
    assert in_line(lasting, "/left") == []


@pytest.mark.parametrize("words", [["lock"], ["elect"], ["once", "--cron", "0 0 1 1 *"]], ids=lambda w: w[0])
def test_the_command_is_killed_at_once_when_its_znode_is_deleted(
    lasting: ThreadedServer, tmp_path: Path, words: list[str]
) -> None:
    """The next holder can start immediately, so there is no grace period."""
    one, grace = Beating(tmp_path, "one"), 10
    script = 'echo $COORD_ZNODE > znode; exec "$@"'
    options = ["--session-timeout", "40", "--grace", str(grace), f"/deleted/{words[0]}"]
    command = ["sh", "-c", script, "sh", *one.command("stubborn")]
    process = begin(lasting, *words, *options, "--", *command, cwd=tmp_path)
    wait_until(one.beats)
    lasting.do(lambda zk: zk.delete((tmp_path / "znode").read_text().strip()))
    deleted = time.monotonic()
    found, err = ended(process)
    assert one.is_dead()
    assert one.last() - deleted < grace / 2
    assert (found, "its znode is gone" in err) == (123, True)


def test_a_revocation_ends_the_command(lasting: ThreadedServer, tmp_path: Path) -> None:
    script = "trap 'exit 3' TERM; echo > ready; while :; do sleep 0.01; done"
    process = begin(lasting, "lock", "--revocable", "/asked", "--", "sh", "-c", script, cwd=tmp_path)
    wait_until((tmp_path / "ready").exists)
    assert lasting.do(lambda zk: Lock(zk, "/asked").request_release()) == 1
    found, err = ended(process)
    assert (found, "coord:" in err) == (3, False)
    assert in_line(lasting, "/asked") == []


def test_rejoin_runs_the_command_again(lasting: ThreadedServer, tmp_path: Path) -> None:
    script = "echo $COORD_TOKEN >> tokens; [ -e again ] && exit 6; echo > again; while :; do sleep 0.01; done"
    elect = ["elect", "--rejoin", "/service"]
    process = begin(lasting, *elect, "--", "sh", "-c", script, cwd=tmp_path)
    wait_until((tmp_path / "again").exists)
    leader, *_ = lasting.do(lambda zk: Election(zk, "/service").contenders())
    lasting.do(lambda zk: zk.delete(leader.path))
    found, err = ended(process)
    assert found == 6
    assert err.count("\n") == 1
    assert "leadership of /service lost" in err
    first, second = map(int, (tmp_path / "tokens").read_text().split())
    assert first < second


# -- at a terminal -----------------------------------------------------------------------------------------


def test_an_interactive_shell_has_the_terminal(lasting: ThreadedServer) -> None:
    lock = [sys.executable, "-m", "coord", "--server", lasting.address, "lock", "/shell", "--"]
    with Terminal([*lock, "bash", "--norc", "--noprofile", "-i"], environment={"PS1": "held> "}) as terminal:
        terminal.wait_for("held>")
        terminal.type("echo path $COORD_LOCK_PATH\r")
        terminal.wait_for("path /shell")
        sleep = f"sleep {1_000_000 + os.getpid()}"  # ours alone
        terminal.type(f"{sleep}\r")
        terminal.wait_for(
            lambda: not subprocess.run(["pgrep", "-f", f"^{sleep}$"], capture_output=True).returncode
        )
        terminal.type(CTRL_C)
        terminal.type("echo status $?\r")
        terminal.wait_for("status 130")
        terminal.type("exit 4\r")
        assert terminal.wait_end() == 4
        assert "job control" not in terminal.text


def test_a_command_that_cannot_be_executed_leaves_the_terminal_alone(
    lasting: ThreadedServer, tmp_path: Path
) -> None:
    script = tmp_path / "script"
    script.write_text("#!/no/such/interpreter\n")
    script.chmod(0o755)
    lock = f"{sys.executable} -m coord --server {lasting.address} lock /script --"
    line = f"cd {tmp_path}; {lock} ./script; read answer; echo got $answer"
    with Terminal(["sh", "-c", line]) as terminal:
        terminal.wait_for("cannot execute")
        terminal.type("this\r")
        terminal.wait_for("got this")
        assert terminal.wait_end() == 0


def test_ctrl_c_at_the_terminal_goes_to_the_command(lasting: ThreadedServer) -> None:
    script = "trap 'echo caught; exit 5' INT; echo ready; while :; do sleep 0.01; done"
    lock = [sys.executable, "-m", "coord", "--server", lasting.address, "lock", "/ctrl-c", "--"]
    with Terminal([*lock, "sh", "-c", script]) as terminal:
        terminal.wait_for("ready")
        terminal.type(CTRL_C)
        assert terminal.wait_end() == 5
        assert terminal.text.count("caught") == 1


@pytest.mark.parametrize("tail", ["", " | cat"])
def test_ctrl_z_stops_the_command_and_fg_resumes_it(
    lasting: ThreadedServer, tmp_path: Path, tail: str
) -> None:
    one = Beating(tmp_path, "one")
    line = " ".join(
        [sys.executable, "-m", "coord", "--server", lasting.address, "lock", "--session-timeout", "60"]
    )
    with Terminal(["bash", "--norc", "--noprofile", "-i"], environment={"PS1": "outer> "}) as terminal:
        terminal.wait_for("outer>")
        terminal.type(f"{line} /ctrl-z -- {' '.join(one.command())}{tail}\r")
        wait_until(one.beats)
        terminal.type("\x1a")
        terminal.wait_for("Stopped")
        wait_until(one.is_stopped)  # in a pipeline, the shell may report this before the command stops
        before = one.last()
        terminal.type("fg\r")
        wait_until(lambda: one.last() > before)
        terminal.type(CTRL_C)
        terminal.type("echo status ${PIPESTATUS[0]}\r")
        terminal.wait_for(re.compile(r"status (130|0)"))
        assert one.is_dead()
        terminal.type("exit\r")
        terminal.wait_end()


def test_a_command_that_was_stopped_for_too_long_is_ended(lasting: ThreadedServer, tmp_path: Path) -> None:
    one = Beating(tmp_path, "one")
    line = " ".join(
        [
            sys.executable,
            "-m",
            "coord",
            "--server",
            lasting.address,
            "lock",
            "--session-timeout",
            str(SESSION_SECONDS),
        ]
    )
    with Terminal(["bash", "--norc", "--noprofile", "-i"], environment={"PS1": "outer> "}) as terminal:
        terminal.wait_for("outer>")
        terminal.type(f"{line} /stopped -- {' '.join(one.command('stubborn'))}\r")
        wait_until(one.beats)
        terminal.type("\x1a")
        terminal.wait_for("Stopped")
        wait_until(one.is_dead)
        last = one.last()
        assert ran(lasting, "lock", "/stopped", "--", "true") == (0, "")
        terminal.type("fg\r")
        terminal.wait_for("/stopped lost:")
        terminal.type("echo status $?\r")
        terminal.wait_for("status 123")
        assert one.last() == last
        terminal.type("exit\r")
        terminal.wait_end()
