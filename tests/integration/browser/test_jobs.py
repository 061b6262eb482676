"""The console in a real browser: the Jobs view."""

from __future__ import annotations

import re
import threading
from typing import Any

from coord import blocking
from coord.__main__ import main
from coord.recipes.base.znode_names import znode_name
from coord.recipes.job_records.run_history import History, Record
from tests.integration.browser.console_thread import NARROW, expect
from tests.support.waiting import WAIT_SECONDS, wait_until


def test_a_job_is_started_and_paused(page: Any, address: str, hosts: str, zk: Any, root: str) -> None:
    ended = threading.Event()

    def work(run: blocking.Run) -> None:
        ended.set()

    with blocking.connect(hosts) as client:
        timetable = blocking.Timetable(client, root, identifier="host7")
        timetable.add("report", work, every=10**9)
        worker = threading.Thread(target=_run, args=(timetable,))
        worker.start()
        wait_until(timetable.jobs, "the worker registers its job")
        page.goto(f"{address}#/jobs")
        row = page.locator(".timetable", has_text=root).get_by_role("row", name="report")
        expect(row).to_contain_text("none yet")
        expect(row).to_contain_text("every 1000000000s")
        row.get_by_role("button", name="Start now").click()
        wait_until(ended.is_set, "the job runs")
        expect(row).to_contain_text("done by host7")
        row.get_by_role("button", name="Pause").click()
        expect(row).to_contain_text("paused by")
        expect(row.get_by_role("button", name="Resume")).to_be_focused()
        page.keyboard.press("Enter")
        expect(row.get_by_role("button", name="Pause")).to_be_visible()
        page.set_viewport_size(NARROW)
        for button in page.locator(".timetable button").all():
            expect(button).to_be_in_viewport(ratio=1)
    worker.join(WAIT_SECONDS)
    assert not worker.is_alive()


def test_a_job_of_coord_once_cannot_be_started(page: Any, address: str, hosts: str, root: str) -> None:
    assert (
        main(["--server", hosts, "once", f"{root}/mail", "--cron", "0 0 1 1 *", "--zone", "UTC", "true"]) == 0
    )
    page.goto(f"{address}#/jobs")
    row = page.locator(".timetable", has_text=root).get_by_role("row", name="mail")
    expect(row).to_contain_text("coord once")
    expect(row.get_by_role("button")).to_have_text(["Pause", "Skip this run"])
    expect(row.get_by_role("button", name="Skip")).to_be_disabled()


def test_other_schedulers_show_their_text_and_have_no_buttons(
    page: Any, address: str, zk: Any, root: str
) -> None:
    markup = "<img src=x onerror=alert(1)>"
    run = Record(1000, "failed", worker="host7", began_ms=1000, error=markup, schedule=markup)
    zk.create(f"{root}/{znode_name(markup)}/history", History([run]).encode(), make_parents=True)
    with blocking.Once(zk, f"{root}/invoices").turn("monday"):
        pass
    page.goto(f"{address}#/jobs")
    card = page.locator(".timetable", has_text=root)
    expect(card.get_by_role("row", name="invoices")).to_contain_text(re.compile("Once.*done"))
    cells = card.get_by_role("row", name="APScheduler").get_by_role("cell")
    expect(cells).to_contain_text([markup, "APScheduler", markup, markup])
    expect(card.locator("img, button")).to_have_count(0)
    zk.delete_recursive(root)


def _run(timetable: Any) -> None:
    try:
        timetable.run()
    except blocking.CoordError:
        pass  # the client is closed
