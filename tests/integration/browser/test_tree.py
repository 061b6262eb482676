"""The console in a real browser: the tree, and a znode."""

from __future__ import annotations

from typing import Any

import pytest

from coord import CREATOR_ACL, blocking
from tests.integration.browser.console_thread import NARROW, console_in_thread, expect, row
from tests.integration.browser.questions import Questions


def test_markup_in_names_and_data_stays_text(page: Any, address: str, zk: Any, root: str) -> None:
    name, data = "<img src=x onerror=alert(1)>", "<script>alert(2)</script><b>bold"
    zk.create(f"{root}/{name}", data.encode())
    page.goto(f"{address}#/tree{root}/{name}")
    expect(row(page, f"{root}/{name}")).to_be_visible()
    expect(page.locator(".text")).to_have_text(data)
    assert page.locator("main b, main script, main img").count() == 0


def test_changes_appear_by_themselves(page: Any, address: str, zk: Any, root: str) -> None:
    zk.create(f"{root}/one", b"before")
    page.goto(f"{address}#/tree{root}/one")
    expect(page.locator(".text")).to_have_text("before")
    zk.set(f"{root}/one", b"after")
    expect(page.locator(".text")).to_have_text("after")
    zk.create(f"{root}/two")
    expect(row(page, f"{root}/two")).to_be_visible()
    zk.delete(f"{root}/two")
    expect(row(page, f"{root}/two")).to_have_count(0)
    zk.delete(f"{root}/one")
    expect(page.locator(".znode")).to_contain_text("This znode does not exist")
    zk.create(f"{root}/one", b"again")
    expect(page.locator(".text")).to_have_text("again")


def test_the_scroll_position_survives_insertions(page: Any, address: str, zk: Any, root: str) -> None:
    """A thousand znodes are created above it."""
    for number in range(100):
        zk.create(f"{root}/m{number:03}")
    page.goto(f"{address}#/tree{root}/m070")
    expect(row(page, f"{root}/m070")).to_be_in_viewport()
    place = row(page, f"{root}/m070").bounding_box()["y"]
    with zk.transaction() as transaction:
        for number in range(1000):
            transaction.create(f"{root}/a{number:04}")
    expect(row(page, f"{root}/m070")).to_have_attribute("aria-setsize", "1100")
    assert row(page, f"{root}/m070").bounding_box()["y"] == place


def test_create_and_delete(page: Any, address: str, zk: Any, root: str) -> None:
    page.goto(f"{address}#/tree{root}")
    page.get_by_role("button", name="New").click()
    page.get_by_label("Name").fill("/a/b")
    page.get_by_role("button", name="Create").click()
    expect(page.get_by_role("alert")).to_contain_text(f"The path must be under {root}.")
    page.get_by_label("Name").fill(f"{root}/a/b")
    page.get_by_role("button", name="Create").click()
    expect(row(page, f"{root}/a/b")).to_have_attribute("aria-selected", "true")
    page.goto(f"{address}#/tree{root}/a")
    expect(page.get_by_role("heading", name=f"{root}/a", exact=True)).to_be_visible()
    page.get_by_role("button", name="Delete").click()
    expect(page.locator("dialog")).to_contain_text(f"{root}/a and 1 descendant will be deleted")
    page.get_by_role("button", name="Delete 2 znodes").click()
    expect(page.locator("dialog")).to_have_count(0)
    expect(row(page, f"{root}/a")).to_have_count(0)
    assert zk.children(root) == []


def test_a_click_outside_a_dialog_discards_no_input(
    page: Any, address: str, root: str, questions: Questions
) -> None:
    page.goto(f"{address}#/tree{root}")
    page.get_by_role("button", name="New").click()
    page.mouse.click(5, 5)
    expect(page.locator("dialog")).to_have_count(0)
    page.get_by_role("button", name="New").click()
    page.get_by_role("textbox", name="Data").fill("a long text")
    questions.answer = False
    page.mouse.click(5, 5)
    page.keyboard.press("Escape")
    expect(page.get_by_role("textbox", name="Data")).to_have_value("a long text")
    questions.answer = True
    page.get_by_role("button", name="Cancel").click()
    expect(page.locator("dialog")).to_have_count(0)
    assert len(questions.asked) == 3


LATE_ANSWER = """async ([first, second]) => {
    const module = document.querySelector('link[href$="/znode/view.js"]').href;
    const { ZnodeView } = await import(module);
    const view = new ZnodeView({ writable: false, user: null });
    view.show(first);
    const late = view.read();
    view.show(second);
    clearTimeout(view.timer); // it would read again, and so give the late answer up
    await late;
    await view.read();
    return view.container.querySelector("h1").textContent;
}"""


