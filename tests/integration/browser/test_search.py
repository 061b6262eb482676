"""The search dialog in a real browser: its links, its matches and the Enter key."""

from __future__ import annotations

from typing import Any

import pytest

from tests.integration.browser.console_thread import expect


def type_search(page: Any, address: str, text: str) -> None:
    page.goto(f"{address}#/tree/")
    expect(page.get_by_role("heading", name="/", exact=True)).to_be_visible()
    page.keyboard.press("/")
    page.get_by_role("searchbox", name="Search znodes").fill(text)


@pytest.mark.parametrize("click", [{"button": "middle"}, {"modifiers": ["ControlOrMeta"]}])
def test_a_result_opens_in_a_new_tab(page: Any, address: str, zk: Any, root: str, click: Any) -> None:
    path = zk.create(f"{root}/config")
    type_search(page, address, f"{root[1:]}/con")
    result = page.get_by_role("option", name=path)
    expect(result).to_have_attribute("href", f"#/tree{path}")
    with page.context.expect_page() as opened:
        result.click(**click)
    with opened.value as tab:
        expect(tab.get_by_role("heading", name=path, exact=True)).to_be_visible()
    expect(page).to_have_url(f"{address}#/tree/")
    result.click()
    expect(page.get_by_role("heading", name=path, exact=True)).to_be_visible()
    expect(page.get_by_role("dialog")).to_have_count(0)


def test_a_match_with_an_accent_is_highlighted(page: Any, address: str, zk: Any, root: str) -> None:
    zk.create(f"{root}/Café-7")
    type_search(page, address, f"{root[1:]}/cafe")
    expect(page.locator("#found mark")).to_have_text(f"{root[1:]}/Café")


@pytest.mark.parametrize("waits_for_results", [False, True])
@pytest.mark.parametrize(
    ("typed", "opened"), [("app/con", "app/config"), ("app", "app"), ("app/", "app"), ("missing", "missing")]
)
def test_enter_opens_the_typed_path_unless_only_other_znodes_match(
    page: Any, address: str, zk: Any, root: str, typed: str, opened: str, waits_for_results: bool
) -> None:
    zk.create(f"{root}/app/config", make_parents=True)
    zk.create(f"{root}/App")
    type_search(page, address, f"{root}/{typed}")
    if waits_for_results:
        expect(page.get_by_role("dialog").get_by_role("status")).to_contain_text("found")
    page.keyboard.press("Enter")
    expect(page).to_have_url(f"{address}#/tree{root}/{opened}")
