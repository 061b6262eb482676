"""The console in a real browser: dialogs, with double clicks and quick navigation."""

from __future__ import annotations

import re
from typing import Any

from tests.integration.browser.console_thread import expect
from tests.integration.browser.questions import Questions
from tests.integration.browser.test_editor import hold

COUNTING = re.compile(r"/api/below\b")
"""the requests that count what a deletion takes along"""


def test_a_deletion_opens_only_one_confirmation(page: Any, address: str, zk: Any, root: str) -> None:
    """A second question, below the first, would delete what is created after the first answer."""
    for name in ("a", "b", "c/below"):
        zk.create(f"{root}/{name}", make_parents=True)
    page.goto(f"{address}#/tree{root}")
    names, dialogs = page.locator(".children a"), page.locator("dialog")
    bar = page.locator(".selection-bar").get_by_role("button", name="Delete")
    for ask in (bar.dblclick, lambda: [page.keyboard.press("Delete") for _ in range(2)]):
        page.get_by_label("Select a").check()
        page.get_by_label("Select b").check()
        page.route(COUNTING, hold)  # a slow server
        ask()
        page.unroute(COUNTING)
        expect(dialogs).to_contain_text("2 children of")
        page.keyboard.press("Enter")
        expect(names).to_have_text(["c"])
        expect(dialogs).to_have_count(0)
        zk.create(f"{root}/a")
        zk.create(f"{root}/b")
        expect(names).to_have_text(["a", "b", "c"])
        expect(page.get_by_label("Select a")).not_to_be_checked()

    # The keys for the page mean nothing while a dialog is open, wherever one has clicked in it.
    page.get_by_role("link", name="c", exact=True).click()
    expect(page.get_by_role("heading", name=f"{root}/c", exact=True)).to_be_visible()
    page.get_by_role("button", name="Delete").dblclick()
    expect(dialogs).to_contain_text("1 descendant will be deleted")
    dialogs.get_by_text("This cannot be undone").click()
    page.keyboard.press("n")
    page.keyboard.press("Delete")
    expect(dialogs).to_have_count(1)
    page.keyboard.press("Escape")
    expect(dialogs).to_have_count(0)
    assert sorted(zk.children(root)) == ["a", "b", "c"]


def test_back_closes_a_dialog(page: Any, address: str, zk: Any, root: str, questions: Questions) -> None:
    """A dialog belongs to the view in which it was opened."""
    for name in "ab":
        zk.create(f"{root}/{name}")
    dialogs = page.locator("dialog")
    for name in "ab":
        page.goto(f"{address}#/tree{root}/{name}")
        expect(page.get_by_role("heading", name=f"{root}/{name}", exact=True)).to_be_visible()
    page.keyboard.press("Delete")
    expect(dialogs).to_be_visible()
    page.go_back()
    expect(page.get_by_role("heading", name=f"{root}/a", exact=True)).to_be_visible()
    expect(dialogs).to_have_count(0)
    page.go_forward()
    expect(page.get_by_role("heading", name=f"{root}/b", exact=True)).to_be_visible()
    page.keyboard.press("/")
    expect(dialogs).to_be_visible()
    page.go_back()
    expect(dialogs).to_have_count(0)
    page.go_forward()
    expect(page.get_by_role("heading", name=f"{root}/b", exact=True)).to_be_visible()

    # What is filled in is not lost unasked: the dialog stays, and so does its page.
    page.keyboard.press("n")
    dialogs.get_by_label("Name").fill("new")
    dialogs.get_by_label("Data").fill("a long text")
    questions.answer = False
    page.go_back()
    expect(page).to_have_url(f"{address}#/tree{root}/b")
    page.keyboard.press("Control+s")
    expect(page.get_by_role("heading", name=f"{root}/b/new", exact=True)).to_be_visible()
    assert questions.asked == ["Discard your input?"]


def test_a_double_click_opens_a_dialog(page: Any, address: str, zk: Any, root: str) -> None:
    """The second click lands on the dialog or on its backdrop."""
    page.goto(f"{address}#/tree{root}")
    dialogs = page.locator("dialog")
    for name in ("New", "Delete", "Change", "Search"):
        place = page.get_by_role("button", name=name).first.bounding_box()
        x, y = place["x"] + place["width"] / 2, place["y"] + place["height"] / 2
        page.mouse.click(x, y)
        expect(dialogs).to_be_visible()
        focused = page.evaluate_handle("document.activeElement")
        page.mouse.click(x + 1, y)
        expect(dialogs).to_be_visible()
        assert page.evaluate("one => one === document.activeElement", focused)
        page.mouse.click(5, 600)
        expect(dialogs).to_have_count(0)


def test_a_long_name_does_not_hide_the_text_of_a_dialog(page: Any, address: str, zk: Any, root: str) -> None:
    path = zk.create(f"{root}/{'x' * 300}")
    page.goto(f"{address}#/tree{path}")
    page.get_by_role("button", name="Delete").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text(f"{path} will be deleted")
    assert dialog.evaluate("dialog => dialog.scrollWidth <= dialog.clientWidth")
    expect(dialog.get_by_text("This cannot be undone")).to_be_in_viewport(ratio=1)
    expect(dialog.get_by_role("button", name="Close")).to_be_in_viewport(ratio=1)
