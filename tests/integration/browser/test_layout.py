"""The console in a real browser: the layout on wide and narrow screens."""

from __future__ import annotations

from typing import Any

from tests.integration.browser.console_thread import NARROW, WIDE, expect


def test_children_are_aligned_in_columns(page: Any, address: str, zk: Any, root: str) -> None:
    """The columns stay aligned even if the times differ in length."""
    page.goto(f"{address}#/tree/")
    expect(page.locator(".children")).to_contain_text(root[1:])
    cells = page.locator(".children li > :nth-child(2)").all()
    assert len(cells) > 1
    assert len({cell.bounding_box()["x"] for cell in cells}) == 1


def test_the_message_for_no_locks_is_centered(page: Any, address: str) -> None:
    page.goto(f"{address}#/locks")
    box = page.get_by_text("found no locks").bounding_box()
    assert abs(box["x"] + box["width"] / 2 - WIDE["width"] / 2) < 20


def test_nothing_is_wider_than_a_phone(page: Any, address: str, zk: Any, root: str) -> None:
    zk.set(root, b'{"key": "' + b"a long text " * 20 + b'"}')
    for name in ("a", "b", "c", "d" * 60):
        zk.create(f"{root}/{name}", b"x" * 300)
    page.set_viewport_size(NARROW)
    page.goto(f"{address}#/tree{root}")
    expect(page.locator(".children a")).to_have_count(4)

    def is_too_wide() -> bool:
        return page.evaluate("""() => [...document.querySelectorAll("main *, dialog *")].some(
            (one) => one.getBoundingClientRect().right > innerWidth + 1 && !one.closest(".wide-table, .code")
        )""")

    assert not is_too_wide()
    page.get_by_label("Select a").check()
    page.get_by_role("button", name="Edit").click()
    expect(page.locator(".code-row").first).to_be_visible()
    assert not is_too_wide()
    page.get_by_role("button", name="Change").click()
    page.get_by_role("button", name="Add").click()
    assert not is_too_wide()


TARGETS = """() => {
    const targets = "a, button, input, select, textarea, summary, [role=option], [role=treeitem]";
    const hit = (one) => one?.closest("label")?.querySelector("input") ?? one?.closest(targets);
    return [...document.querySelectorAll(targets)].filter((one) => {
        const { x, y, width, height } = one.getBoundingClientRect();
        const at = (down) => hit(document.elementFromPoint(x + width / 2, y + height / 2 + down));
        return at(0) === one && (at(-19) !== one || at(19) !== one) && !one.closest(".json");
    }).map((one) => one.outerHTML);
}"""
"""Returns what is lower than 40 pixels, the least for a finger."""


def test_touch_targets_are_large_enough(page: Any, address: str, zk: Any, root: str) -> None:
    zk.set(root, b'{"key": [1, 2]}')
    for name in "abcde":
        zk.create(f"{root}/{name}", b"data")
    context = page.context.browser.new_context(
        viewport={"width": 360, "height": 1400}, has_touch=True, is_mobile=True
    )
    phone = context.new_page()
    phone.goto(f"{address}#/tree{root}")
    dialog = phone.locator("dialog")
    expect(phone.locator(".json")).to_be_visible()
    expect(phone.locator(".children a")).to_have_count(5)
    assert phone.evaluate(TARGETS) == []
    for name in ("New", "Change", "Search"):
        phone.get_by_role("button", name=name).tap()
        expect(dialog).to_be_visible()
        assert phone.evaluate(TARGETS) == []
        assert dialog.evaluate("box => box.scrollWidth - box.clientWidth") == 0
        dialog.get_by_role("button", name="Close").tap()
    # Beside the box is still the box; the rest of the row leads to the child.
    row = phone.get_by_role("listitem").filter(has_text="b").last
    row.tap(position={"x": 36, "y": 10})
    expect(phone.get_by_label("Select b")).to_be_checked()
    row.tap(position={"x": 250, "y": 5})
    expect(phone.get_by_role("heading", name=f"{root}/b")).to_be_visible()
    phone.get_by_role("link", name="Back to the tree").tap()
    expect(phone.get_by_role("treeitem", name="b", exact=True)).to_be_in_viewport()
    context.close()


def test_a_text_that_is_too_large(page: Any, address: str, root: str) -> None:
    page.goto(f"{address}#/tree{root}")
    page.get_by_role("button", name="Edit").click()
    page.get_by_role("textbox", name="Data").fill("x" * 1_200_000)
    page.get_by_role("button", name="Save").click()
    expect(page.locator(".notice-bad")).to_contain_text("probably too large: it has 1.2 MB")
    page.get_by_role("textbox", name="Data").fill("")
    page.get_by_role("button", name="Cancel").click()
