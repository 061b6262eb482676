"""The console in a real browser: a destructive dialog applies to what it shows, and warns of what it ends."""

from __future__ import annotations

from typing import Any

import pytest

from coord import ACL, Id, Perms
from tests.integration.browser.console_thread import expect
from tests.integration.browser.test_editor import edit
from tests.integration.browser.test_interruptions import choose, open_import
from tests.integration.browser.test_recreated_znodes import confirm, open_delete
from tests.support.exports import READ_ONLY, export_with_one_child

OPEN = {**READ_ONLY, "perms": "cdrwa"}


def test_a_deletion_shows_a_new_child_first(page: Any, address: str, zk: Any, root: str) -> None:
    zk.create(f"{root}/old")
    open_delete(page, address, root)
    listed = page.locator(".deletion-list")
    expect(listed).to_have_text(f"{root}/old")
    zk.delete(f"{root}/old")
    zk.create(f"{root}/new/below", make_parents=True)
    confirm(page)
    expect(listed).to_have_text(f"{root}/new with 1 below")
    page.get_by_role("button", name="Delete 3 znodes").click()
    expect(page.locator("dialog")).to_have_count(0)
    assert zk.exists(root) is None


@pytest.mark.parametrize("repetition", ["double click", "held key"])
def test_a_repetition_does_not_confirm_a_new_list(
    page: Any, address: str, zk: Any, root: str, repetition: str
) -> None:
    open_delete(page, address, root)
    dialog = page.get_by_role("dialog")
    submit = dialog.locator("[type=submit]")
    expect(submit).to_be_focused()
    zk.create(f"{root}/new")
    page.keyboard.down("Enter")
    expect(dialog.get_by_role("alert")).to_contain_text(f"has created {root}/new")
    dialog.evaluate("dialog => dialog.addEventListener('submit', () => (window.isSubmitted = true))")
    if repetition == "held key":
        page.keyboard.down("Enter")
    else:
        submit.hover()
        page.mouse.down(click_count=2)
        page.mouse.up(click_count=2)
    page.keyboard.up("Enter")
    assert page.evaluate("window.isSubmitted") is None


def test_a_deletion_warns_of_holders_and_unsaved_edits(page: Any, address: str, zk: Any, root: str) -> None:
    holder = zk.create(f"{root}/lock/holder", ephemeral=True, make_parents=True)
    edit(page, address, zk.create(f"{root}/config")).fill("unsaved")
    page.goto(f"{address}#/tree{root}")
    expect(page.get_by_role("heading", name=root, exact=True)).to_be_visible()
    page.get_by_role("button", name="Delete").click()
    warnings = page.get_by_role("dialog").get_by_role("note")
    expect(warnings).to_contain_text([f"live session: {holder}", f"unsaved changes to {root}/config"])
    confirm(page)
    expect(page.locator("dialog")).to_have_count(0)
    assert zk.exists(root) is None


def test_the_deletion_of_a_built_in_znode_is_not_offered(page: Any, address: str) -> None:
    page.goto(f"{address}#/tree/zookeeper/quota")
    expect(page.get_by_role("button", name="Delete")).to_be_disabled()


def test_an_import_shows_what_it_replaces(page: Any, address: str, zk: Any, root: str) -> None:
    zk.set(root, b"precious")
    dialog = open_import(page, address, root, export_with_one_child(OPEN))
    dialog.get_by_role("combobox").select_option("replace")
    confirm(page)
    expect(dialog).to_contain_text(f"The data and ACL of {root} will be replaced")
    zk.create(f"{root}/child", b"theirs", ephemeral=True)
    dialog.get_by_role("button", name="Import and replace 1 znode").click()
    expect(dialog.get_by_role("note")).to_contain_text(f"live session: {root}/child")
    assert zk.get(root)[0] == b"precious"
    dialog.get_by_role("button", name="Import and replace 2 znodes").click()
    expect(page.locator("#notices")).to_contain_text("2 znodes replaced")
    assert zk.get(root)[0] == b""


def test_an_import_says_that_it_has_skipped_everything(page: Any, address: str, zk: Any, root: str) -> None:
    zk.create(f"{root}/child")
    dialog = open_import(page, address, root, export_with_one_child(OPEN))
    dialog.get_by_role("combobox").select_option("skip")
    confirm(page)
    expect(page.locator("#notices")).to_contain_text(f"No znode was imported to {root}: 2 existing znodes")


def test_an_export_names_an_unreadable_child(page: Any, address: str, zk: Any, root: str) -> None:
    zk.create(f"{root}/private", acl=[ACL(Perms.ALL, Id("digest", "ann:hash"))])
    choose(page, address, root, "Export")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text(f"{root}/private")
