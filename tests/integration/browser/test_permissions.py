"""The console in a real browser, on a server with SASL users and ACLs."""

from __future__ import annotations

import re
from urllib.parse import urlsplit

import pytest

from coord import ACL, Id, Perms, blocking
from coord.security.sasl_settings import SaslSettings
from coord.testing import server_in_thread
from tests.integration.browser.console_thread import console_in_thread, expect, row


@pytest.fixture(scope="module")
def secured():
    """The URL of a console whose own user may not read /billing."""
    with server_in_thread(sasl=SaslSettings(users={"ann": "secret", "bob": "other"})) as server:
        with blocking.connect(server.connect_string) as zk:
            zk.create("/billing", b"invoices", acl=[ACL(Perms.ALL, Id("sasl", "ann"))])
        with console_in_thread(server.connect_string, auth=(("sasl", "bob:other"),)) as address:
            yield address


@pytest.mark.parametrize("view", ["locks", "jobs", "kafka", "status"])
def test_a_view_names_what_acls_hide(page, secured, view):
    page.goto(f"{secured}#/{view}")
    expect(page.get_by_role("note")).to_contain_text("at or below /billing.")
    expect(page.locator(".empty:visible")).to_have_count(0)


def test_the_search_names_what_acls_hide(page, secured):
    page.goto(secured)
    page.get_by_role("treeitem").first.wait_for()
    page.click("#search-button")
    page.get_by_label("Search znodes", exact=True).last.fill("invoices")
    expect(page.get_by_role("note")).to_contain_text("at or below /billing.")


def submit_login(page, address, password):
    page.goto(f"{address}#/tree/billing")
    page.locator("main").get_by_role("button", name="Log in").click()
    expect(page.get_by_label("Scheme")).to_have_value("sasl")
    page.get_by_label("User", exact=True).fill("ann")
    page.get_by_label("Password").fill(password)
    page.keyboard.press("Enter")


def test_a_wrong_sasl_password_is_refused(page, secured):
    submit_login(page, secured, "wrong")
    expect(page.get_by_role("dialog")).to_contain_text("The server refused the login")


def test_a_sasl_login_gives_access_and_leaves_no_recent_paths(page, secured):
    submit_login(page, secured, "secret")
    expect(page.locator("main")).to_contain_text("invoices")
    page.goto("about:blank")
    page.context.clear_cookies()
    page.goto(f"{secured}#/locks")
    page.get_by_role("note").wait_for()
    page.click("#search-button")
    expect(page.get_by_role("dialog").get_by_role("status")).to_have_text(
        "Include a slash to match full paths."
    )


def test_a_server_that_requires_sasl_leads_to_the_login(page):
    sasl = SaslSettings(users={"ann": "secret"}, required=True)
    with (
        server_in_thread(sasl=sasl, enforced_schemes=frozenset({"sasl"})) as server,
        console_in_thread(server.connect_string) as address,
    ):
        page.goto(address)
        expect(page.locator("#outage")).to_contain_text("the server requires a login")
        expect(page.locator(".znode")).to_contain_text("The server requires a login")
        page.locator("main").get_by_role("button", name="Log in").click()
        expect(page.get_by_label("Scheme")).to_have_value("sasl")
        page.get_by_label("Scheme").select_option("digest")
        page.get_by_label("User", exact=True).fill("ann")
        page.get_by_label("Password").fill("secret")
        page.get_by_label("Password").press("Enter")
        expect(page.get_by_role("dialog")).to_contain_text("The server refused the login")
        page.get_by_label("Scheme").select_option("sasl")
        page.get_by_label("Password").press("Enter")
        expect(row(page, "/zookeeper")).to_be_visible()
        expect(page.locator("#outage")).to_be_hidden()


def test_a_read_only_console_names_its_flag_and_lists_only_working_keys(page, hosts):
    with console_in_thread(hosts) as address:
        page.goto(address)
        page.get_by_role("button", name="Read-only").press("Enter")
        expect(page.get_by_role("dialog")).to_contain_text("--writable")
        page.keyboard.press("Escape")
        page.keyboard.press("?")
        expect(page.get_by_role("dialog")).to_contain_text("Focus the tree")
        expect(page.get_by_role("dialog")).not_to_contain_text(re.compile("Edit|Save|Undo|Create|Delete"))
    with console_in_thread(hosts, port=urlsplit(address).port, writable=True):
        expect(page.get_by_role("button", name="New")).to_be_visible()
        expect(page.get_by_role("button", name="Read-only")).to_have_count(0)
        page.keyboard.press("?")
        expect(page.get_by_role("dialog")).to_contain_text("Edit the data")
