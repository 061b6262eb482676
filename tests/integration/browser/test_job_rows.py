"""The console in a real browser: what the row of a job says, and what its buttons do."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import pytest

from coord.blocking import Once
from coord.recipes.timetables.layout import Command, JobState
from tests.integration.browser.console_thread import NARROW, WIDE, expect
from tests.support.stored_jobs import RUNNING_RUN, job_state


class Jobs:
    """The jobs of one test, and their rows."""

    def __init__(self, page: Any, zk: Any, root: str) -> None:
        self.page = page
        self.zk = zk
        self.root = root

    def store(self, name: str, *, is_claimed: bool = False, **fields: Any) -> None:
        path = f"{self.root}/{name}/timetable"
        for ring in ("runs", "troubles"):
            self.zk.ensure_path(f"{path}/{ring}")
        if is_claimed and self.zk.exists(f"{path}/running") is None:
            self.zk.create(f"{path}/running", ephemeral=True)
        self.zk.set(path, job_state(**fields))

    def state(self, name: str) -> JobState:
        return JobState.decode(self.zk.get(f"{self.root}/{name}/timetable")[0], name)

    def row(self, name: str) -> Any:
        return self.page.locator(".timetable", has_text=self.root).get_by_role("row", name=name)


@pytest.fixture
def jobs(page: Any, zk: Any, root: str) -> Iterator[Jobs]:
    yield Jobs(page, zk, root)
    page.goto("about:blank")
    zk.delete_recursive(root)


def test_a_row_says_what_the_command_says(page: Any, address: str, jobs: Jobs) -> None:
    jobs.store("export", run=RUNNING_RUN)
    jobs.store("invoices", is_overdue=True)
    jobs.store("report", run=RUNNING_RUN, is_claimed=True, paused=Command("ann", 0))
    page.goto(f"{address}#/jobs")
    expect(jobs.row("export")).to_contain_text("abandoned by host7")
    expect(jobs.row("invoices")).to_contain_text("not served since")
    expect(jobs.row("report")).to_contain_text("running on host7")
    expect(jobs.row("report")).to_contain_text("paused by ann")


@pytest.mark.parametrize("paused", [None, Command("ann", 0)])
def test_a_row_shows_a_requested_run(page: Any, address: str, jobs: Jobs, paused: Command | None) -> None:
    jobs.store("report", paused=paused)
    page.goto(f"{address}#/jobs")
    row = jobs.row("report")
    row.get_by_role("button", name="Start now").click()
    expect(row).to_contain_text("run requested by")
    expect(row).not_to_have_class("row-warn")
    jobs.store("report", paused=paused, asked=Command("bob", 0))
    expect(row).to_contain_text("run requested by bob, not served since")
    expect(row).to_have_class("row-warn")


def test_a_failed_job_shows_when_it_failed(page: Any, address: str, jobs: Jobs) -> None:
    jobs.store("report", last=RUNNING_RUN._replace(outcome="failed", ended_ms=1_750_000_000_000))
    page.goto(f"{address}#/jobs")
    expect(jobs.row("report")).to_contain_text(re.compile("failed at .*2025.* by host7"))
    page.goto(f"{address}#/status{jobs.root}")
    expect(page.locator(".status-summary")).to_contain_text(re.compile("1m; next: .*; last: failed at 2025-"))


def test_the_path_of_a_group_shows_its_jobs(page: Any, address: str, jobs: Jobs) -> None:
    jobs.store("shop/eu/report")
    jobs.store("mail/digest")
    for group in ("shop", "shop/eu"):
        page.goto(f"{address}#/jobs{jobs.root}/{group}")
        expect(page.get_by_role("heading", level=1)).to_have_text(f"Jobs below {jobs.root}/{group}")
        expect(page.get_by_role("status").filter(has_text="1 group of jobs")).to_be_visible()
        expect(jobs.row("report")).to_be_visible()
    jobs.row("report").get_by_role("link").click()
    expect(page.locator(".job-runs")).to_contain_text("No run has been recorded")
    page.get_by_role("link", name="All jobs").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Jobs")
    expect(jobs.row("digest")).to_be_visible()
    page.goto(f"{address}#/jobs{jobs.root}/nosuch")
    expect(page.get_by_role("alert").filter(has_text="no job at this path")).to_be_visible()


def test_the_runs_of_once_have_no_scheduled_time(page: Any, address: str, jobs: Jobs, zk: Any) -> None:
    once = Once(zk, f"{jobs.root}/report")
    with once.turn("monday"):
        pass
    page.goto(f"{address}#/jobs{jobs.root}/report")
    heading = page.locator(".job-runs th").first
    expect(heading).to_have_text("Completion time")
    with once.turn("tuesday"):
        page.reload()
        expect(heading).to_have_text("Request or completion time")


def test_a_row_leads_to_the_runs(page: Any, address: str, jobs: Jobs, zk: Any, root: str) -> None:
    failed = RUNNING_RUN._replace(outcome="failed", error="<b>disk full</b>")
    done = RUNNING_RUN._replace(number=1, outcome="done")
    jobs.store("report", last=done)
    for run in (failed, done):
        zk.create(f"{root}/report/timetable/runs/{run.number}", run.encode())
    page.goto(f"{address}#/jobs")
    jobs.row("report").get_by_role("link").click()
    rows = page.locator(".job-runs tbody tr")
    expect(rows).to_contain_text(["done by host7", "failed by host7, <b>disk full</b>"])
    expect(page.locator(".job-runs th")).to_have_text(["Scheduled time", "Outcome"])
    page.get_by_role("link", name="All jobs").click()
    expect(jobs.row("report")).to_be_visible()
    expect(rows).to_have_count(0)


@pytest.mark.parametrize("size", [WIDE, NARROW])
def test_a_button_stays_under_the_pointer(page: Any, address: str, jobs: Jobs, size: Any) -> None:
    jobs.store("invoices")
    jobs.store("report")
    page.set_viewport_size(size)
    page.goto(f"{address}#/jobs")
    expect(page.get_by_role("status").filter(has_text="of jobs in")).to_be_visible()
    pause = jobs.row("report").get_by_role("button", name="Pause")
    pause.hover()
    place = pause.bounding_box()
    jobs.store("backup")
    jobs.store("invoices", last=RUNNING_RUN._replace(outcome="failed", error="a long error " * 20))
    jobs.store("report", run=RUNNING_RUN, is_claimed=True)
    expect(jobs.row("invoices")).to_contain_text("a long error")
    expect(jobs.row("report")).to_contain_text("running")
    assert pause.bounding_box() == place
    page.mouse.down()
    page.mouse.up()
    expect(jobs.row("report")).to_contain_text("paused by")
    assert jobs.state("report").run == RUNNING_RUN
    page.mouse.move(0, 0)
    expect(jobs.row("backup")).to_be_visible()


@pytest.mark.parametrize("has_finished", [False, True])
def test_skip_asks_and_applies_to_the_shown_run(
    page: Any, address: str, jobs: Jobs, has_finished: bool
) -> None:
    jobs.store("report", run=RUNNING_RUN, is_claimed=True)
    page.goto(f"{address}#/jobs")
    jobs.row("report").get_by_role("button", name="Skip").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("running on host7")
    assert jobs.state("report").run == RUNNING_RUN
    following = RUNNING_RUN._replace(number=1, due_s=120)
    if has_finished:
        jobs.store("report", run=following)
    dialog.get_by_role("button", name="Skip run").click()
    if has_finished:
        expect(dialog).to_contain_text("has already finished")
        assert jobs.state("report").run == following
    else:
        expect(jobs.row("report")).to_contain_text("had begun on host7")
        assert jobs.row("report").inner_text().count("skipped by") == 1


def test_a_double_click_starts_one_run(page: Any, address: str, jobs: Jobs) -> None:
    jobs.store("report")
    page.goto(f"{address}#/jobs")
    row = jobs.row("report")
    row.get_by_role("button", name="Start now").click()
    expect(page.locator(".notice")).to_contain_text("Requested a run")
    assert jobs.state("report").asked is not None
    jobs.store("report")  # a worker has taken the request
    page.mouse.down(click_count=2)
    page.mouse.up(click_count=2)
    row.get_by_role("button", name="Pause").click()
    expect(row).to_contain_text("paused by")
    assert jobs.state("report").asked is None
