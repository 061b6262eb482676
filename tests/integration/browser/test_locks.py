"""The console in a real browser: locks and connected clients."""

from __future__ import annotations

import os
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from threading import Event
from typing import Any
from uuid import UUID

import pytest

from coord import blocking
from coord.console import live, members
from coord.recipes import CURATOR, KAZOO
from coord.recipes.semaphore.layout import semaphore_paths
from coord.testing import server_in_thread
from tests.integration.browser.console_thread import NARROW, console_in_thread, expect
from tests.integration.browser.test_editor import hold

GUID = "0" * 32
OWNER = f"{socket.gethostname()}:{os.getpid()}"
WATCHING = "**/api/live"


def test_a_stuck_lock_is_released_after_confirmation(
    page: Any, address: str, hosts: str, zk: Any, root: str
) -> None:
    with blocking.connect(hosts) as other:
        held = blocking.Lock(zk, f"{root}/lock", data=b"stuck").acquire()
        page.goto(f"{address}#/locks")
        card = page.locator(".lock", has_text=root)
        expect(card.locator(".holder")).to_contain_text("stuck")
        expect(card.locator(".holder .contender-owner")).to_have_text(OWNER)
        card.get_by_role("button", name="Release").click()
        expect(page.get_by_role("dialog")).to_contain_text(f"stuck ({OWNER}) holds")
        expect(page.get_by_role("dialog")).to_contain_text("make sure that it has exited")
        page.get_by_role("button", name="Cancel").click()
        assert zk.children(f"{root}/lock") != []
        card.get_by_role("button", name="Release").click()
        page.get_by_role("button", name="Release lock").click()
        expect(page.get_by_text(f"Released {root}/lock")).to_be_visible()
        with blocking.Lock(other, f"{root}/lock", data=b"next"):
            expect(card.locator(".holder")).to_contain_text("next")
        with suppress(blocking.LockLost):
            held.release()


OVERFLOWING = """card => [...card.querySelectorAll("*")]
    .filter((part) => part.getBoundingClientRect().right > card.getBoundingClientRect().right)
    .map((part) => part.outerHTML)"""


@pytest.mark.parametrize("size", [{"width": 1200, "height": 720}, NARROW], ids=["wide", "narrow"])
def test_long_names_stay_inside_the_card(
    page: Any, address: str, zk: Any, root: str, size: dict[str, int]
) -> None:
    path = zk.create(f"{root}/{'long' * 30}")
    for data in (b"", b"", b"x" * 500):
        zk.create(f"{path}/{GUID}__lock__", data, ephemeral=True, sequential=True)
    page.set_viewport_size(size)
    page.goto(f"{address}#/locks")
    card = page.locator(".lock", has_text=root)
    expect(card.get_by_role("button", name="Release")).to_be_visible()
    expect(card.locator(".holder .contender-name")).to_have_text(OWNER)
    assert card.evaluate(OVERFLOWING) == []
    assert card.evaluate("card => card.getBoundingClientRect().right <= innerWidth")


def test_the_connected_clients(page: Any, address: str, zk: Any) -> None:
    session = hex(zk.session.id)
    page.goto(f"{address}#/members")
    page.get_by_role("button", name="List").click()
    expect(page.get_by_role("cell", name=session, exact=True)).to_be_visible()
    rows = page.locator(".clients tbody tr")
    page.get_by_label("Filter the clients").fill(session)
    expect(rows).to_have_count(1)
    page.get_by_label("Filter the clients").fill("nobody")
    expect(page.locator(".clients")).to_contain_text("No client matches the filter.")


def test_a_lock_that_changes_before_it_is_watched(page: Any, address: str, zk: Any, root: str) -> None:
    first = zk.create(f"{root}/lock/{GUID}__lock__0000000001", b"first", ephemeral=True, make_parents=True)
    zk.create(f"{root}/lock/{GUID}__lock__0000000002", b"second", ephemeral=True)
    page.route(WATCHING, hold)
    page.goto(f"{address}#/locks")
    holder = page.locator(".lock", has_text=root).locator(".holder")
    expect(holder).to_contain_text("first")
    zk.delete(first)
    page.unroute(WATCHING)
    expect(holder).to_contain_text("second")


def test_locks_beyond_the_limit_of_watches_say_that_they_are_not_updated(
    page: Any, address: str, zk: Any, root: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(live, "PATHS_MAX", 10)
    holders = [f"{root}/{key:04}/{GUID}__lock__0000000000" for key in range(12)]
    with zk.transaction() as transaction:
        for holder in holders:
            transaction.create(holder.rpartition("/")[0])
            transaction.create(holder, ephemeral=True)
    page.goto(f"{address}#/locks")
    expect(page.locator(".page-head")).to_contain_text(" in ")
    expect(page.locator(".page-head")).to_contain_text("not updated automatically")
    expect(page.locator(".lock", has_text=root).last).to_contain_text("not updated")
    last_updated = page.locator(".lock", has_text=root, has_not_text="not updated").last
    path = last_updated.locator("h2").inner_text()
    zk.delete(f"{path}/{GUID}__lock__0000000000")
    expect(page.locator(".lock", has_text=path)).to_contain_text("This lock is not held.")
    zk.delete_recursive(root)
    zk.create(root)
    page.get_by_role("button", name="Search again").click()
    expect(page.locator(".page-head")).not_to_contain_text("not updated")


@pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=["kazoo", "curator"])
def test_a_card_follows_a_semaphore(page: Any, address: str, zk: Any, root: str, layout: Any) -> None:
    def semaphore(name: str) -> Any:
        return blocking.Semaphore(zk, f"{root}/gpu", 1, name, layout=layout)

    def wait() -> None:
        with semaphore("second"):
            pass

    card = page.locator(".lock", has_text=root)
    with semaphore("first"):
        page.goto(f"{address}#/locks")
        expect(card).to_contain_text("first")
    expect(card).to_contain_text("not held")
    with ThreadPoolExecutor() as pool, semaphore("again"):
        expect(card.locator(".holder")).to_contain_text("again")
        pool.submit(wait)
        expect(card).to_contain_text("1 waiting")
        expect(card.locator(".holder")).to_have_count(1)
    expect(card).to_contain_text("not held")


