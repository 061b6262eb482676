"""The console in a real browser: editing a znode's data while other clients change it."""

from __future__ import annotations

import gzip
import re
from typing import Any

from tests.integration.browser.console_thread import expect, row

ZNODE = re.compile(r"/api/znode\b")
"""the requests that read and write one"""


def hold(route: Any) -> None:
    """Leave a request pending. Playwright releases it when the route is removed."""


def edit(page: Any, address: str, path: str) -> Any:
    """Open the editor, and return its text field."""
    page.goto(f"{address}#/tree{path}")
    expect(page.get_by_role("heading", name=path, exact=True)).to_be_visible()
    page.get_by_role("button", name="Edit").click()
    return page.get_by_role("textbox", name="Data")


def test_an_edit_does_not_overwrite_what_others_wrote(page: Any, address: str, zk: Any, root: str) -> None:
    zk.set(root, b"first")
    page.goto(f"{address}#/tree{root}")
    page.get_by_role("button", name="Edit").click()
    page.get_by_role("textbox", name="Data").fill("mine")
    zk.set(root, b"theirs")
    expect(page.locator(".conflict pre").first).to_have_text("theirs")
    expect(page.locator(".conflict pre").last).to_have_text("mine")
    assert zk.get(root)[0] == b"theirs"
    page.get_by_role("button", name="Overwrite with my version").click()
    expect(page.locator(".text")).to_have_text("mine")
    assert zk.get(root)[0] == b"mine"


def test_an_edit_keeps_what_it_does_not_touch(page: Any, address: str, zk: Any, root: str) -> None:
    """A textarea drops carriage returns, and JavaScript rounds large numbers."""
    zk.set(root, b'{"id": 12345678901234567890,\r\n"a": [1.0, {}]}')
    page.goto(f"{address}#/tree{root}")
    expect(page.locator(".json-number").first).to_have_text("12345678901234567890")
    page.get_by_role("button", name="Edit").click()
    page.get_by_role("button", name="Format").click()
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("button", name="Edit")).to_be_visible()
    assert zk.get(root)[0] == (
        b'{\r\n  "id": 12345678901234567890,\r\n  "a": [\r\n    1.0,\r\n    {}\r\n  ]\r\n}'
    )


def test_only_the_buttons_of_a_conflict_write(page: Any, address: str, zk: Any, root: str) -> None:
    """The user may press Ctrl-S just as the conflict warning appears."""
    zk.set(root, b"first")
    text = edit(page, address, root)
    text.fill("mine")
    zk.set(root, b"theirs")
    expect(page.locator(".conflict")).to_contain_text("Another client changed this znode")
    text.press("Control+s")
    expect(page.get_by_role("button", name="Save", exact=True)).to_be_disabled()
    page.get_by_role("button", name="Discard my changes").click()
    expect(page.locator(".text")).to_have_text("theirs")
    assert zk.get(root)[1].version == 2


def test_a_deletion_is_a_conflict(page: Any, address: str, zk: Any, root: str) -> None:
    path = zk.create(f"{root}/a", b"first")
    text = edit(page, address, path)
    text.fill("mine")
    zk.delete(path)
    expect(page.locator(".conflict")).to_contain_text("This znode has been deleted")
    text.press("Control+s")
    # Whoever comes back finds the text again, too.
    page.goto(f"{address}#/tree{root}")
    expect(page.get_by_role("heading", name=root, exact=True)).to_be_visible()
    page.goto(f"{address}#/tree{path}")
    expect(page.get_by_role("textbox", name="Data")).to_have_value("mine")
    assert zk.exists(path) is None
    page.get_by_role("button", name="Recreate with my version").click()
    expect(page.locator(".text")).to_have_text("mine")
    assert zk.get(path)[0] == b"mine"


def test_a_recreated_znode_is_a_conflict(page: Any, address: str, zk: Any, root: str) -> None:
    """The recreated znode has the same version, and the page gets no event, because it shows another
    znode."""
    path = zk.create(f"{root}/a", b"first")
    edit(page, address, path).fill("mine")
    page.goto(f"{address}#/tree{root}")
    expect(page.get_by_role("heading", name=root, exact=True)).to_be_visible()
    zk.delete(path)
    zk.create(path, b"theirs")
    page.goto(f"{address}#/tree{path}")
    expect(page.locator(".conflict pre").first).to_have_text("theirs")
    page.get_by_role("button", name="Discard my changes").click()
    expect(page.locator(".text")).to_have_text("theirs")


