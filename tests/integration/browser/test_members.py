"""The Members view in a real browser says what it counts, and which servers are missing."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from coord import blocking
from coord.testing import ensemble_in_thread, server_in_thread
from tests.integration.browser.console_thread import console_in_thread, expect
from tests.support.rawclient import four_letters
from tests.support.waiting import wait_until


@contextmanager
def members_view(page: Any, *servers: Any) -> Iterator[tuple[Any, Any]]:
    """Open the view, click List and Count, and yield the cards of the clients and of the watches."""
    with console_in_thread(",".join(server.connect_string for server in servers)) as address:
        page.goto(f"{address}#/members")
        page.get_by_role("button", name="List").click()
        page.get_by_role("button", name="Count").click()
        cards = page.locator(".clients"), page.locator(".watches")
        for card in cards:
            expect(card).to_contain_text("As of")
        yield cards


def test_the_cards_say_what_they_count(page: Any) -> None:
    with server_in_thread() as server, blocking.connect(server.connect_string) as zk, zk.watch() as watch:
        zk.children("/", watch=watch)
        with members_view(page, server) as (clients, watches):
            expect(clients.get_by_role("columnheader", name="Total requests")).to_be_visible()
            expect(watches).to_contain_text("No data watches are set.")
            expect(watches).to_contain_text("Child watches are not counted")
            expect(page.locator(".member")).to_have_count(1)
            expect(page.get_by_role("note")).to_have_count(0)


def test_the_other_members_are_counted_while_one_is_down(page: Any) -> None:
    with ensemble_in_thread() as ensemble:
        dead = ensemble.kill_leader()
        leader = ensemble.wait_leader()
        with blocking.connect(leader.connect_string) as zk, zk.watch() as watch:
            zk.exists("/watched", watch=watch)
            with members_view(page, ensemble) as (clients, watches):
                expect(watches.get_by_role("listitem")).to_have_text("/watched1 watch")
                expect(watches).to_contain_text("Child watches are not counted")
                expect(clients).to_contain_text(hex(zk.session.id))
                for card in clients, watches:
                    expect(card.get_by_role("note")).to_contain_text(dead.connect_string)
                    expect(card).not_to_contain_text("whitelist")


def test_a_member_without_a_quorum_is_not_blamed_on_the_whitelist(page: Any) -> None:
    with ensemble_in_thread() as ensemble:
        survivor, *others = ensemble.members
        for member in others:
            member.kill()
        wait_until(lambda: b"not currently serving" in four_letters(survivor.port, b"srvr"))
        with members_view(page, survivor) as cards:
            for card in cards:
                expect(card.get_by_role("note")).to_contain_text(survivor.connect_string)
                expect(card).not_to_contain_text("whitelist")


def test_the_whitelist_hint_names_the_server_that_refuses(page: Any) -> None:
    with (
        server_in_thread(four_letter_whitelist=frozenset({"srvr"})) as strict,
        server_in_thread() as other,
        members_view(page, strict, other) as cards,
    ):
        for card in cards:
            expect(card).to_contain_text(f"4lw.commands.whitelist of {strict.connect_string}.")
            expect(card).not_to_contain_text("No data watches")
            expect(card).not_to_contain_text("No clients")


def test_separate_standalone_servers_get_a_warning(page: Any) -> None:
    with server_in_thread() as first, server_in_thread() as second, members_view(page, first, second):
        expect(page.get_by_role("note")).to_contain_text("are standalone servers")
