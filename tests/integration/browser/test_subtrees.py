"""The console in a real browser: files, and whole subtrees."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest

from tests.integration.browser.console_thread import expect, row
from tests.integration.browser.questions import Questions

CHANGES = re.compile(r"/api/znode\b")


@pytest.fixture
def tree(zk: Any, root: str) -> str:
    zk.create(f"{root}/app/config/database", b'{"port": 5432}', make_parents=True)
    zk.create(f"{root}/app/config/key", bytes(range(256)))
    return f"{root}/app/config"


def test_binary_data_is_shown_saved_and_replaced(
    page: Any, address: str, zk: Any, tree: str, tmp_path: Path
) -> None:
    page.goto(f"{address}#/tree{tree}/key")
    expect(page.locator(".hex-row").nth(4)).to_contain_text("@ABCDEFG")
    with page.expect_download() as saved:
        page.get_by_role("button", name="Save the data as a file").click()
    assert saved.value.suggested_filename == "key"  # and not "key.txt"
    assert Path(saved.value.path()).read_bytes() == bytes(range(256))
    file = tmp_path / "new.key"
    file.write_bytes(b"\xff" * 900)
    with page.expect_file_chooser() as chooser:
        page.get_by_role("button", name="Replace the data with a file").click()
    chooser.value.set_files(file)
    expect(page.get_by_role("dialog")).to_contain_text(
        "(256 bytes) will be replaced with new.key (900 bytes)"
    )
    page.get_by_role("button", name="Replace", exact=True).click()
    expect(page.locator(".hex-row").first).to_contain_text("ff ff ff")
    expect(page.get_by_role("button", name="Replace the data with a file")).to_be_focused()
    assert zk.get(f"{tree}/key")[0] == b"\xff" * 900


def test_an_upload_replaces_nothing_that_others_wrote(
    page: Any, address: str, zk: Any, tree: str, tmp_path: Path
) -> None:
    page.goto(f"{address}#/tree{tree}/key")
    with page.expect_file_chooser() as chooser:
        page.get_by_role("button", name="Replace the data with a file").click()
    zk.set(f"{tree}/key", b"theirs")
    chooser.value.set_files({"name": "a", "mimeType": "", "buffer": b"mine"})
    page.get_by_role("button", name="Replace", exact=True).click()
    expect(page.get_by_role("dialog")).to_contain_text("Another client changed this znode")
    assert zk.get(f"{tree}/key")[0] == b"theirs"


def test_a_subtree_is_renamed_by_keyboard(page: Any, address: str, zk: Any, root: str, tree: str) -> None:
    page.goto(f"{address}#/tree{tree}")
    page.get_by_role("button", name="More").press("Enter")
    page.keyboard.press("ArrowDown")
    page.keyboard.press("Enter")
    page.keyboard.type("settings")
    page.keyboard.press("Enter")
    expect(row(page, f"{root}/app/settings")).to_have_attribute("aria-selected", "true")
    assert zk.children(f"{root}/app") == ["settings"]
    assert zk.get(f"{root}/app/settings/database")[0] == b'{"port": 5432}'


def test_a_subtree_is_exported_and_imported(
    page: Any, address: str, zk: Any, root: str, tree: str, tmp_path: Path
) -> None:
    page.goto(f"{address}#/tree{tree}")
    page.get_by_role("button", name="More").click()
    with page.expect_download() as saved:
        page.get_by_role("menuitem", name="Export").click()
    file = tmp_path / saved.value.suggested_filename
    saved.value.save_as(file)
    assert [json.loads(line).get("path") for line in file.read_text().splitlines()] == [
        *(tree, tree, f"{tree}/database", f"{tree}/key"),
        None,
    ]
    page.goto(f"{address}#/tree{root}")
    expect(page.get_by_role("heading", name=root, exact=True)).to_be_visible()
    page.get_by_role("button", name="More").click()
    with page.expect_file_chooser() as chooser:
        page.get_by_role("menuitem", name="Import").click()
    chooser.value.set_files(file)
    expect(page.get_by_role("dialog").get_by_role("textbox")).to_have_value(tree)
    page.get_by_role("dialog").get_by_role("textbox").fill(f"{root}/config")
    page.get_by_role("button", name="Import").click()
    expect(row(page, f"{root}/config")).to_have_attribute("aria-selected", "true")
    assert zk.get(f"{root}/config/key")[0] == bytes(range(256))


def test_a_long_deletion_shows_its_progress(
    page: Any, address: str, zk: Any, root: str, questions: Questions
) -> None:
    with zk.transaction() as transaction:
        for number in range(3000):
            transaction.create(f"{root}/job-{number}")
    page.goto(f"{address}#/tree{root}")
    page.get_by_role("button", name="Delete").click()
    expect(page.get_by_role("dialog")).to_be_visible()
    page.evaluate("""() => {
        const state = document.querySelector(".progress span");
        window.told = [];
        new MutationObserver(() => window.told.push(state.textContent)).observe(state, { childList: true });
    }""")
    page.get_by_role("button", name="Delete 3,001 znodes").click()
    expect(page.locator("dialog")).to_have_count(0)
    told = page.evaluate("window.told")
    assert "Deleting: 0 of 3,001" in told
    assert zk.exists(root) is None


def test_a_long_change_is_stopped(page: Any, address: str, zk: Any, tree: str) -> None:
    page.goto(f"{address}#/tree{tree}")
    page.get_by_role("button", name="Delete").click()
    waiting: list[Any] = []
    page.route(CHANGES, lambda route: waiting.append(route))  # it takes forever
    page.get_by_role("button", name="Delete 3 znodes").click()
    page.keyboard.press("Escape")
    page.get_by_role("button", name="Stop").click()
    expect(page.get_by_role("dialog")).to_contain_text(
        "Stopped. Changes that were already made have not been undone."
    )
    for request in waiting:
        request.abort()  # or `unroute` sends it to the server
    page.unroute(CHANGES)
    page.get_by_role("button", name="Delete the rest").click()
    expect(page.locator("dialog")).to_have_count(0)
    assert zk.exists(tree) is None


def test_wrong_files_and_paths_are_explained(page: Any, address: str, zk: Any, root: str, tree: str) -> None:
    page.goto(f"{address}#/tree{tree}")
    page.get_by_role("button", name="More").click()
    with page.expect_file_chooser() as chooser:
        page.get_by_role("menuitem", name="Import").click()
    chooser.value.set_files({"name": "notes.txt", "mimeType": "", "buffer": b"no export"})
    page.get_by_role("button", name="Import", exact=True).click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("The file is not a valid export")
    dialog.get_by_role("button", name="Cancel").click()
    page.get_by_role("button", name="More").click()
    page.get_by_role("menuitem", name="Copy").click()
    for path, why in {
        "config": "Invalid path: it must start with '/'.",
        f"{tree}/a": f"To: expected a path outside {tree}.",
        root: "The znode already exists.",
    }.items():
        page.get_by_label("New path").fill(path)
        dialog.get_by_role("button", name="Copy").click()
        expect(dialog.get_by_role("alert")).to_have_text(why)
    assert zk.children(f"{root}/app") == ["config"]
    page.get_by_label("New path").fill(f"{root}/backup/config")  # it creates what is missing on the way
    dialog.get_by_role("button", name="Copy").click()
    expect(row(page, f"{root}/backup/config")).to_have_attribute("aria-selected", "true")
