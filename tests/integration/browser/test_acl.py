"""The console in a real browser: editing ACLs."""

from __future__ import annotations

from typing import Any

from coord import ACL, Perms
from coord.wire.records import ANYONE
from tests.integration.browser.console_thread import expect
from tests.integration.browser.questions import Questions
from tests.integration.browser.test_editor import edit


def test_it_asks_before_it_locks_its_user_out(
    page: Any, address: str, zk: Any, root: str, questions: Questions
) -> None:
    page.goto(f"{address}#/tree{root}")
    page.get_by_role("button", name="Change").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Who", exact=True).select_option("User")
    dialog.get_by_role("button", name="Save").click()
    expect(dialog).to_contain_text("User needs a name.")
    dialog.get_by_role("textbox", name="Name").fill("ann")
    dialog.get_by_label("Password", exact=True).fill("secret")
    questions.answer = False
    dialog.get_by_role("button", name="Save").click()
    expect(dialog).to_contain_text("With this ACL, you could no longer read this znode or change its ACL.")
    assert zk.exists(root).aversion == 0
    questions.answer = True
    dialog.get_by_role("button", name="Save").click()
    expect(page.locator(".znode")).to_contain_text("You do not have permission to read this znode.")
    assert len(questions.asked) == 2


def test_an_acl_is_applied_to_descendants(page: Any, address: str, zk: Any, root: str) -> None:
    zk.create(f"{root}/a/b", make_parents=True)
    page.goto(f"{address}#/tree{root}")
    page.get_by_role("button", name="Change").click()
    page.get_by_label("create children").uncheck()
    page.get_by_label("Apply to all descendants").check()
    page.get_by_role("dialog").get_by_role("button", name="Save").click()
    expect(page.locator(".access")).to_contain_text("can read, write, delete children and change the ACL")
    assert zk.get_acl(f"{root}/a/b")[0] == zk.get_acl(root)[0]


def test_the_card_follows_a_change_of_the_acl(page: Any, address: str, zk: Any, root: str) -> None:
    path = zk.create(f"{root}/guarded")
    page.goto(f"{address}#/tree{path}")
    expect(page.locator(".access")).to_contain_text("all permissions")
    zk.set(path, b"watched")
    expect(page.locator(".znode")).to_contain_text("watched")
    zk.set_acl(path, [ACL(Perms.READ | Perms.ADMIN, ANYONE)])
    expect(page.locator(".access")).to_contain_text("can read and change the ACL")
    zk.set_acl(path, [ACL(Perms.ADMIN, ANYONE)])
    expect(page.locator(".znode")).to_contain_text("You do not have permission to read this znode.")
    zk.set_acl(path, [ACL(Perms.ALL, ANYONE)])
    expect(page.locator(".access")).to_contain_text("all permissions")
    zk.set(path, b"still live")
    expect(page.locator(".znode")).to_contain_text("still live")


def test_the_card_follows_during_an_edit(page: Any, address: str, zk: Any, root: str) -> None:
    field = edit(page, address, root)
    field.fill("unsaved")
    zk.set_acl(root, [ACL(Perms.READ | Perms.WRITE, ANYONE)])
    expect(page.locator(".access")).to_contain_text("can read and write")
    expect(field).to_have_value("unsaved")