def test_a_late_response_is_not_shown_with_the_next_znode(page: Any, address: str, root: str) -> None:
    page.goto(f"{address}#/tree{root}")
    assert page.evaluate(LATE_ANSWER, ["/zookeeper", root]) == root


def test_the_tree_can_be_operated_by_keyboard(page: Any, address: str, zk: Any, root: str) -> None:
    for name in ("a", "b", "b/c"):
        zk.create(f"{root}/{name}", name.encode())
    page.goto(f"{address}#/tree/")
    expect(page.get_by_role("heading", name="/", exact=True)).to_be_visible()
    page.keyboard.press("/")
    page.keyboard.type(f"{root}/b")
    page.keyboard.press("Enter")
    expect(row(page, f"{root}/b")).to_have_attribute("aria-selected", "true")
    page.keyboard.press("t")
    page.keyboard.press("ArrowRight")
    expect(row(page, f"{root}/b/c")).to_be_visible()
    page.keyboard.press("ArrowDown")
    expect(page.locator(".text")).to_have_text("b/c")
    page.keyboard.press("ArrowLeft")
    expect(row(page, f"{root}/b")).to_have_attribute("aria-selected", "true")
    page.keyboard.press("ArrowUp")
    expect(page.locator(".text")).to_have_text("a")
    page.keyboard.press("n")
    page.keyboard.type("new")
    page.keyboard.press("Enter")
    expect(row(page, f"{root}/a/new")).to_have_attribute("aria-selected", "true")
    page.keyboard.press("Delete")
    page.get_by_role("dialog").get_by_text("will be deleted").wait_for()
    page.keyboard.press("Enter")
    expect(row(page, f"{root}/a")).to_have_attribute("aria-selected", "true")
    assert zk.children(f"{root}/a") == []
    page.keyboard.press("m")
    expect(page.get_by_role("menu")).to_be_visible()


def test_a_narrow_screen_shows_one_thing_at_a_time(page: Any, address: str, zk: Any, root: str) -> None:
    zk.create(f"{root}/{'long-name-' * 20}", b"x" * 500)
    page.set_viewport_size(NARROW)
    page.goto(f"{address}#/tree{root}")  # a link from somebody else
    expect(page.get_by_role("heading", name=root)).to_be_visible()
    expect(page.get_by_role("tree")).to_be_hidden()
    page.get_by_role("link", name="Back to the tree").click()
    expect(page.get_by_role("tree")).to_be_visible()
    row(page, root).click()
    expect(page.get_by_role("heading", name=root)).to_be_visible()
    for view in ("Locks", "Members"):
        page.get_by_role("link", name=view).click()
        expect(page.locator("main h1")).to_be_visible()
        assert page.evaluate("document.documentElement.scrollWidth") == NARROW["width"]


def test_a_user_sees_what_is_private(page: Any, address: str, hosts: str, root: str) -> None:
    with blocking.connect(hosts, auth=[("digest", "ann:secret")]) as ann:
        ann.create(f"{root}/hers", b"private", acl=CREATOR_ACL)
    page.goto(f"{address}#/tree{root}/hers")
    for password in ("mistyped", "secret"):
        page.get_by_role("main").get_by_role("button", name="Log in").click()
        page.get_by_role("textbox", name="User").fill("ann")
        page.get_by_label("Password", exact=True).fill(password)
        page.locator("dialog").get_by_role("button", name="Log in").click()
        if password != "secret":
            expect(page.locator(".znode")).to_contain_text("or the password was wrong")
    expect(page.locator(".text")).to_have_text("private")
    expect(page.get_by_role("tree")).to_be_focused()


def test_without_writable_there_is_nothing_to_press(page: Any, hosts: str, zk: Any, root: str) -> None:
    zk.set(root, b"data")
    with console_in_thread(hosts) as address:
        page.goto(f"{address}#/tree{root}")
        expect(page.locator(".text")).to_have_text("data")
        for name in ("Edit", "New", "Delete", "Change"):
            expect(page.get_by_role("button", name=name)).to_have_count(0)


@pytest.mark.parametrize("name", ["zxid", "czxid", "constructor"])
def test_a_name_with_a_meaning_in_the_scripts_is_an_ordinary_name(
    page: Any, address: str, zk: Any, root: str, name: str
) -> None:
    child = zk.create(f"{root}/{name}/child", make_parents=True)
    page.goto(f"{address}#/tree{child}")
    expect(row(page, child)).to_be_visible()
    sibling = zk.create(f"{root}/a")
    expect(row(page, sibling)).to_be_visible()
    expect(row(page, child)).to_be_visible()
    zk.delete_recursive(f"{root}/{name}")
    expect(row(page, child)).to_have_count(0)
    expect(page.locator("[role=treeitem]:not([data-path])")).to_have_count(0)
