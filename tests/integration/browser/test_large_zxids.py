"""The console in a real browser, after a rollback: the zxids are too large for JavaScript's numbers."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from coord.config import Config
from coord.operating.backups.new_ensemble import roll_back
from coord.state.machine import Machine
from coord.testing import server_in_thread
from tests.integration.browser.console_thread import expect, row
from tests.integration.browser.test_editor import edit


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    data_dir = tmp_path_factory.mktemp("restored")
    roll_back(Config(data_dir=data_dir), Machine(), "token")
    with server_in_thread(data_dir=data_dir) as server:
        yield server.connect_string


def test_a_znode_shows_its_exact_zxid_and_can_be_saved(page: Any, address: str, zk: Any, root: str) -> None:
    czxid = zk.exists(root).czxid
    assert int(float(czxid)) != czxid
    edit(page, address, root).fill('{"czxid": 1}')
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("button", name="Edit")).to_be_visible()
    assert zk.get(root)[0] == b'{"czxid": 1}'
    expect(page.locator("code", has_text=f"0x{czxid:x}").first).to_be_attached()


def test_consecutive_changes_are_all_shown(page: Any, address: str, zk: Any, root: str) -> None:
    page.goto(f"{address}#/tree{root}")
    expect(row(page, root)).to_be_visible()
    for text in ("first", "second", "third"):
        zk.set(root, text.encode())
        expect(page.locator(".text")).to_have_text(text)
