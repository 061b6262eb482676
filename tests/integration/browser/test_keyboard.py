"""The console in a real browser: keyboard focus and shortcuts."""

from __future__ import annotations

from typing import Any

from tests.integration.browser.console_thread import expect, row
from tests.integration.browser.questions import Questions

GUID = "0" * 32


def test_the_focus_returns_to_where_it_was(page: Any, address: str, zk: Any, root: str) -> None:
    zk.set(root, b"text")
    zk.create(f"{root}/a")
    page.goto(f"{address}#/tree{root}")
    tree, dialog = page.get_by_role("tree"), page.get_by_role("dialog")
    expect(page.locator(".text")).to_be_visible()
    expect(tree).to_be_focused()
    page.keyboard.press("e")
    page.keyboard.type("a ")
    page.keyboard.press("Control+s")
    expect(page.locator(".text")).to_have_text("a text")
    expect(tree).to_be_focused()

    # The cards are drawn again after a change.
    page.get_by_role("button", name="Edit").press("Enter")
    page.keyboard.type("b ")
    page.keyboard.press("Control+s")
    expect(page.locator(".text")).to_have_text("b a text")
    expect(page.get_by_role("button", name="Edit")).to_be_focused()
    page.keyboard.press("Enter")
    page.keyboard.press("Shift+Tab")
    expect(page.get_by_role("button", name="Save", exact=True)).to_be_focused()
    page.keyboard.press("Escape")
    expect(page.get_by_role("button", name="Edit")).to_be_focused()
    page.get_by_role("button", name="Change").press("Enter")
    dialog.get_by_role("button", name="Add").press("Enter")
    expect(dialog.get_by_role("textbox", name="Name")).to_be_focused()
    dialog.get_by_role("button", name="Remove").last.press("Enter")
    dialog.get_by_label("create children").uncheck()
    page.keyboard.press("Control+Enter")
    expect(page.get_by_text(f"Changed the ACL of {root}")).to_be_visible()
    expect(page.locator(".access")).to_contain_text("delete children and change")
    expect(page.get_by_role("button", name="Change")).to_be_focused()

    # Whoever goes elsewhere begins there.
    page.get_by_role("link", name="a", exact=True).press("Enter")
    expect(row(page, f"{root}/a")).to_have_attribute("aria-selected", "true")
    expect(tree).to_be_focused()
    page.keyboard.press("2")
    expect(page.get_by_role("heading", name="Locks")).to_be_visible()
    expect(page.locator(".page")).to_be_focused()
    page.keyboard.press("t")
    expect(row(page, f"{root}/a")).to_have_attribute("aria-selected", "true")
    expect(tree).to_be_focused()


def test_the_delete_key_applies_to_the_selected_children(page: Any, address: str, zk: Any, root: str) -> None:
    """Also after a look at one of them."""
    for name in "abcde":
        zk.create(f"{root}/{name}")
    page.goto(f"{address}#/tree{root}")
    place = page.get_by_label("Select e").bounding_box()
    page.get_by_label("Select b").press("Space")
    page.get_by_label("Select c").press("Space")
    assert page.get_by_label("Select e").bounding_box() == place
    page.get_by_role("link", name="d", exact=True).click()
    expect(page.get_by_role("heading", name=f"{root}/d", exact=True)).to_be_visible()
    page.go_back()
    expect(page.get_by_label("Select b")).to_be_checked()
    dialog = page.get_by_role("dialog")
    page.get_by_label("Select c").press("Delete")
    expect(dialog.get_by_role("heading")).to_have_text("Delete 2 children")
    page.keyboard.press("Enter")
    expect(page.locator(".children a")).to_have_text(["a", "d", "e"])
    expect(page.get_by_role("tree")).to_be_focused()
    page.keyboard.press("Delete")
    expect(dialog).to_contain_text(f"{root} and 3 descendants will be deleted")
    page.keyboard.press("Escape")
    page.get_by_label("Select a").check()
    page.get_by_role("button", name="Delete").first.click()  # that of the znode, at the top
    expect(dialog).to_contain_text(f"1 child of {root} will be deleted")


def test_a_lock_is_released_by_keyboard(page: Any, address: str, hosts: str, zk: Any, root: str) -> None:
    """Nobody releases the next holder's by pressing Enter once more."""
    zk.create(f"{root}/lock/{GUID}__lock__0000000001", b"first", ephemeral=True, make_parents=True)
    zk.create(f"{root}/lock/{GUID}__lock__0000000002", b"second", ephemeral=True)
    page.goto(f"{address}#/locks")
    card = page.locator(".lock", has_text=root)
    expect(card.locator(".holder")).to_contain_text("holding · requested just now")
    card.get_by_role("button", name="Release").press("Enter")
    page.keyboard.press("Enter")
    expect(card.locator(".holder")).to_contain_text("second")
    expect(page.locator(".page")).to_be_focused()


def test_invalid_json_is_saved_only_after_confirmation(
    page: Any, address: str, zk: Any, root: str, questions: Questions
) -> None:
    page.goto(f"{address}#/tree{root}")
    expect(page.get_by_role("heading", name=root, exact=True)).to_be_visible()
    questions.answer = False
    page.keyboard.press("n")
    page.keyboard.type("a")
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Data").fill('{"ttl": 60,}')
    page.keyboard.press("Control+s")
    expect(dialog).to_contain_text("The znode was not created.")
    assert "Line 1, column 12: expected a key in quotes" in questions.asked[0]
    questions.answer = True
    page.keyboard.press("Control+s")
    expect(page.get_by_role("heading", name=f"{root}/a", exact=True)).to_be_visible()
    assert zk.get(f"{root}/a")[0] == b'{"ttl": 60,}'

    # A double-click on "Edit" ends on "Save", which appears there.
    page.get_by_role("button", name="Edit").dblclick()
    text = page.get_by_role("textbox", name="Data")
    expect(page.locator(".code-error")).to_be_visible()
    page.keyboard.press("Control+s")  # nothing has changed
    expect(text).to_have_count(0)
    assert zk.exists(f"{root}/a").version == 0
    page.keyboard.press("e")
    questions.answer = False
    text.fill('{"ttl": 61,}')
    text.press("Control+s")
    assert len(questions.asked) == 3
    expect(text).to_be_focused()
    questions.answer = True
    text.press("Control+s")
    expect(page.locator(".text")).to_have_text('{"ttl": 61,}')


def test_a_place_in_the_data_is_found_and_shown(page: Any, address: str, zk: Any, root: str) -> None:
    zk.create(f"{root}/a", f'{{"port": 1, "key": "{root[1:]}"}}'.encode())
    page.goto(f"{address}#/tree/")
    expect(page.get_by_role("heading", name="/", exact=True)).to_be_visible()
    page.keyboard.press("/")
    page.keyboard.type(f'"{root[1:]}"')
    expect(page.get_by_role("dialog")).to_contain_text("names only")
    page.keyboard.press("Enter")  # it leads nowhere, also later
    page.keyboard.press("Tab")
    page.keyboard.press("Space")
    expect(page.locator("#found")).to_contain_text('"port": 1')
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name=f"{root}/a", exact=True)).to_be_visible()
    expect(page.get_by_role("tree")).to_be_focused()


def test_letters_choose_an_order_in_the_sort_menu(page: Any, address: str, zk: Any, root: str) -> None:
    for name in "abcd":
        zk.create(f"{root}/{name}")
    page.goto(f"{address}#/tree{root}")
    order = page.get_by_label("Order of the children")
    expect(order).to_be_visible()
    order.press("n")
    expect(order).to_have_value("newest")
    expect(page.get_by_role("dialog")).to_have_count(0)
