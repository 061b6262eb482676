"""The console in a real browser: a destructive dialog applies to what it shows, and warns of what it ends."""

from __future__ import annotations

import os
from contextlib import ExitStack
from typing import Any

import pytest

from coord import ACL, Id, Perms, blocking
from coord.console.deletions import PREVIEWED_MAX
from tests.integration.browser.console_thread import expect
from tests.integration.browser.test_editor import edit
from tests.integration.browser.test_interruptions import choose, open_import
from tests.integration.browser.test_recreated_znodes import (
    confirm,
    open_delete,
    open_delete_children,
    open_move,
)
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
    expect(warnings).to_contain_text([holder, f"unsaved changes to {root}/config"])
    confirm(page)
    expect(page.locator("dialog")).to_have_count(0)
    assert zk.exists(root) is None


def test_a_deletion_names_a_holder_beyond_its_preview(
    page: Any, address: str, hosts: str, zk: Any, root: str
) -> None:
    with zk.transaction() as transaction:
        transaction.create(f"{root}/orders")
        for number in range(PREVIEWED_MAX + 200):
            transaction.create(f"{root}/orders/{number}")
    holder = zk.create(f"{root}/orders/7/holder", ephemeral=True)
    dialog = page.get_by_role("dialog")
    with blocking.connect(hosts) as leader:
        leader.create(f"{root}/leader", ephemeral=True)
        open_delete(page, address, root)
        expect(dialog.get_by_role("note")).to_contain_text(f"{root}/leader")
        first_text = dialog.inner_text()
    confirm(page)
    expect(dialog.get_by_role("note")).to_contain_text(holder)
    assert zk.exists(holder) is not None
    assert "only a part" in first_text
    expect(dialog).not_to_contain_text("only a part")
    confirm(page)
    expect(page.locator("dialog")).to_have_count(0)
    assert zk.exists(root) is None


def test_a_deletion_names_the_holder_first(page: Any, address: str, hosts: str, zk: Any, root: str) -> None:
    owner = f"<b>worker</b>:{os.getpid()}"
    with ExitStack() as stack:
        for place in range(10):
            client = stack.enter_context(blocking.connect(hosts))
            path = f"{root}/lock/{99 - place:032}__lock__"
            client.create(path, owner.encode(), ephemeral=True, sequential=True, make_parents=True)
        open_delete(page, address, root)
        sessions = page.get_by_role("dialog").get_by_role("note").get_by_role("listitem")
        expect(sessions.first).to_contain_text(f"{root}/lock is held by {owner}")
        expect(sessions.nth(1)).to_contain_text(f"{root}/lock is awaited by")
        expect(sessions.last).to_have_text("and 2 more sessions")
        confirm(page)
        expect(page.locator("dialog")).to_have_count(0)
        assert zk.exists(root) is None


def test_sessions_that_take_turns_are_confirmed_once(
    page: Any, address: str, hosts: str, zk: Any, root: str
) -> None:
    path = zk.create(f"{root}/turn", ephemeral=True)
    open_delete(page, address, root)
    warning = page.get_by_role("dialog").get_by_role("note")
    expect(warning).to_contain_text(path)
    zk.delete(path)
    with blocking.connect(hosts) as other:
        other.create(path, ephemeral=True)
        confirm(page)
        expect(warning).to_contain_text("1 session that was listed before")
    zk.create(path, ephemeral=True)
    confirm(page)
    expect(page.locator("dialog")).to_have_count(0)
    assert zk.exists(root) is None


@pytest.mark.parametrize("is_selected", [False, True])
def test_a_row_counts_its_whole_subtree(
    page: Any, address: str, zk: Any, root: str, is_selected: bool
) -> None:
    for name in "abc":
        zk.create(f"{root}/leader/below/{name}", make_parents=True)
    if is_selected:
        open_delete_children(page, address, f"{root}/leader")
    else:
        open_delete(page, address, root)
    expect(page.locator(".deletion-list")).to_have_text(f"{root}/leader with 4 below")


def test_a_deletion_explains_a_newer_version(page: Any, address: str, zk: Any, root: str) -> None:
    open_delete(page, address, root)
    dialog = page.get_by_role("dialog")
    expect(dialog).to_be_visible()
    zk.set(root, b"theirs")
    confirm(page)
    expect(dialog.get_by_role("alert")).to_contain_text("Close this dialog, and review the new data")
    dialog.get_by_role("button", name="Cancel").click()
    expect(page.get_by_role("main")).to_contain_text("theirs")
    page.get_by_role("button", name="Delete").click()
    confirm(page)
    expect(page.locator("dialog")).to_have_count(0)
    assert zk.exists(root) is None


def test_a_merge_needs_its_own_confirmation(page: Any, address: str, zk: Any, root: str) -> None:
    source, target = f"{root}/src", f"{root}/src-moved"
    for path in (f"{source}/new", f"{target}/old", f"{root}/other"):
        zk.create(path, make_parents=True)
    open_move(page, address, source)
    dialog = page.get_by_role("dialog")
    for _ in range(2):
        page.get_by_label("New path").press("Enter")
        expect(dialog.get_by_role("alert")).to_contain_text("already exists")
    assert zk.children(target) == ["old"]
    expect(dialog.get_by_role("note")).to_contain_text(
        f"children will be mixed, and {source} will be removed"
    )
    dialog.get_by_role("checkbox").check()
    page.get_by_label("New path").fill(f"{root}/other")  # the confirmation applies to one target
    confirm(page)
    expect(dialog.get_by_role("alert")).to_contain_text(f"{root}/other already exists")
    expect(dialog.get_by_role("checkbox")).not_to_be_checked()
    dialog.get_by_role("checkbox").check()
    dialog.get_by_role("button", name="Merge").click()
    expect(page.locator("dialog")).to_have_count(0)
    assert zk.children(f"{root}/other") == ["new"]
    assert zk.exists(source) is None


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
