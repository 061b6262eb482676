"""`coord once` and `coord jobs` as real processes: the same line in the crontabs of many machines."""

from __future__ import annotations

import json
import re
import shutil
import signal
import struct
import subprocess
import sys
import zoneinfo
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import trio

from coord import BadArguments, Client
from coord.__main__ import main
from coord.cli.timetables import options
from coord.cli.timetables import options as zones
from coord.console.job_views import read_timetable, send_job_command
from coord.recipes.timetables.layout import CLAIM, STATE, Command, JobState
from recipes import Run, RunRecord, Timetable
from tests.integration.cli.results import Refused
from tests.support.extent import nightly_only
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.slow

TIME = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d[+-]\d\d:\d\d"
JOB = "/jobs/report"
YEARLY = ["--cron", "0 0 1 1 *", "--zone", "UTC"]
"""a due time that stays the same while a test runs"""


@pytest.fixture
def own() -> Iterator[ThreadedServer]:
    """A server for one test."""
    with ThreadedServer() as server:
        yield server


def begin(server: ThreadedServer, *arguments: str, when: list[str] = YEARLY) -> subprocess.Popen[str]:
    command = [sys.executable, "-m", "coord", "--server", server.address, "once", JOB, *when, *arguments]
    return subprocess.Popen(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE)


