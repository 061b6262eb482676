"""The console in a real browser: a view repeats a small search, and shows the age of a large one."""

from __future__ import annotations

import re

import pytest

from coord import blocking
from coord.testing import server_in_thread
from tests.integration.browser.console_thread import WIDE, console_in_thread, expect
from tests.support.waiting import WAIT_SECONDS, wait_until

GUID = "0" * 32
VIEWS = {"status": "status", "locks": "locks", "jobs": "timetables", "kafka": "clusters"}
"""The endpoint of each view's search."""


@pytest.fixture
def site(page):
    """A client and a console for an empty server, and a window whose clock the test can advance."""
    context = page.context.browser.new_context(viewport=WIDE, reduced_motion="reduce")
    context.clock.install()
    with (
        server_in_thread() as server,
        blocking.connect(server.connect_string) as zk,
        console_in_thread(server.connect_string, writable=True) as address,
    ):
        yield zk, address, context.new_page()
        context.close()


def take_lock(zk, path):
    return zk.create(f"{path}/{GUID}__lock__", ephemeral=True, sequential=True, make_parents=True)


def add_newcomers(zk):
    take_lock(zk, "/newcomer/lock")
    with blocking.Once(zk, "/newcomer/job").turn("monday"):
        pass
    zk.ensure_path("/newcomer/kafka/brokers/ids")
    zk.create("/newcomer/kafka/controller_epoch", b"1")


def await_searches(page, endpoint, count):
    """Advance the clock until `count` further searches have ended, which the start of the next one shows."""
    searches = record_searches(page, endpoint)

    def have_ended():
        page.clock.fast_forward(61_000)
        return len(searches) > count

    wait_until(have_ended, "the view repeats its search")


def record_searches(page, endpoint):
    searches = []
    page.on("request", lambda request: f"/api/{endpoint}?" in request.url and searches.append(request))
    return searches


@pytest.mark.parametrize("view", VIEWS)
def test_a_small_search_is_repeated(site, view):
    zk, address, page = site
    page.goto(f"{address}#/{view}")
    expect(page.get_by_text("The last search found no")).to_be_visible()
    add_newcomers(zk)
    await_searches(page, VIEWS[view], 1)
    expect(page.locator("main")).to_contain_text("/newcomer")
    expect(page.get_by_text("The last search found no")).to_be_hidden()


@pytest.mark.parametrize("view", VIEWS)
def test_a_large_search_shows_its_age_and_is_repeated_only_on_request(site, view):
    zk, address, page = site
    with zk.transaction() as transaction:
        for number in range(1000):
            transaction.create(f"/{number}")
    searches = record_searches(page, VIEWS[view])
    page.goto(f"{address}#/{view}")
    expect(page.locator("main")).to_contain_text("too many to search again automatically")
    add_newcomers(zk)
    for hours in (1, 2):
        page.clock.fast_forward(3_600_000)
        expect(page.locator(".search-age")).to_have_text(re.compile(f"Searched {hours} hours? ago"))
    page.get_by_role("button", name="Search again").click()
    expect(page.locator("main")).to_contain_text("/newcomer")
    expect(page.locator(".search-age")).not_to_contain_text("hour")
    assert len(searches) == 2


def test_a_repeated_search_leaves_the_button_under_the_pointer(site):
    zk, address, page = site
    first = take_lock(zk, "/a")
    take_lock(zk, "/b")
    page.goto(f"{address}#/locks")
    expect(page.locator(".page-head")).to_contain_text("2 locks")
    release = page.locator(".lock", has_text="/b").get_by_role("button", name="Release")
    release.hover()
    release.focus()
    place = release.bounding_box()
    zk.delete(first)
    take_lock(zk, "/0")
    for _ in range(3):  # in real time, because a jump of the clock shows the banner of an outage
        page.wait_for_event(
            "request", lambda request: "/api/locks?" in request.url, timeout=WAIT_SECONDS * 1000
        )
    expect(page.locator(".lock h2")).to_have_text(["/a", "/b", "/0"])
    assert release.bounding_box() == place
    page.mouse.move(0, 0)
    await_searches(page, "locks", 2)
    expect(page.locator(".lock h2")).to_have_text(["/b", "/0"])
    expect(release).to_be_focused()


def test_a_status_line_keeps_the_focus_when_it_moves(site):
    zk, address, page = site
    take_lock(zk, "/a")
    take_lock(zk, "/b")
    page.goto(f"{address}#/status")
    link = page.get_by_role("link", name="/b", exact=True)
    link.focus()
    take_lock(zk, "/b")
    await_searches(page, "status", 1)
    expect(page.locator(".status-path")).to_have_text(["/b", "/a"])
    expect(link).to_be_focused()