def test_a_double_click_edits_that_place(page: Any, address: str, zk: Any, root: str) -> None:
    zk.set(root, b'{"host": "db1",\r\n"ports": [80, 443]}')
    page.goto(f"{address}#/tree{root}")
    page.locator(".json-number", has_text="80").dblclick()
    page.keyboard.type("80")
    page.keyboard.press("Control+s")
    expect(page.locator(".json-number").first).to_have_text("8080")
    page.get_by_role("button", name="Text", exact=True).click()
    text = page.locator(".text")
    place = text.bounding_box()
    text.dblclick(position={"x": 35, "y": place["height"] - 24})
    page.keyboard.type("!")
    expect(page.get_by_role("textbox", name="Data")).to_have_value('{"host": "db1",\n"ports!": [8080, 443]}')
    page.keyboard.press("Backspace")
    page.keyboard.press("Escape")


def test_a_draft_moves_with_its_znode(page: Any, address: str, zk: Any, root: str) -> None:
    zk.create(f"{root}/a/below", b"first", make_parents=True)
    for name in ("a/below", "a"):
        edit(page, address, f"{root}/{name}").fill(f"mine of {name}")
    page.get_by_role("button", name="More").click()
    page.get_by_role("menuitem", name="Move or rename").click()
    page.keyboard.type("b")
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name=f"{root}/b", exact=True)).to_be_visible()
    for path, name in {f"{root}/b": "a", f"{root}/b/below": "a/below"}.items():
        page.goto(f"{address}#/tree{path}")
        expect(page.get_by_role("heading", name=path, exact=True)).to_be_visible()
        text = page.get_by_role("textbox", name="Data")
        expect(text).to_have_value(f"mine of {name}")
        text.press("Control+s")
        expect(page.locator(".text")).to_have_text(f"mine of {name}")
        assert zk.get(path)[0] == f"mine of {name}".encode()


def test_what_is_typed_while_it_is_saved_stays(page: Any, address: str, zk: Any, root: str) -> None:
    text = edit(page, address, root)
    text.fill("one")
    page.route(ZNODE, hold)
    with page.expect_request(ZNODE):
        text.press("Control+s")
    text.press("Control+s")
    text.press_sequentially(" two")
    page.unroute(ZNODE)
    expect(page.get_by_text("Saved as version 1")).to_be_visible()
    expect(text).to_have_value("one two")
    text.press("Control+s")
    expect(page.locator(".text")).to_have_text("one two")
    assert zk.get(root)[0] == b"one two"
    assert zk.get(root)[1].version == 2


def test_keys_may_come_before_the_znode(page: Any, address: str, zk: Any, root: str) -> None:
    """A slow network, and a quick user."""
    zk.create(f"{root}/a", b"a")
    zk.create(f"{root}/b", b"b")
    page.goto(f"{address}#/tree{root}/a")
    expect(page.locator(".text")).to_have_text("a")
    page.route(ZNODE, hold)
    with page.expect_request(ZNODE):
        row(page, f"{root}/b").click()
        page.keyboard.press("e")
        page.keyboard.type("ut? that")
        page.keyboard.press("Control+s")
    page.unroute(ZNODE)
    expect(page.locator(".text")).to_have_text("but? that")
    assert zk.get(f"{root}/b")[0] == b"but? that"


def test_compressed_data_is_edited_as_text(page: Any, address: str, zk: Any, root: str) -> None:
    zk.set(root, gzip.compress(b"packed"))
    page.goto(f"{address}#/tree{root}")
    expect(page.locator(".text")).to_have_text("packed")
    page.locator(".text").dblclick()
    page.get_by_role("textbox", name="Data").fill("packed again")
    page.keyboard.press("Control+s")
    expect(page.locator(".text")).to_have_text("packed again")
    assert gzip.decompress(zk.get(root)[0]) == b"packed again"


def test_a_difference_in_a_long_line_is_visible(page: Any, address: str, zk: Any, root: str) -> None:
    start = "x" * 660
    zk.set(root, f"same\n{start} first".encode())
    edit(page, address, root).fill(f"added\nsame\n{start} mine")
    zk.set(root, f"same\n{start} theirs".encode())
    differences = [
        re.compile(r"^… x{59} theirs$", re.MULTILINE),
        "added",
        re.compile(r"^… x{59} mine$", re.MULTILINE),
    ]
    expect(page.locator(".conflict .differs")).to_have_text(differences)
