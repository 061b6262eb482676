"""The console in a real browser, for a user who may not read a znode or its ancestors."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from coord import ACL, Id, Perms, blocking
from coord.security.sasl_settings import SaslSettings
from coord.testing import server_in_thread
from coord.wire.records import ANYONE
from tests.integration.browser.console_thread import expect, row
from tests.integration.browser.test_windows import PASSWORDS, log_in

ONLY_ANN = [ACL(Perms.ALL, Id("sasl", "ann"))]
ONLY_BOB = [ACL(Perms.ALL, Id("sasl", "bob"))]


@pytest.fixture(scope="module")
def hosts() -> Iterator[str]:
    with server_in_thread(sasl=SaslSettings(users=PASSWORDS)) as server:
        yield server.connect_string


@pytest.fixture(scope="module")
def zk(hosts: str) -> Iterator[Any]:
    """The client of bob, who alone may read the root."""
    with blocking.connect(hosts, auth=[("sasl", f"bob:{PASSWORDS['bob']}")]) as zk:
        zk.set_acl("/", ONLY_BOB)
        yield zk


def test_an_admin_who_may_not_read_can_change_the_acl(page: Any, address: str, zk: Any, root: str) -> None:
    zk.set(root, b"invoices")
    zk.set_acl(root, [ACL(Perms.ADMIN, ANYONE)])
    page.goto(f"{address}#/tree{root}")
    expect(page.locator(".znode")).to_contain_text("You do not have permission to read this znode")
    expect(page.locator(".access")).to_contain_text("can change the ACL")
    zk.set_acl(root, [ACL(Perms.WRITE | Perms.ADMIN, ANYONE)])
    expect(page.locator(".access")).to_contain_text("can write and change the ACL")
    page.get_by_role("button", name="Change").click()
    page.get_by_label("read", exact=True).check()
    page.get_by_role("dialog").get_by_role("button", name="Save").click()
    expect(page.locator(".text")).to_have_text("invoices")


def test_an_admin_who_may_not_read_changes_no_recreated_znode(
    page: Any, address: str, zk: Any, root: str
) -> None:
    path, acl = f"{root}/secret", [ACL(Perms.ADMIN, ANYONE)]
    zk.create(path, acl=acl)
    page.goto(f"{address}#/tree{path}")
    page.get_by_role("button", name="Change").click()
    page.get_by_label("read", exact=True).check()
    zk.delete(path)
    zk.create(path, acl=acl)
    page.get_by_role("dialog").get_by_role("button", name="Save").click()
    expect(page.get_by_role("dialog")).to_contain_text("deleted and recreated")
    assert zk.get_acl(path)[0] == acl


@pytest.mark.parametrize("scheme", ["sasl", "digest"])
def test_only_a_digest_password_may_be_wrong(page: Any, address: str, scheme: str, zk: Any) -> None:
    page.goto(address)
    page.locator("#user-button").click()
    page.get_by_label("User", exact=True).fill("ann")
    page.get_by_label("Scheme").select_option(scheme)
    page.get_by_label("Password").fill(PASSWORDS["ann"])
    page.get_by_label("Password").press("Enter")
    view = page.locator(".znode")
    expect(view).to_contain_text("ann does not have permission to read this znode")
    assert ("password" in view.inner_text()) == (scheme == "digest")
    expect(page.locator(".access")).to_have_count(0)


def test_a_subtree_below_an_unreadable_root_is_browsed_and_searched(page: Any, address: str, zk: Any) -> None:
    for path in ("/team", "/team/app", "/team/app/config"):
        zk.create(path, acl=ONLY_ANN + ONLY_BOB)
    page.goto(f"{address}#/tree/team")
    log_in(page, "ann")
    row(page, "/team").locator(".tree-toggle").click()
    row(page, "/team/app").click()
    expect(page.get_by_role("heading", name="/team/app", exact=True)).to_be_visible()
    expect(row(page, "/").get_by_title("No read permission")).to_be_visible()
    expect(page.locator("#notices")).to_be_empty()
    page.keyboard.press("/")
    page.get_by_role("searchbox", name="Search znodes").fill("config")
    expect(page.get_by_role("option")).to_have_text(["/team/app/config"])
    expect(page.get_by_role("note")).to_contain_text("at or below /.")


def test_an_unreadable_znode_shows_its_opened_children_while_they_exist(
    page: Any, address: str, zk: Any, root: str
) -> None:
    closed = zk.create(f"{root}/closed", acl=ONLY_BOB)
    for name in ("b", "a", "unknown"):
        zk.create(f"{closed}/{name}/leaf", make_parents=True)
    for name in ("b", "missing", "a"):
        page.goto(f"{address}#/tree{closed}/{name}/leaf")
        expect(page.get_by_role("heading", name=f"{closed}/{name}/leaf", exact=True)).to_be_visible()
    names = page.locator(".tree-name")
    expect(row(page, f"{closed}/a/leaf")).to_be_visible()
    expect(row(page, f"{closed}/b/leaf")).to_be_visible()
    expect(names).to_have_count(7)
    page.keyboard.press("/")
    page.get_by_role("searchbox", name="Search znodes").fill("leaf")
    expect(page.get_by_role("option")).to_have_text([f"{closed}/a/leaf", f"{closed}/b/leaf"])
    page.keyboard.press("Enter")
    zk.delete(f"{closed}/b/leaf")
    zk.delete(f"{closed}/b")
    expect(names).to_have_count(5)
    row(page, closed).click()
    expect(page.locator(".znode")).to_contain_text("You do not have permission to read this znode")
    zk.set_acl(closed, [ACL(Perms.ALL, ANYONE)])
    expect(row(page, f"{closed}/unknown")).to_be_visible()
