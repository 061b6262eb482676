"""The console in a real browser: a view shows the age of its search, and repeats it only on request."""

from __future__ import annotations

import re
import time

import pytest

from coord import blocking
from coord.testing import server_in_thread
from tests.integration.browser.console_thread import WIDE, console_in_thread, expect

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


def record_searches(page, endpoint):
    searches = []
    page.on("request", lambda request: f"/api/{endpoint}?" in request.url and searches.append(request))
    return searches


@pytest.mark.parametrize("view", VIEWS)
def test_a_search_shows_its_age_and_is_repeated_only_on_request(site, view):
    zk, address, page = site
    searches = record_searches(page, VIEWS[view])
    page.goto(f"{address}#/{view}")
    expect(page.get_by_text("The last search found no")).to_be_visible()
    add_newcomers(zk)
    for hours in (1, 2):
        page.clock.set_system_time(time.time() + hours * 3600 + 60)
        page.clock.fast_forward(4000)  # the view polls once; a longer jump would look like an outage
        expect(page.locator(".search-age")).to_have_text(re.compile(f"Searched {hours} hours? ago"))
    page.get_by_role("button", name="Search again").click()
    expect(page.locator("main")).to_contain_text("/newcomer")
    expect(page.get_by_text("The last search found no")).to_be_hidden()
    expect(page.locator(".search-age")).not_to_contain_text("hour")
    assert len(searches) == 2


def test_a_lock_that_changes_leaves_the_button_under_the_pointer(site):
    zk, address, page = site
    first = take_lock(zk, "/a")
    take_lock(zk, "/b")
    page.goto(f"{address}#/locks")
    expect(page.locator(".page-head")).to_contain_text("2 locks")
    release = page.locator(".lock", has_text="/b").get_by_role("button", name="Release")
    release.hover()
    place = release.bounding_box()
    zk.delete(first)
    expect(page.locator(".lock", has_text="/a")).to_contain_text("not held")
    assert release.bounding_box() == place


def test_contended_locks_come_first(site):
    zk, address, page = site
    for number in range(200):
        take_lock(zk, f"/locks/{number:03}")
    for path in ("/locks/150", "/z/z/z", "/z/z/z"):
        waiter = take_lock(zk, path)
    page.goto(f"{address}#/locks")
    titles = page.locator(".lock h2")
    others = [f"/locks/{number:03}" for number in range(200) if number != 150]
    expect(titles).to_have_text(["/locks/150", "/z/z/z", *others])
    expect(titles.nth(1)).to_be_in_viewport()
    expect(page.locator(".lock .badge-warn")).to_have_count(0)
    zk.delete(waiter)
    take_lock(zk, "/locks/199")
    expect(page.locator(".lock").last).to_contain_text("1 waiting")  # only a search moves a card
    page.get_by_role("button", name="Search again").click()
    expect(titles).to_have_text(["/locks/150", "/locks/199", *others[:-1], "/z/z/z"])


def test_a_new_order_waits_for_the_pointer_and_keeps_the_focus(site):
    zk, address, page = site
    for path in ("/a", "/b"):
        take_lock(zk, path)
    page.goto(f"{address}#/locks")
    expect(page.locator(".page-head")).to_contain_text("2 locks")
    release = page.locator(".lock", has_text="/a").get_by_role("button", name="Release")
    release.hover()
    place = release.bounding_box()
    for path in ("/b", "/c"):
        take_lock(zk, path)
    page.get_by_role("button", name="Search again").press("Enter")
    expect(page.locator(".page-head")).to_contain_text("3 locks")
    assert release.bounding_box() == place
    link = page.get_by_role("link", name="/b", exact=True)
    link.focus()
    page.mouse.move(0, 0)
    expect(page.locator(".lock h2")).to_have_text(["/b", "/a", "/c"])
    expect(link).to_be_focused()


def test_status_shows_its_first_lines_when_the_user_returns(site):
    zk, address, page = site
    for number in range(60):
        take_lock(zk, f"/locks/{number:02}")
    page.goto(f"{address}#/status")
    page.get_by_role("link", name="Show in Locks: /locks/59").click()
    expect(page.get_by_role("heading", name="Locks in /locks/59")).to_be_visible()
    take_lock(zk, "/locks/30")
    page.go_back()
    first = page.locator(".status-line").first
    expect(first).to_contain_text("/locks/30")
    expect(first).to_be_in_viewport()


@pytest.mark.parametrize("view", ["status", "locks"])
def test_a_path_that_does_not_exist_is_an_error(site, view):
    zk, address, page = site
    error = page.get_by_text("There is no znode at /shop.")
    nothing_found = page.get_by_text("The last search found no")
    search_again = page.get_by_role("button", name="Search again")
    page.goto(f"{address}#/{view}/shop")
    expect(error).to_be_visible()
    expect(nothing_found).to_be_hidden()
    expect(page.locator(".stale-warning")).to_be_hidden()
    zk.create("/shop")
    search_again.click()
    expect(nothing_found).to_be_visible()
    expect(error).to_be_hidden()
    take_lock(zk, "/shop/lock")
    search_again.click()
    expect(page.locator("main")).to_contain_text("/shop/lock")
    zk.delete_recursive("/shop")
    search_again.click()
    expect(error).to_be_visible()
    expect(page.locator("main")).not_to_contain_text("/shop/lock")


@pytest.mark.parametrize("view", ["status", "locks"])
def test_the_waiter_of_a_semaphore_without_a_znode_is_shown(site, view):
    zk, address, page = site
    take_lock(zk, "/gpu-__lock__")
    page.goto(f"{address}#/{view}/gpu")
    expect(page.locator("main")).to_contain_text("1 waiting")
