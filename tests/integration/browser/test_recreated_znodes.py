"""The console in a real browser: a dialog does not act on a znode that was recreated after it opened."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from tests.integration.browser.console_thread import expect


def open_delete(page: Any, address: str, path: str) -> None:
    page.goto(f"{address}#/tree{path}")
    page.get_by_role("button", name="Delete").click()


def open_delete_children(page: Any, address: str, path: str) -> None:
    page.goto(f"{address}#/tree{path.removesuffix('/leader')}")
    page.get_by_label("Select leader").check()
    page.locator(".selection-bar").get_by_role("button", name="Delete").click()


def open_acl(page: Any, address: str, path: str) -> None:
    page.goto(f"{address}#/tree{path}")
    page.get_by_role("button", name="Change", exact=True).click()


def open_move(page: Any, address: str, path: str) -> None:
    page.goto(f"{address}#/tree{path}")
    page.get_by_role("button", name="More").click()
    page.get_by_role("menuitem", name="Move").click()
    page.get_by_label("New path").fill(f"{path}-moved")


def confirm(page: Any) -> None:
    page.locator("dialog [type=submit]").press("Enter")


@pytest.mark.parametrize("leaf", ["", "/child"], ids=["znode", "subtree"])
@pytest.mark.parametrize("open_dialog", [open_delete, open_delete_children, open_acl, open_move])
def test_a_dialog_keeps_a_recreated_znode(
    page: Any, address: str, zk: Any, root: str, open_dialog: Callable[[Any, str, str], None], leaf: str
) -> None:
    path = f"{root}/leader"
    zk.create(path + leaf, make_parents=True)
    open_dialog(page, address, path)
    expect(page.get_by_role("dialog")).to_be_visible()
    zk.delete_recursive(path)
    zk.create(path + leaf, make_parents=True)
    successor = zk.exists(path)
    confirm(page)
    expect(page.get_by_role("dialog")).to_contain_text(f"deleted and recreated {path}")
    assert zk.exists(path) == successor


def test_a_new_sibling_does_not_prevent_a_deletion(page: Any, address: str, zk: Any, root: str) -> None:
    path = zk.create(f"{root}/leader")
    open_delete_children(page, address, path)
    expect(page.get_by_role("dialog")).to_be_visible()
    zk.create(f"{root}/sibling")
    confirm(page)
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert zk.children(root) == ["sibling"]


def test_a_release_keeps_a_recreated_holder(page: Any, address: str, zk: Any, root: str) -> None:
    holder = zk.create(f"{root}/lock/{'0' * 32}__lock__0000000000", ephemeral=True, make_parents=True)
    page.goto(f"{address}#/locks")
    page.locator(".lock", has_text=root).get_by_role("button", name="Release").click()
    expect(page.get_by_role("dialog")).to_be_visible()
    zk.delete(holder)
    zk.create(holder, ephemeral=True)
    confirm(page)
    expect(page.get_by_role("dialog")).to_contain_text("no longer holds the lock")
    assert zk.exists(holder) is not None
