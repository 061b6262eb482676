"""The console in a real browser: the page follows other clients while the editor is open."""

from __future__ import annotations

import gzip
from typing import Any

import pytest

from coord import ACL, Id, Perms
from coord.wire.records import ANYONE
from tests.integration.browser.console_thread import expect
from tests.integration.browser.test_editor import ZNODE, edit

RESTRICTED = [ACL(Perms.READ | Perms.WRITE, ANYONE)]


def leave_and_return(page: Any, address: str, root: str, path: str) -> None:
    page.goto(f"{address}#/tree{root}")
    expect(page.get_by_role("heading", name=root, exact=True)).to_be_visible()
    page.goto(f"{address}#/tree{path}")


@pytest.mark.parametrize("leaves", [False, True])
def test_a_znode_is_recreated_with_the_last_acl_shown(
    page: Any, address: str, zk: Any, root: str, leaves: bool
) -> None:
    path = zk.create(f"{root}/a", b"first")
    text = edit(page, address, path)
    text.fill("mine")
    zk.set_acl(path, RESTRICTED)
    expect(page.locator(".access")).to_contain_text("can read and write")
    text.fill("still mine")
    zk.delete(path)
    expect(page.locator(".conflict")).to_contain_text("This znode has been deleted")
    if leaves:
        leave_and_return(page, address, root, path)
    page.get_by_role("button", name="Recreate with my version").click()
    expect(page.locator(".text")).to_have_text("still mine")
    assert zk.get_acl(path)[0] == RESTRICTED


def test_a_znode_whose_last_acl_was_hidden_is_not_recreated(
    page: Any, address: str, zk: Any, root: str
) -> None:
    path = zk.create(f"{root}/a", b"first")
    edit(page, address, path).fill("mine")
    zk.set_acl(path, [ACL(Perms.ALL, Id("digest", "ann:hash"))])
    expect(page.locator(".znode")).to_contain_text("You do not have permission to read this znode")
    zk.delete(path)
    leave_and_return(page, address, root, path)
    expect(page.locator(".conflict")).to_contain_text("This znode has been deleted")
    expect(page.get_by_role("textbox", name="Data")).to_have_value("mine")
    expect(page.get_by_role("button", name="Recreate with my version")).to_have_count(0)


@pytest.mark.parametrize("leaves", [False, True])
def test_the_page_shows_a_znode_that_another_client_has_recreated(
    page: Any, address: str, zk: Any, root: str, leaves: bool
) -> None:
    path = zk.create(f"{root}/a", b"first")
    text = edit(page, address, path)
    text.fill("mine")
    zk.delete(path)
    if leaves:
        leave_and_return(page, address, root, path)
    expect(page.locator(".conflict")).to_contain_text("This znode has been deleted")
    text.press("End")
    zk.create(path, b"theirs", acl=RESTRICTED)
    expect(page.locator(".access")).to_contain_text("can read and write")
    page.keyboard.type("!")
    expect(text).to_have_value("mine!")
    zk.delete(path)
    page.get_by_role("button", name="Recreate with my version").click()
    expect(page.locator(".text")).to_have_text("mine!")
    assert zk.get_acl(path)[0] == RESTRICTED


def test_the_children_and_the_header_follow(page: Any, address: str, zk: Any, root: str) -> None:
    text = edit(page, address, root)
    text.fill("mine")
    zk.create(f"{root}/added")
    expect(page.locator(".children")).to_contain_text("added")
    expect(page.locator(".conflict")).to_have_count(0)
    zk.set(root, b"theirs")
    expect(page.locator(".summary")).to_contain_text("version 1")
    expect(page.locator(".summary")).to_contain_text("1 child")
    expect(page.locator(".conflict pre").first).to_have_text("theirs")
    zk.delete(f"{root}/added")
    expect(page.locator(".children")).to_have_count(0)
    expect(text).to_have_value("mine")
    expect(text).to_be_focused()
    page.locator(".actions").get_by_role("button", name="Delete").click()
    page.get_by_role("dialog").get_by_role("button", name="Delete").press("Enter")
    expect(page.get_by_role("heading", name="/", exact=True)).to_be_visible()
    assert zk.exists(root) is None


def test_a_failed_read_leaves_the_editor_open(page: Any, address: str, zk: Any, root: str) -> None:
    text = edit(page, address, root)
    text.fill("mine")
    page.route(ZNODE, lambda route: route.abort())
    try:
        with page.expect_event("requestfailed", lambda request: ZNODE.search(request.url)):
            zk.create(f"{root}/added")
        expect(page.locator(".znode")).not_to_have_attribute("aria-busy", "true")
    finally:
        page.unroute(ZNODE)
    expect(text).to_be_focused()


@pytest.mark.parametrize("is_compressed_now", [False, True])
def test_overwriting_keeps_the_compression_of_the_replaced_data(
    page: Any, address: str, zk: Any, root: str, is_compressed_now: bool
) -> None:
    zk.set(root, b"first" if is_compressed_now else gzip.compress(b"first"))
    edit(page, address, root).fill("mine")
    zk.set(root, gzip.compress(b"theirs") if is_compressed_now else b"theirs")
    page.get_by_role("button", name="Overwrite with my version").click()
    expect(page.locator(".text")).to_have_text("mine")
    stored = zk.get(root)[0]
    assert (gzip.decompress(stored) if is_compressed_now else stored) == b"mine"