def test_an_opened_list_of_waiters_stays_open(page: Any, address: str, zk: Any, root: str) -> None:
    for _ in range(8):
        zk.create(f"{root}/{GUID}__lock__", ephemeral=True, sequential=True)
    page.goto(f"{address}#/locks")
    card = page.locator(".lock", has_text=root)
    card.get_by_text("2 more").press("Enter")
    zk.create(f"{root}/{GUID}__lock__", b"newcomer", ephemeral=True, sequential=True)
    expect(card.get_by_text("3 more")).to_be_focused()
    expect(card.get_by_text("newcomer")).to_be_visible()


@pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=["kazoo", "curator"])
def test_a_card_follows_a_semaphore_without_holders(
    page: Any, address: str, zk: Any, root: str, layout: Any
) -> None:
    paths = semaphore_paths(layout, f"{root}/gpu")
    zk.ensure_path(paths.permits)
    zk.ensure_path(paths.queue)
    name = f"{GUID}__lock__" if layout is KAZOO else f"_c_{UUID(GUID)}-lock-"
    first = zk.create(f"{paths.queue}/{name}", b"first", ephemeral=True, sequential=True)
    page.goto(f"{address}#/locks{root}/gpu")
    card = page.locator(".lock")
    expect(card).to_contain_text("not held")
    expect(card).to_contain_text("1 waiting")
    page.route("**/api/locks?*", lambda route: route.abort())  # only watches can update the card
    try:
        zk.create(f"{paths.queue}/{name}", b"second", ephemeral=True, sequential=True)
        expect(card).to_contain_text("2 waiting")
        zk.delete(first)
        expect(card).to_contain_text("1 waiting")
        expect(card.locator(".holder")).to_have_count(0)
    finally:
        page.unroute_all()


def test_the_filter_of_clients_says_if_it_covers_only_some(
    page: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(members, "CONNECTIONS_SHOWN", 1)
    with (
        server_in_thread() as server,
        console_in_thread(server.connect_string) as address,
        blocking.connect(server.connect_string),
        blocking.connect(server.connect_string),
    ):
        page.goto(f"{address}#/members")
        page.get_by_role("button", name="List").click()
        page.get_by_label("Filter the clients").fill("nobody")
        expect(page.get_by_role("note")).to_contain_text("covers only the 1 of")


def test_releasing_one_of_two_readers_promises_nothing_to_the_writer(
    page: Any, address: str, zk: Any, root: str
) -> None:
    for marker in ("__rlock__", "__rlock__", "__lock__"):
        zk.create(f"{root}/{GUID}{marker}", ephemeral=True, sequential=True)
    page.goto(f"{address}#/locks{root}")
    page.get_by_role("button", name="Release").first.click()
    expect(page.get_by_role("dialog")).to_contain_text("This deletes only this holder's znode.")
    expect(page.get_by_role("dialog")).not_to_contain_text("waiter")
    page.get_by_role("button", name="Release lock").click()
    expect(page.locator(".holder")).to_have_count(1)
    expect(page.locator(".lock")).to_contain_text("1 waiting")


def test_a_card_shows_the_kind_and_limit_of_a_semaphore(page: Any, address: str, zk: Any, root: str) -> None:
    def kind(name: str) -> Any:
        return page.locator(".lock", has_text=f"{root}/{name}").locator(".lock-kind")

    curators = blocking.Semaphore(zk, f"{root}/cpu", 3, layout=CURATOR)
    with curators, blocking.Lock(zk, f"{root}/plain"):
        with blocking.Semaphore(zk, f"{root}/gpu", 3):
            page.goto(f"{address}#/locks{root}")
            expect(kind("gpu")).to_have_text("semaphore · 1 of 3 permits in use")
            expect(kind("cpu")).to_have_text("semaphore · 1 permit in use")
            expect(kind("plain")).to_be_hidden()
            zk.set(f"{root}/gpu", b"5")
            expect(kind("gpu")).to_have_text("semaphore · 1 of 5 permits in use")
        expect(kind("gpu")).to_have_text("semaphore")


def test_the_client_that_is_busy_now_comes_first(page: Any, address: str, hosts: str) -> None:
    is_done = Event()

    def keep_reading(client: Any) -> None:
        while not is_done.wait(0.05):
            client.exists("/")

    with blocking.connect(hosts) as idle, blocking.connect(hosts) as busy, ThreadPoolExecutor() as pool:
        for _ in range(2000):
            idle.exists("/")
        page.goto(f"{address}#/members")
        pool.submit(keep_reading, busy)
        try:
            page.get_by_role("button", name="List").click()
            expect(page.locator(".clients tbody tr").first).to_contain_text(hex(busy.session.id))
            expect(page.get_by_role("columnheader", name="Requests/s")).to_be_visible()
        finally:
            is_done.set()
