"""The console in a real browser: editing ACLs."""

from __future__ import annotations

import re
from typing import Any

from coord import ACL, OPEN_ACL, Perms
from coord.wire.records import ANYONE
from tests.integration.browser.console_thread import expect
from tests.integration.browser.questions import Questions
from tests.integration.browser.test_editor import edit

CUSTOM = [ACL(Perms.READ | Perms.ADMIN, ANYONE)]
NEW = [ACL(Perms.ALL & ~Perms.CREATE, ANYONE)]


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


def start_recursive_change(page: Any, address: str, root: str) -> Any:
    """Save `NEW` for the subtree, and return the dialog."""
    page.goto(f"{address}#/tree{root}")
    page.get_by_role("button", name="Change").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("create children").uncheck()
    dialog.get_by_label("Apply to all descendants").check()
    dialog.get_by_role("button", name="Save").click()
    return dialog


def test_custom_acls_need_their_own_confirmation(page: Any, address: str, zk: Any, root: str) -> None:
    shown = zk.create(f"{root}/<b>key", acl=CUSTOM)
    dialog = start_recursive_change(page, address, root)
    expect(dialog.get_by_role("note")).to_contain_text(f"1 znode has a custom ACL: {shown}.")
    expect(dialog).not_to_contain_text("--force")
    second = zk.create(f"{root}/second", acl=CUSTOM)
    dialog.get_by_role("button", name="Save").click()
    expect(dialog.get_by_role("note")).to_contain_text(f"2 znodes have a custom ACL: {shown}, {second}.")
    assert zk.exists(root).aversion == 0
    later = zk.create(f"{root}/later", acl=CUSTOM)
    dialog.get_by_label("Overwrite these ACLs").check()
    dialog.get_by_role("button", name="Save").click()
    expect(page.locator("#notices")).to_contain_text(f"got a custom ACL in the meantime: {later}")
    assert [zk.get_acl(path)[0] for path in (root, shown, second, later)] == [NEW, NEW, NEW, CUSTOM]


def test_an_edit_withdraws_the_confirmation(page: Any, address: str, zk: Any, root: str) -> None:
    shown = zk.create(f"{root}/key", acl=CUSTOM)
    dialog = start_recursive_change(page, address, root)
    dialog.get_by_label("Overwrite these ACLs").check()
    dialog.get_by_label("delete children").uncheck()
    dialog.get_by_role("button", name="Save").click()
    expect(dialog.get_by_label("Overwrite these ACLs")).not_to_be_checked()
    assert zk.get_acl(shown)[0] == CUSTOM


def test_a_stopped_change_can_be_finished(page: Any, address: str, zk: Any, root: str) -> None:
    for group in range(20):
        with zk.transaction() as transaction:
            transaction.create(f"{root}/{group}")
            for number in range(999):
                transaction.create(f"{root}/{group}/{number}")
    dialog = start_recursive_change(page, address, root)
    # The page clicks Stop itself, because a click from this process could come after the change has ended.
    page.wait_for_function(
        """() => {
            const dialog = document.querySelector("dialog");
            if (!/Setting ACLs: [1-9]/.test(dialog.textContent)) return false;
            [...dialog.querySelectorAll("button")].find((button) => button.textContent === "Stop").click();
            return true;
        }"""
    )
    expect(dialog).to_contain_text(re.compile(r"Stopped\..* At least [\d,]+ of 20,001 znodes were changed"))
    expect(dialog).to_contain_text("To change the rest, save again.")
    assert zk.get_acl(root)[0] == list(OPEN_ACL)
    dialog.get_by_role("button", name="Save").click()
    expect(dialog).to_have_count(0)
    assert [zk.get_acl(path)[0] for path in (root, f"{root}/9/998", f"{root}/19/998")] == [NEW] * 3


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
