"""Which descendants of a locked command end with it, and which survive."""

import os
import re
import shlex
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.integration.cli.terminal import CTRL_C, Terminal
from tests.integration.cli.test_run_locked import Beating, begin, ended, in_line, needs_proc
from tests.integration.local.local_servers import kill_servers, servers_of
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = [pytest.mark.slow, needs_proc]

IN_NEW_SESSION = "import subprocess, sys; subprocess.Popen(sys.argv[1:], start_new_session=True).wait()"
SCRIPTS = {
    "timeout": "timeout 100 {job}; true",
    "job control": "set -m; {job} & wait",
    "new session": f"{shlex.join([sys.executable, '-IS', '-c', IN_NEW_SESSION])} {{job}}; true",
    "plain": "{job}; true",
    "timeout as the command": "exec timeout 100 {job}",
}
STOPS = {
    "SIGTERM": lambda terminal: terminal.signal(signal.SIGTERM),
    "SIGKILL": lambda terminal: terminal.signal(signal.SIGKILL),
    "Ctrl-C": lambda terminal: terminal.type(CTRL_C),
    "hang-up": Terminal.hang_up,
}
WAIT_FOR_GO = "until [ -e go ]; do sleep 0.01; done"


@pytest.fixture
def job(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    job = Beating(tmp_path, "job")
    yield job
    Path("go").touch()
    if job.beats() and not job.is_dead():
        os.kill(job.pid(), signal.SIGKILL)


def coord_with(*, orphan_seconds, report_seconds=0):
    """Return the command `coord` with shorter times for the descendants that outlive the command's group."""
    code = f"""
import sys
from coord.__main__ import main
from coord.internal.system.posix import supervisors
assert (supervisors.ORPHAN_SECONDS, supervisors.REPORT_SECONDS) == (60, 5)
supervisors.ORPHAN_SECONDS = {orphan_seconds}
supervisors.REPORT_SECONDS = {report_seconds}
sys.exit(main())
"""
    return [sys.executable, "-c", code]


IMPATIENT = coord_with(orphan_seconds=0)
PATIENT = coord_with(orphan_seconds=3600)


def start(program, server, *arguments, **options):
    command = [*program, "--server", server.address, *arguments]
    return subprocess.Popen(command, text=True, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, **options)


def bash(script, job, *manner):
    return ["bash", "-c", "exec 2> /dev/null; " + script.format(job=shlex.join(job.command(*manner)))]


def watchdog_status(pid):
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return Path(f"/proc/{children[0]}/status")


def wait_for_renewals(pid):
    """Wait until coord and its watchdog have listed the descendants. Each renewal wakes the watchdog."""
    status = watchdog_status(pid)

    def wakeups():
        return int(re.search(r"\nvoluntary_ctxt_switches:\s+(\d+)", status.read_text())[1])

    before = wakeups()
    wait_until(lambda: wakeups() > before + 2)


def assert_survives(job):
    wait_until(job.beats)
    last = job.last()
    wait_until(lambda: job.is_dead() or job.last() > last + 0.3)
    assert not job.is_dead()


@pytest.mark.parametrize("stop", STOPS)
@pytest.mark.parametrize("script", SCRIPTS)
def test_the_job_ends_before_the_lock_passes_on(lasting, job, script, stop):
    lock = [*IMPATIENT, "--server", lasting.address, "lock", "--session-timeout", "60"]
    with Terminal([*lock, "/job", "--", *bash(SCRIPTS[script], job)]) as terminal:
        wait_until(job.beats)
        wait_for_renewals(terminal.pid)
        STOPS[stop](terminal)
        if (script, stop) == ("timeout", "Ctrl-C"):  # bash keeps waiting, as it does without coord
            assert_survives(job)
            assert in_line(lasting, "/job")
            terminal.signal(signal.SIGTERM)
        if stop == "hang-up" and script in ("timeout", "job control", "new session"):
            assert_survives(job)
            assert in_line(lasting, "/job")
            terminal.signal(signal.SIGTERM)
        if stop == "SIGKILL":
            wait_until(job.is_dead)
            assert in_line(lasting, "/job")
        else:
            wait_until(lambda: not in_line(lasting, "/job"))
            assert job.is_dead()


@pytest.mark.parametrize("words", [["lock"], ["elect"], ["once", "--cron", "0 0 1 1 *"]], ids=lambda w: w[0])
@pytest.mark.parametrize("script", ["timeout", "new session"])
def test_sigterm_ends_a_job_that_has_just_started(lasting, job, words, script):
    process = start(IMPATIENT, lasting, *words, "/job", "--", *bash(SCRIPTS[script], job))
    wait_until(job.beats)
    process.terminate()
    assert ended(process)[0] == 143
    assert job.is_dead()


@pytest.mark.parametrize("script", ["timeout", "job control", "new session"])
def test_a_job_in_another_group_keeps_the_lock_until_a_second_signal(lasting, job, script):
    process = start(PATIENT, lasting, "lock", "/job", "--", *bash(SCRIPTS[script], job))
    wait_until(job.beats)
    process.terminate()
    report = process.stderr.readline()
    assert f"(pid {job.pid()})" in report
    assert "a second signal will reach them" in report
    assert_survives(job)
    assert in_line(lasting, "/job")
    process.terminate()
    assert ended(process) == (143, "")
    assert job.is_dead()


COUNTING_JOB = """
import pathlib, signal, time
signal.signal(signal.SIGTERM, lambda *_: print("TERM", file=open("signals", "a"), flush=True))
pathlib.Path("signals").touch()
while not pathlib.Path("go").exists():
    time.sleep(0.01)
"""


@contextmanager
def counting_job(server, directory, script, program=IMPATIENT):
    """Yield the process of `coord lock`, whose script runs `COUNTING_JOB` as "$@" until the block ends."""
    command = ["bash", "-c", script, "bash", sys.executable, "-IS", "-c", COUNTING_JOB]
    process = start(program, server, "lock", "/job", "--", *command, cwd=directory)
    try:
        wait_until((directory / "signals").exists)
        yield process
    finally:
        (directory / "go").touch()


def signal_and_await_report(process, number):
    process.send_signal(number)
    assert "waiting for them" in process.stderr.readline()


def assert_keeps_the_lock(server, process, directory, expected):
    """Assert that `COUNTING_JOB` gets exactly the expected signals, and that coord keeps waiting for it."""
    signals = directory / "signals"
    wait_until(lambda: signals.read_text() == expected)
    with pytest.raises(subprocess.TimeoutExpired):
        process.wait(2.5)  # It searches for the job at least twice more.
    assert signals.read_text() == expected
    assert in_line(server, "/job")


@pytest.mark.parametrize(("number", "expected"), [(signal.SIGTERM, "TERM\n"), (signal.SIGHUP, "")])
def test_a_remaining_job_gets_one_sigterm_except_after_a_hang_up(lasting, tmp_path, number, expected):
    with counting_job(lasting, tmp_path, 'setsid "$@" & wait') as process:
        signal_and_await_report(process, number)
        assert_keeps_the_lock(lasting, process, tmp_path, expected)
    assert ended(process) == (128 + number, "")
    assert (tmp_path / "signals").read_text() == expected


@pytest.mark.parametrize(
    ("number", "status", "expected"),
    [(signal.SIGHUP, 1, "TERM\n"), (signal.SIGTERM, 129, "TERM\n"), (signal.SIGHUP, 129, "")],
    ids=["failure after SIGHUP", "129 after SIGTERM", "129 after SIGHUP"],
)
def test_only_sighup_with_status_129_is_a_hang_up(lasting, tmp_path, number, status, expected):
    with counting_job(lasting, tmp_path, f"trap 'exit {status}' HUP TERM; setsid \"$@\" & wait") as process:
        signal_and_await_report(process, number)
        assert_keeps_the_lock(lasting, process, tmp_path, expected)
    assert ended(process) == (status, "")


def test_a_service_that_fails_after_a_reload_loses_the_leadership(lasting, job):
    script = f"trap 'touch reloaded' HUP; setsid {{job}} & {WAIT_FOR_GO}; exit 1"
    process = start(IMPATIENT, lasting, "elect", "/job", "--", *bash(script, job))
    wait_until(job.beats)
    process.send_signal(signal.SIGHUP)
    wait_until(Path("reloaded").exists)
    assert_survives(job)
    assert in_line(lasting, "/job")
    Path("go").touch()
    wait_until(lambda: not in_line(lasting, "/job"))
    assert job.is_dead()
    assert ended(process)[0] == 1


@pytest.mark.parametrize(
    ("number", "status", "expected"),
    [
        pytest.param(signal.SIGINT, 1, "", id="none after SIGINT"),
        pytest.param(signal.SIGQUIT, 1, "", id="none after SIGQUIT"),
        pytest.param(signal.SIGTERM, 1, "TERM\n", id="only the forwarded one after SIGTERM"),
        pytest.param(signal.SIGHUP, 0, "", id="none after SIGHUP and success"),
        pytest.param(signal.SIGHUP, 1, "", id="none after SIGHUP and failure"),
        pytest.param(signal.SIGHUP, 129, "", id="none after a hang-up"),
    ],
)
def test_the_sigterms_of_a_job_in_the_commands_group(lasting, tmp_path, number, status, expected):
    script = f"trap 'exit {status}' INT QUIT TERM HUP; nohup \"$@\" > /dev/null & wait"
    program = coord_with(orphan_seconds=0.5)  # Two SIGTERMs at the same time could merge into one.
    with counting_job(lasting, tmp_path, script, program) as process:
        signal_and_await_report(process, number)
        assert_keeps_the_lock(lasting, process, tmp_path, expected)
    assert ended(process) == (status, "")


def test_exit_130_leaves_other_groups_alone_if_its_own_group_ends(lasting, job):
    script = f"setsid {{job}} > /dev/null & {WAIT_FOR_GO}; exit 130"
    process = start(IMPATIENT, lasting, "lock", "/job", "--", *bash(script, job))
    wait_until(job.beats)
    Path("go").touch()
    assert ended(process)[0] == 130
    assert_survives(job)


def test_sigterm_ends_the_background_jobs_that_have_ignored_sigint(lasting, job):
    process = start(IMPATIENT, lasting, "lock", "/job", "--", *bash("{job} & wait", job))
    wait_until(job.beats)
    signal_and_await_report(process, signal.SIGINT)
    assert_survives(job)
    assert in_line(lasting, "/job")
    process.send_signal(signal.SIGTERM)
    assert ended(process)[0] == 130
    assert job.is_dead()


LIKE_SU = """
import os, signal, subprocess, sys, time
shell = subprocess.Popen(["sh", "-c", sys.argv[1] + "; true"], start_new_session=True)
try:
    time.sleep(100)
except KeyboardInterrupt:
    os.kill(shell.pid, signal.SIGTERM)
while not os.path.exists("go"):
    time.sleep(0.01)
signal.signal(signal.SIGINT, signal.SIG_DFL)
signal.raise_signal(signal.SIGINT)
"""
"""After Ctrl-C, su(1) kills only its shell, and exits later without reaping it."""


def test_the_job_of_su_keeps_the_lock_after_ctrl_c(lasting, job):
    command = [sys.executable, "-IS", "-c", LIKE_SU, shlex.join(job.command())]
    with Terminal([*PATIENT, "--server", lasting.address, "lock", "/job", "--", *command]) as terminal:
        wait_until(job.beats)
        wait_for_renewals(terminal.pid)
        terminal.type(CTRL_C)
        assert_survives(job)
        wait_for_renewals(terminal.pid)
        Path("go").touch()
        terminal.wait_for("these processes are still running")
        assert in_line(lasting, "/job")
        terminal.type(CTRL_C)
        wait_until(lambda: not in_line(lasting, "/job"))
        assert job.is_dead()


DAEMON_STARTER = """
import os, pathlib, signal, subprocess, sys, time
launcher = os.fork()
if not launcher:
    subprocess.Popen(sys.argv[2:], start_new_session=True)
    while not os.path.exists("go"):
        time.sleep(0.01)
    if sys.argv[1] == "killed":
        signal.raise_signal(signal.SIGTERM)
    os._exit(0)
os.waitid(os.P_PID, launcher, os.WEXITED | os.WNOWAIT)
signal.signal(signal.SIGINT, signal.SIG_DFL)
pathlib.Path("detached").touch()
time.sleep(100)
"""
"""Like su(1), this program does not reap its child. But its grandchild has left that child's session."""


@pytest.mark.parametrize("parent", ["exited", "killed"])
def test_a_daemon_that_still_has_the_terminal_survives_ctrl_c(lasting, job, parent):
    command = [sys.executable, "-IS", "-c", DAEMON_STARTER, parent, *job.command()]
    with Terminal([*IMPATIENT, "--server", lasting.address, "lock", "/job", "--", *command]) as terminal:
        wait_until(job.beats)
        wait_for_renewals(terminal.pid)
        Path("go").touch()
        wait_until(Path("detached").exists)
        wait_for_renewals(terminal.pid)
        terminal.type(CTRL_C)
        wait_until(lambda: not in_line(lasting, "/job"))
        assert_survives(job)


@pytest.mark.parametrize("number", [signal.SIGQUIT, signal.SIGKILL])
def test_a_job_that_ignores_sigterm_keeps_the_lock_until_a_further_signal(lasting, job, number):
    command = bash("ulimit -c 0; " + SCRIPTS["new session"], job, "stubborn")
    process = start(IMPATIENT, lasting, "lock", "/job", "--", *command)
    wait_until(job.beats)
    process.terminate()
    assert "waiting for them" in process.stderr.readline()
    assert in_line(lasting, "/job")
    process.send_signal(number)
    ended(process)
    wait_until(job.is_dead)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_a_daemon_that_has_just_detached_survives(lasting, job, number):
    script = f"(setsid {{job}} & {WAIT_FOR_GO}); kill -{number.value} $PPID; sleep 100"
    process = begin(lasting, "lock", "/job", "--", *bash(script, job), stdin=subprocess.DEVNULL)
    wait_until(job.beats)
    wait_for_renewals(process.pid)
    Path("go").touch()
    ended(process)
    assert_survives(job)


def test_a_daemon_that_the_cleanup_starts_survives(lasting, job):
    script = f"restart() {{{{ setsid {{job}} & {WAIT_FOR_GO}; }}}}; trap restart EXIT; kill $PPID; sleep 100"
    process = begin(lasting, "lock", "/job", "--", *bash(script, job))
    wait_until(job.beats)
    wait_for_renewals(process.pid)
    Path("go").touch()
    assert ended(process)[0] == 143
    assert_survives(job)


@pytest.mark.parametrize("status", [0, 130, 255])
def test_what_a_finished_command_leaves_behind_survives(lasting, job, status):
    script = f"set -m; {{job}} & {WAIT_FOR_GO}; exit {status}"
    process = begin(lasting, "lock", "/job", "--", *bash(script, job), start_new_session=True)
    wait_until(job.beats)
    wait_for_renewals(process.pid)
    Path("go").touch()
    assert ended(process) == (status, "")
    assert_survives(job)


SUBREAPER = """
import ctypes, sys, time
from coord import blocking
PR_SET_CHILD_SUBREAPER = 36
assert ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0
with blocking.connect(sys.argv[1]):
    print("connected", flush=True)
    time.sleep(100)
"""
"""Like an init process, this program remains the parent of the local server that it starts."""


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_a_local_server_is_never_signalled(lasting, tmp_path, number):
    hosts = f"local:{tmp_path / 'data'}"
    command = [sys.executable, "-c", SUBREAPER, hosts]
    process = begin(lasting, "lock", "/job", "--", *command, stdout=subprocess.PIPE)
    assert process.stdout.readline() == "connected\n"
    try:
        server = min(servers_of(tmp_path / "data"))
        process.send_signal(number)
        ended(process)
        read = [sys.executable, "-m", "coord", "--server", hosts, "ls", "/"]
        subprocess.run(read, check=True, timeout=WAIT_SECONDS)
        assert server in servers_of(tmp_path / "data")
    finally:
        kill_servers(tmp_path / "data")


CAREFUL_JOB = """
import pathlib, signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
try:
    pathlib.Path("ready").touch()
    time.sleep(100)
finally:
    pathlib.Path("cleaning").touch()
    time.sleep(0.3)
    pathlib.Path("cleaned").touch()
"""
"""A second SIGTERM would interrupt this job's cleanup."""


@pytest.mark.parametrize("condition", ["TERM", "INT", "EXIT"])
def test_a_job_that_its_parent_has_signalled_finishes_its_cleanup(lasting, tmp_path, condition):
    stop = "kill $!; until [ -e cleaning ]; do sleep 0.01; done; exit 1"
    script = f"trap '{stop}' {condition}; setsid \"$@\" & wait"
    command = ["bash", "-c", script, "bash", sys.executable, "-IS", "-c", CAREFUL_JOB]
    process = begin(lasting, "lock", "/job", "--", *command, cwd=tmp_path)
    wait_until((tmp_path / "ready").exists)
    process.send_signal(signal.SIGINT if condition == "INT" else signal.SIGTERM)
    wait_until(lambda: not in_line(lasting, "/job"))
    assert (tmp_path / "cleaned").exists()
    ended(process)


def test_a_long_cleanup_is_not_interrupted(lasting, tmp_path):
    """The cleanup outlasts the report after five seconds."""
    long_job = CAREFUL_JOB.replace(
        "time.sleep(0.3)", 'while not pathlib.Path("go").exists(): time.sleep(0.01)'
    )
    script = "trap 'kill $!' EXIT; setsid \"$@\" & wait"
    command = ["bash", "-c", script, "bash", sys.executable, "-IS", "-c", long_job]
    process = begin(lasting, "lock", "/job", "--", *command, cwd=tmp_path)
    try:
        wait_until((tmp_path / "ready").exists)
        process.terminate()
        assert "these processes are still running" in process.stderr.readline()
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(1.5)
        assert in_line(lasting, "/job")
    finally:
        (tmp_path / "go").touch()
    assert ended(process)[0] == 143
    assert (tmp_path / "cleaned").exists()


def test_a_program_that_a_long_cleanup_starts_is_not_signalled(lasting, tmp_path):
    job = "trap 'sleep 2.5 && touch cleaned; exit' TERM; sleep 100 & touch ready; wait"
    command = ["bash", "-c", 'setsid bash -c "$0" & wait', job]
    process = start(IMPATIENT, lasting, "lock", "/job", "--", *command, cwd=tmp_path)
    wait_until((tmp_path / "ready").exists)
    process.terminate()
    assert ended(process)[0] == 143
    assert (tmp_path / "cleaned").exists()


def test_a_job_ends_if_its_ancestors_handle_the_signal_without_stopping_it(lasting, job):
    script = """trap 'exit 0' TERM; setsid bash -c 'trap exit TERM; "$@"; true' bash {job} & wait"""
    process = start(IMPATIENT, lasting, "lock", "/job", "--", *bash(script, job))
    wait_until(job.beats)
    process.terminate()
    assert ended(process)[0] == 0
    assert job.is_dead()


def test_a_command_that_succeeds_after_a_reload_has_finished(lasting, job):
    script = f"trap 'touch go' HUP; setsid {{job}} & {WAIT_FOR_GO}; exit 0"
    process = begin(lasting, "lock", "/job", "--", *bash(script, job))
    wait_until(job.beats)
    process.send_signal(signal.SIGHUP)
    assert ended(process) == (0, "")
    assert_survives(job)
