"""The console in a real browser: views say when they are out of date, and recover after an outage."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from coord import blocking
from coord.operating.monitoring.server_view import ServerView
from coord.testing import ensemble_in_thread, server_in_thread
from tests.integration.browser.console_thread import console_in_thread, expect, row


@pytest.fixture
def server() -> Iterator[Any]:
    with server_in_thread() as server:
        yield server


def test_locks_are_marked_as_stale_and_recover(page: Any, server: Any) -> None:
    with console_in_thread(server.connect_string) as address:
        page.goto(f"{address}#/locks")
        expect(page.get_by_text("found no locks")).to_be_visible()
        page.route("**/api/locks?*", lambda route: route.abort())
        try:
            server.stop()
            expect(page.locator("#outage")).to_contain_text("may be out of date")
            server.start()
            expect(page.locator(".stale-warning")).to_be_visible()
            with blocking.connect(server.connect_string) as zk, blocking.Lock(zk, "/lock"):
                page.unroute("**/api/locks?*")
                expect(page.get_by_role("heading", name="/lock")).to_be_visible()
                expect(page.locator("#outage")).to_be_hidden()
                expect(page.locator(".stale-warning")).to_be_hidden()
        finally:
            page.unroute_all()


def test_a_page_that_is_opened_during_an_outage(page: Any, server: Any) -> None:
    server.stop()
    with console_in_thread(server.connect_string) as address:
        page.goto(f"{address}#/members")
        expect(page.get_by_text("1 unreachable")).to_be_visible()
        page.route("**/api/children?*", lambda route: route.abort(), times=1)
        page.get_by_role("link", name="Tree").click()
        expect(page.locator(".notice-bad")).to_be_visible()
        expect(page.locator("#outage")).to_be_visible()
        expect(page.locator("#outage")).to_contain_text(f"No connection to {server.connect_string}")
        server.start()
        expect(row(page, "/zookeeper")).to_be_visible()
        expect(page.locator("#outage")).to_be_hidden()


@pytest.mark.parametrize(("view", "request_name"), [("jobs", "timetables"), ("kafka", "clusters")])
def test_polling_continues_after_a_failure(page: Any, address: str, view: str, request_name: str) -> None:
    page.route(f"**/api/{request_name}?*", lambda route: route.abort())
    try:
        page.goto(f"{address}#/{view}")
        expect(page.locator(".stale-warning")).to_contain_text("may be out of date")
    finally:
        page.unroute_all()
    expect(page.locator(".stale-warning")).to_be_hidden()
    expect(page.locator(".empty:not([aria-busy])")).to_be_visible()


def test_a_server_with_a_hung_disk_is_not_shown_as_healthy(page: Any, server: Any, monkeypatch: Any) -> None:
    monkeypatch.setattr(ServerView, "disk_hung_seconds", 12)
    with console_in_thread(server.connect_string) as address:
        page.goto(f"{address}#/members")
        expect(page.locator(".page-head")).to_contain_text("1 unhealthy")
        expect(page.locator(".member .badge-bad")).to_have_text("Standalone, unhealthy")
        expect(page.get_by_text("its disk has not responded for 12 s")).to_be_visible()


def test_a_healthy_follower_reports_no_outage(page: Any) -> None:
    with ensemble_in_thread() as ensemble:
        leader = ensemble.wait_leader()
        follower = next(host for host in ensemble.connect_string.split(",") if host != leader.connect_string)
        with blocking.connect(follower) as zk:
            zk.create("/app")
        with console_in_thread(f"{follower}/app") as address:  # a chroot hides the list of members
            page.goto(f"{address}#/members")
            expect(page.locator(".page-head")).to_contain_text("1 server · the leader is another member")
