"""The console in a real browser: an interrupted move, copy, import or deletion says how to finish it."""

from __future__ import annotations

import re
from typing import Any

import pytest

from coord import READ_ACL
from tests.integration.browser.console_thread import expect
from tests.integration.browser.test_recreated_znodes import confirm, open_delete, open_move
from tests.support.exports import READ_ONLY, export_with_one_child

DELETING = re.compile(r"/api/originals\b")


@pytest.fixture
def source(zk: Any, root: str) -> str:
    for name in "ab":
        zk.create(f"{root}/orders/{name}", b"paid", make_parents=True)
    return f"{root}/orders"


def choose(page: Any, address: str, path: str, item: str) -> None:
    """Choose an item of a znode's menu."""
    page.goto(f"{address}#/tree{path}")
    page.get_by_role("button", name="More").click()
    page.get_by_role("menuitem", name=item).click()


def open_import(page: Any, address: str, path: str, export: str) -> Any:
    with page.expect_file_chooser() as chooser:
        choose(page, address, path, "Import")
    chooser.value.set_files({"name": "a.jsonl", "mimeType": "", "buffer": export.encode()})
    dialog = page.get_by_role("dialog")
    dialog.get_by_role("textbox").fill(path)
    return dialog


def copy_for_a_move(page: Any, address: str, source: str) -> Any:
    """Start a move, and return the pending route of its request to delete the originals."""
    routes: list[Any] = []
    open_move(page, address, source)

    def keep(route: Any) -> None:
        routes.append(route)
        page.evaluate("window.isCopied = true")

    page.route(DELETING, keep, times=1)
    confirm(page)
    page.wait_for_function("() => window.isCopied")
    return routes[0]


def finish_move(page: Any, zk: Any, source: str, button: str = "Move the rest") -> None:
    page.get_by_role("button", name=button).click()
    expect(page.locator("dialog")).to_have_count(0)
    assert zk.exists(source) is None
    assert sorted(zk.children(f"{source}-moved")) == ["a", "b"]


@pytest.mark.parametrize("is_stopped", [True, False], ids=["stopped", "disconnected"])
@pytest.mark.parametrize("deleted", ["/b", ""], ids=["some deleted", "all deleted"])
def test_an_interrupted_move_names_the_complete_path(
    page: Any, address: str, zk: Any, source: str, is_stopped: bool, deleted: str
) -> None:
    route = copy_for_a_move(page, address, source)
    zk.delete_recursive(source + deleted)
    if is_stopped:
        page.get_by_role("button", name="Stop").click()
    route.abort()
    expect(page.locator(".form-error")).to_contain_text(f"Do not delete {source}-moved: it has all the data")
    if deleted:
        finish_move(page, zk, source)
    else:
        confirm(page)
        expect(page.locator(".form-error")).to_contain_text("It was already moved or deleted")


def test_a_move_keeps_all_originals_if_one_has_changed(page: Any, address: str, zk: Any, source: str) -> None:
    fail_at_a_difference(page, address, zk, source)
    error = page.locator(".form-error")
    expect(error).to_contain_text(f"{source}/a and {source}-moved/a have different data")
    expect(error).to_contain_text(f"Delete neither {source} nor {source}-moved")
    assert sorted(zk.children(source)) == ["a", "b"]
    zk.set(f"{source}-moved/a", b"refunded")
    finish_move(page, zk, source)


def test_a_move_is_finished_in_a_new_dialog(page: Any, address: str, zk: Any, source: str) -> None:
    zk.create(f"{source}-moved/b", b"paid", make_parents=True)
    zk.delete(f"{source}/b")
    open_move(page, address, source)
    confirm(page)
    expect(page.locator(".form-error")).to_contain_text("it may have the only copy of some znodes")
    assert zk.children(f"{source}-moved") == ["b"]
    page.get_by_role("dialog").get_by_role("checkbox").check()
    finish_move(page, zk, source, "Merge")


@pytest.mark.parametrize("item", ["Copy", "Move"])
def test_an_attempt_without_an_answer_calls_no_path_complete(
    page: Any, address: str, source: str, item: str
) -> None:
    choose(page, address, source, item)
    page.get_by_label("New path").fill(f"{source}-moved")
    page.route(re.compile(r"/api/copy\b"), lambda route: None, times=1)
    confirm(page)
    page.get_by_role("button", name="Stop").click()
    expect(page.locator(".form-error")).to_contain_text(f"Delete neither {source} nor {source}-moved")


def fail_at_a_difference(page: Any, address: str, zk: Any, source: str) -> None:
    route = copy_for_a_move(page, address, source)
    zk.set(f"{source}/a", b"refunded")
    route.continue_()
    expect(page.locator(".form-error")).to_contain_text("have different data")


def test_a_resumed_move_does_not_call_the_source_complete(
    page: Any, address: str, zk: Any, source: str
) -> None:
    fail_at_a_difference(page, address, zk, source)
    zk.delete(f"{source}/b")  # as another user's move
    confirm(page)
    expect(page.locator(".form-error")).to_contain_text(f"Delete neither {source} nor {source}-moved")


@pytest.mark.parametrize("resumes", [True, False])
def test_a_move_that_another_user_has_finished_offers_no_rest(
    page: Any, address: str, zk: Any, source: str, resumes: bool
) -> None:
    if resumes:
        fail_at_a_difference(page, address, zk, source)
    else:
        open_move(page, address, source)
        zk.create(f"{source}-moved")
    zk.delete_recursive(source)
    confirm(page)
    expect(page.locator(".form-error")).to_contain_text("It was already moved or deleted")
    expect(page.locator(".form-error")).not_to_contain_text("Move the rest")


def test_a_failed_import_explains_its_acl_entries(page: Any, address: str, root: str) -> None:
    dialog = open_import(page, address, root, export_with_one_child(READ_ONLY, is_valid=False))
    dialog.get_by_role("textbox").fill(f"{root}/new")
    confirm(page)
    for text in ("1 of 2 znodes was imported", "choose “Skip it”", "ACL entry for the user coord-import"):
        expect(dialog.get_by_role("alert")).to_contain_text(text)


def test_a_failed_deletion_says_how_far_it_got(page: Any, address: str, zk: Any, source: str) -> None:
    zk.create(f"{source}/b/below")
    zk.set_acl(source, READ_ACL)
    open_delete(page, address, source)
    confirm(page)
    expect(page.locator(".form-error")).to_contain_text("1 of 4 znodes was deleted")
    expect(page.locator("dialog [type=submit]")).to_have_text("Delete the rest")
