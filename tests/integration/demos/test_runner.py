"""The runner of the single-recipe demos reports failures, and leaves no processes behind."""

from __future__ import annotations

import logging
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable

import pytest
import trio

from demos.__main__ import main, names, title
from demos._support import runner as runner_module
from demos._support.runner import Runner, run_demo
from demos.scheduler import SCHEDULERS
from tests.integration.demos.playing import COLUMNS, ROOT, marked, started
from tests.support.extent import nightly_only

DOC = "A title.\n\nWhat happens.\n\nSynopsis::\n\n    demo"


async def no_actor() -> None:
    raise AssertionError("nobody starts one")


def status_of(scenario: Callable[[Runner], Awaitable[None]], *arguments: str) -> int:
    return run_demo("scheduler", DOC, scenario, no_actor, arguments)


def test_claims_that_hold_are_printed(capsys: pytest.CaptureFixture[str]) -> None:
    async def scenario(runner: Runner) -> None:
        runner.step("first")
        runner.add_line("hello")
        assert (await runner.wait_for_line("hel+o")).text == "hello"
        runner.check("it was said", bool(runner.find_lines("hello")))
        runner.step("second")
        runner.check("what was said before does not count", not runner.find_lines("hello"))

    assert status_of(scenario) == 0
    output = capsys.readouterr().out.splitlines()
    assert output[:3] == ["A title.", "", "* first"]
    assert output[4:] == ["✓ it was said", "", "* second", "✓ what was said before does not count"]


def test_warnings_are_lines_of_the_demo(capsys: pytest.CaptureFixture[str]) -> None:
    async def scenario(runner: Runner) -> None:
        logging.getLogger("coord").warning("no connection to %s", "127.0.0.1:2181, " * 9)
        await runner.wait_for_line("no connection")
        await trio.to_thread.run_sync(logging.getLogger("coord").warning, "the disk is slow")
        await runner.wait_for_line("disk")

    assert status_of(scenario) == 0
    captured = capsys.readouterr()
    assert captured.err == ""
    assert [line for line in captured.out.splitlines() if len(line) > COLUMNS] == []


def test_a_claim_that_does_not_hold_fails_the_demo(capsys: pytest.CaptureFixture[str]) -> None:
    async def scenario(runner: Runner) -> None:
        runner.check("pigs fly", False)

    assert status_of(scenario) == 1
    captured = capsys.readouterr()
    assert captured.out.endswith("✗ pigs fly\n")
    assert captured.err == "coord demo scheduler: this claim does not hold: pigs fly\n"


def test_a_line_that_never_comes_fails_the_demo(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(runner: Runner) -> None:
        await runner.wait_for_line("never")

    monkeypatch.setattr(runner_module, "SECONDS_MAX", 0.01)
    assert status_of(scenario) == 1
    assert "not everything was observed" in capsys.readouterr().err


@pytest.mark.slow
def test_an_actor_that_ends_by_itself_fails_the_demo(capfd: pytest.CaptureFixture[str]) -> None:
    async def scenario(runner: Runner) -> None:
        await runner.start("anna", "too", "many", "arguments")
        await trio.sleep_forever()

    assert status_of(scenario) == 1
    errors = capfd.readouterr().err
    assert "TypeError" in errors
    assert errors.endswith("anna has ended by itself\n")


def test_exceptions_in_the_scenario_propagate() -> None:
    async def scenario(runner: Runner) -> None:
        raise KeyError("a mistake")

    with pytest.raises(ExceptionGroup) as caught:
        status_of(scenario)
    assert caught.group_contains(KeyError)


@pytest.mark.slow
@pytest.mark.parametrize("how", [nightly_only(signal.SIGINT), signal.SIGKILL], ids=lambda how: how.name)
def test_actors_exit_when_the_demo_is_killed(how: signal.Signals) -> None:
    with started("scheduler") as (process, mark):
        assert process.stdout is not None
        assert any("job 1 begins" in line for line in process.stdout)
        assert len(list(marked(mark))) == 1 + len(SCHEDULERS)
        process.send_signal(how)
    assert process.returncode == (-signal.SIGKILL if how is signal.SIGKILL else 130)


@pytest.mark.slow
def test_every_demo_is_listed_with_its_title(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--list"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == "coord demo broker_cluster"
    assert f"    {title('scheduler')}" in lines
    assert [line for line in lines if len(line) > COLUMNS] == []
    assert len(lines) == 2 * len(names())


def test_an_unknown_demo_causes_one_line_of_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["nonsense"]) == 2
    assert capsys.readouterr().err.startswith(
        "coord demo: there is no demo nonsense; there are: broker_cluster,"
    )


@pytest.mark.parametrize("name", names())
def test_each_demo_is_a_module_with_a_help_text(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main([name, "--help"])
    assert ended.value.code == 0
    assert "usage: coord demo" in capsys.readouterr().out


@pytest.mark.slow
def test_a_demo_can_be_run_as_a_module() -> None:
    result = subprocess.run(
        [sys.executable, "-m", "demos.scheduler", "--help"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    )
    assert result.stdout.startswith("usage: coord demo scheduler")
