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