def ended(process: subprocess.Popen[str]) -> tuple[int, str, str]:
    try:
        out, err = process.communicate(timeout=WAIT_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
        process.communicate()
        raise
    return process.returncode, out, err


def history(server: ThreadedServer) -> list[RunRecord]:
    return server.do(lambda zk: Timetable(zk, "/jobs").history("report"))


@pytest.mark.parametrize("count", [3, nightly_only(10)])
def test_many_machines_run_it_once_however_short_it_is(own: ThreadedServer, count: int) -> None:
    machines = [begin(own, "--data", f"host{number}", "--", "echo", "made") for number in range(count)]
    results = [ended(machine) for machine in machines]
    assert [code for code, _, _ in results] == [0] * count
    assert [out for _, out, _ in results].count("made\n") == 1
    (number,) = [number for number, (_, out, _) in enumerate(results) if out]
    for _, out, err in results:
        if not out:
            assert re.fullmatch(rf"coord: {JOB}: ran on host{number} at {TIME}\n", err)
    assert ended(begin(own, "--quiet", "--", "echo", "made")) == (0, "", "")


def test_another_schedule_for_the_same_time(own: ThreadedServer) -> None:
    """Two machines may write the same time zone differently."""
    assert ended(begin(own, "--", "echo", "one"))[:2] == (0, "one\n")
    same = ["--cron", "0 0 1 1 *", "--zone", "Etc/UTC"]
    status, out, err = ended(begin(own, "--", "echo", "two", when=same))
    assert (status, out) == (0, "")
    assert ": ran on " in err


def test_a_command_that_fails_is_run_once_and_its_status_is_its_own(own: ThreadedServer) -> None:
    assert ended(begin(own, "--data", "host1", "--", "sh", "-c", "echo no disk >&2; exit 3")) == (
        *(3, ""),
        "no disk\n",
    )
    code, out, err = ended(begin(own, "--", "echo", "made"))
    assert (code, out) == (0, "")
    assert err.endswith(", and failed: exit status 3\n")


def test_if_the_machine_dies_another_one_takes_over(own: ThreadedServer, tmp_path: Path) -> None:
    began = tmp_path / "began"
    script = f"touch {began}; exec sleep 600"
    doomed = begin(own, "--data", "doomed", "--session-timeout", "1", "--", "sh", "-c", script)
    wait_until(began.exists)
    heir = begin(own, "--data", "heir", "--", "echo", "made")
    doomed.kill()
    doomed.communicate()
    assert ended(heir) == (0, "made\n", "")
    assert [(run.worker, run.outcome) for run in history(own)] == [
        ("heir", "done"),
        ("doomed", "interrupted"),
    ]


def test_a_lost_lock_is_reported_and_the_run_is_repeated(own: ThreadedServer, tmp_path: Path) -> None:
    began = tmp_path / "began"
    stopped = begin(own, "--quiet", "--", "sh", "-c", f"touch {began}; exec sleep 600")
    wait_until(began.exists)
    own.do(lambda zk: zk.delete(f"{JOB}/{STATE}/{CLAIM}"))
    code, _, err = ended(stopped)
    assert code == 123
    assert re.fullmatch(rf"coord: job {JOB} lost: .*; the command was stopped\n", err)
    assert ended(begin(own, "--", "sh", "-c", "echo $COORD_SCHEDULED_TIME")) == (
        *(0, f"{history(own)[-1].due.year}-01-01T00:00:00Z\n", ""),
    )
    assert [entry.outcome for entry in history(own)] == ["done", "interrupted"]


@pytest.mark.nightly
def test_a_machine_that_was_suspended_reports_the_loss(own: ThreadedServer, tmp_path: Path) -> None:
    began = tmp_path / "began"
    stopped = begin(own, "--session-timeout", "4", "--", "sh", "-c", f"touch {began}; exec sleep 600")
    wait_until(began.exists)
    stopped.send_signal(signal.SIGSTOP)
    wait_until(lambda: own.do(lambda zk: zk.exists(f"{JOB}/{STATE}/{CLAIM}")) is None)
    stopped.send_signal(signal.SIGCONT)
    code, _, err = ended(stopped)
    assert code == 123
    assert err.endswith("; the command was stopped\n")


@pytest.mark.parametrize(
    ("arguments", "status", "error"),
    [
        (["--", "sh", "-c", "kill -TERM $$"], 143, "exit status 143"),
        (["--time-limit", "3s", "--", "sleep", "600"], 124, "the run exceeded its time limit of 3 s"),
        (["--time-limit", "1h", "--", "false"], 1, "exit status 1"),
    ],
)
def test_the_outcome_is_recorded(own: ThreadedServer, arguments: list[str], status: int, error: str) -> None:
    code, _, err = ended(begin(own, *arguments))
    assert (code, err) == (status, f"coord: {JOB}: {error}; the command was stopped\n" * (status == 124))
    (record,) = history(own)
    assert record.outcome == "failed"
    assert record.error.endswith(error)


def test_a_command_that_succeeds_after_a_signal_is_done(own: ThreadedServer, tmp_path: Path) -> None:
    began = tmp_path / "began"
    script = f"trap 'exit 0' TERM; : > {began}; while :; do sleep 1; done"
    stopped = begin(own, "--", "sh", "-c", script)
    wait_until(began.exists)
    stopped.send_signal(signal.SIGTERM)
    assert ended(stopped)[0] == 0
    assert [entry.outcome for entry in history(own)] == ["done"]


def test_a_command_that_cannot_be_executed_has_its_documented_status(
    own: ThreadedServer, tmp_path: Path
) -> None:
    program = tmp_path / "program"
    program.write_bytes(b"\0")
    program.chmod(0o755)
    code, _, err = ended(begin(own, "--", str(program)))
    assert code == 126
    assert "cannot execute" in err


def test_a_signal_leaves_it_to_the_next_machine(own: ThreadedServer, tmp_path: Path) -> None:
    began = tmp_path / "began"
    stopped = begin(own, "--", "sh", "-c", f"touch {began}; exec sleep 600")
    wait_until(began.exists)
    stopped.send_signal(signal.SIGTERM)
    assert ended(stopped)[0] == 128 + signal.SIGTERM
    assert ended(begin(own, "--", "echo", "made")) == (0, "made\n", "")


def test_a_paused_job_is_not_waited_for(own: ThreadedServer, run_jobs: Callable[..., list[str]]) -> None:
    ended(begin(own, "--", "true"))
    run_jobs(own, "--pause", JOB)
    code, out, err = ended(begin(own, "--", "echo", "made", when=["--every", "1s"]))
    assert (code, out) == (0, "")
    assert f"{JOB}: paused by " in err
    run_jobs(own, "--resume", JOB)


def test_a_machine_with_a_wrong_clock_does_not_run_it(
    own: ThreadedServer, capfd: pytest.CaptureFixture[str]
) -> None:
    own.put_clock_forward(-600)
    code, out, err = ended(begin(own, "--", "echo", "made"))
    assert (code, out) == (125, "")
    assert re.fullmatch(
        rf"coord: cannot start {JOB}: this worker's clock is \d+ s ahead of the server's\n", err
    )


@pytest.fixture
def run_jobs(capsys: pytest.CaptureFixture[str]) -> Callable[..., list[str]]:
    def run(server: ThreadedServer, *arguments: str, code: int = 0) -> list[str]:
        assert main(["--server", server.address, "jobs", *arguments]) == code
        return capsys.readouterr().out.splitlines()

    return run


def test_jobs_lists_jobs_and_runs(own: ThreadedServer, run_jobs: Callable[..., list[str]]) -> None:
    assert run_jobs(own, "/jobs", code=1) == []
    ended(begin(own, "--data", "host1", "--", "false"))
    (line,) = run_jobs(own, "/jobs")
    assert line.startswith("report  cron 0 0 1 1 * UTC  next: ")
    assert re.search(rf"  last: failed at {TIME} by host1 in \d+\.\d s, exit status 1$", line)
    (run,) = run_jobs(own, JOB)
    assert run.endswith(", exit status 1")
    (text,) = run_jobs(own, "--json", "/jobs")
    assert json.loads(text)["last"]["worker"] == "host1"
    run_jobs(own, "--pause", JOB)
    assert "paused by" in run_jobs(own, "/jobs")[0]
    run_jobs(own, "--remove", JOB)
    assert run_jobs(own, "/jobs", code=1) == []


def test_a_manual_run_is_refused(own: ThreadedServer, capsys: pytest.CaptureFixture[str]) -> None:
    ended(begin(own, "--", "true"))
    before = own.do(lambda zk: zk.get(f"{JOB}/{STATE}"))
    assert main(["--server", own.address, "jobs", "--start", JOB]) != 0
    assert "`coord once` runs this job" in capsys.readouterr().err
    with pytest.raises(BadArguments, match="no worker waits"):
        own.do(lambda zk: Timetable(zk, "/jobs").start("report"))
    with pytest.raises(BadArguments, match="no worker waits"):
        own.do(lambda zk: send_job_command(zk, {"path": JOB, "order": "start"}))
    assert own.do(lambda zk: zk.get(f"{JOB}/{STATE}")) == before


def test_the_console_can_tell_the_job_from_a_timetable_s(own: ThreadedServer) -> None:
    ended(begin(own, "--", "true"))
    (job,) = own.do(lambda zk: read_timetable(zk, {"path": "/jobs"}))["jobs"]
    assert (job["kind"], job["is_coord_once"]) == ("Timetable", True)


def test_a_request_from_an_older_version_causes_no_second_run(own: ThreadedServer) -> None:
    state = JobState(asked=Command("operator", 0)).encode()
    own.do(lambda zk: zk.create(f"{JOB}/{STATE}", state, make_parents=True))
    assert ended(begin(own, "--", "echo", "sent"))[:2] == (0, "sent\n")
    assert JobState.decode(own.do(lambda zk: zk.get(f"{JOB}/{STATE}"))[0], JOB).asked is None


def test_a_timetable_that_takes_over_the_job_accepts_manual_runs(own: ThreadedServer) -> None:
    async def take_over(zk: Client) -> None:
        async def work(run: Run) -> None:
            timetable.stop()

        timetable = Timetable(zk, "/jobs")
        timetable.add("report", work, cron=YEARLY[1])
        async with trio.open_nursery() as nursery, zk.watch_data(f"{JOB}/{STATE}") as states:
            nursery.start_soon(timetable.run)
            with trio.fail_after(WAIT_SECONDS):
                while b"once_run" in (await states.receive()).data:
                    pass
            await timetable.start("report")

    ended(begin(own, "--", "true"))
    own.do(take_over)
    assert [bool(run.by) for run in history(own)] == [True, False]


def test_invalid_arguments_are_usage_errors(refused: Refused) -> None:
    for line, message in (
        ("once /jobs/x -- true", "either --every or --cron is required"),
        ("once /jobs/x --every 5m --cron '* * * * *' -- true", "--every cannot be combined with --cron"),
        ("once /jobs/x --every 5 -- true", "expected an interval such as 5m, 30s or 1h, got 5"),
        ("once /jobs/x --every 5x -- true", "expected an interval such as 5m, 30s or 1h, got 5x"),
        ("once /jobs/x --every 1d -- true", "the interval must be at most 1h"),
        ("once /jobs/x --cron '61 * * * *' -- true", "invalid cron expression '61 * * * *'"),
        ("once /jobs/x --cron '* * * * *' --zone Atlantis -- true", "unknown time zone 'Atlantis'"),
    ):
        code, err = refused(line)
        assert code == 2
        assert message in err


@pytest.mark.parametrize(
    ("seconds", "warns"), [(45 * 60, True), (7 * 60, True), (20 * 60, False), (7, False)]
)
def test_an_interval_that_does_not_divide_an_hour(
    seconds: int, warns: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    assert options._schedule(seconds, None, None).text == f"every {seconds}"
    assert ("--every does not match cron" in capsys.readouterr().err) == warns


@pytest.fixture
def zone_file(tmp_path: Path) -> Iterator[Path]:
    """The file of the zone Test/City, which has an alias, in a database beside the machine's own."""
    database, before = tmp_path / "zoneinfo", zoneinfo.TZPATH
    (database / "Test").mkdir(parents=True)
    (database / "zone1970.tab").write_text("XX\t+0000+00000\tTest/City\n")
    for name in ("Test/Alias", "Test/City"):
        (database / name).write_bytes(struct.pack(">4s32x2llbb4s", b"TZif", 1, 4, 4321, 0, 0, b"TST"))
    zoneinfo.reset_tzpath([database, *before])
    yield database / "Test/City"
    zoneinfo.reset_tzpath(before)


def test_the_zone_of_the_crontab(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, zone_file: Path) -> None:
    localtime = tmp_path / "localtime"
    monkeypatch.setattr(zones, "LOCALTIME", localtime)
    for variable in ("TZ", "CRON_TZ"):
        monkeypatch.delenv(variable, raising=False)
    assert zones.local_zone() == "UTC"
    for install in (localtime.symlink_to, lambda file: shutil.copy(file, localtime)):
        localtime.unlink(missing_ok=True)
        install(zone_file)
        assert zones.local_zone() == "Test/City"
    for variable, value, name in (
        ("TZ", "UTC0", "UTC"),
        ("TZ", f":{localtime}", "Test/City"),
        ("TZ", ":Asia/Kathmandu", "Asia/Kathmandu"),
        ("CRON_TZ", "America/Havana", "America/Havana"),
    ):
        monkeypatch.setenv(variable, value)
        assert zones.local_zone() == name


@pytest.mark.parametrize(
    ("variable", "fits", "arguments", "warns"),
    [
        ("TZ", ["UTC"], [], True),
        ("CRON_TZ", ["UTC"], [], True),
        ("TZ", ["Asia/Tokyo"], [], False),  # cron schedules by the variable
        ("TZ", ["UTC", "Asia/Tokyo"], [], False),
        ("TZ", ["America/Chicago"], [], False),  # a start by hand
        ("TZ", ["UTC"], ["--zone", "Asia/Tokyo"], False),
    ],
)
def test_a_start_that_fits_only_the_machine_s_zone_gets_a_warning(
    own: ThreadedServer,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    capfd: pytest.CaptureFixture[str],
    variable: str,
    fits: list[str],
    arguments: list[str],
    warns: bool,
) -> None:
    monkeypatch.setattr(zones, "LOCALTIME", tmp_path / "missing")  # the machine's zone is UTC
    monkeypatch.delenv("CRON_TZ", raising=False)
    monkeypatch.setenv(variable, "Asia/Tokyo")
    moments = [datetime.now(UTC), datetime.now(UTC) + timedelta(hours=1)]
    hours = {str(moment.astimezone(zoneinfo.ZoneInfo(zone)).hour) for zone in fits for moment in moments}
    cron = f"* {','.join(hours)} * * *"
    assert main(["--server", own.address, "once", "--quiet", JOB, "--cron", cron, *arguments, "true"]) == 0
    errors = capfd.readouterr().err
    if warns:
        assert f"this machine's time zone, UTC, but not in Asia/Tokyo, which {variable} sets" in errors
    else:
        assert errors == ""


def test_an_unknown_zone_is_an_error_if_it_matters(monkeypatch: pytest.MonkeyPatch, refused: Refused) -> None:
    monkeypatch.delenv("CRON_TZ", raising=False)
    monkeypatch.setenv("TZ", "CET-1CEST")
    code, err = refused("once /jobs/x --cron @daily -- true")
    assert code == 2
    assert "cannot determine the time zone from TZ=CET-1CEST: pass --zone" in err
    assert options._schedule(None, "*/5 * * * *", None).text == "cron */5 * * * * UTC"
