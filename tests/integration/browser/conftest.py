"""Fixtures for the browser tests: Chromium, a server, and a writable console."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any
from uuid import uuid4

import pytest

from coord import blocking
from coord.testing import server_in_thread
from tests.integration.browser.questions import Questions
from tests.support.tools import require
from tests.support.waiting import WAIT_SECONDS


def pytest_itemcollected(item: pytest.Item) -> None:
    item.add_marker(pytest.mark.browser)


@pytest.fixture(scope="session")
def window() -> Iterator[tuple[Any, Questions]]:
    """One window for the whole run, because Chromium is slow to start. Playwright's event loop stays active
    until the end and would break asyncio tests, so the browser tests need a pytest run of their own."""
    from tests.integration.browser.console_thread import CHROMIUM, QUIET, expect, playwright

    if CHROMIUM is None:
        require("the browser tests need chromium on the PATH")
    expect.set_options(timeout=WAIT_SECONDS * 1000)
    questions = Questions()
    with playwright.sync_playwright() as driver:
        try:
            browser = driver.chromium.launch(executable_path=CHROMIUM, args=QUIET)
            page = browser.new_page(reduced_motion="reduce")
        except playwright.Error as error:  # it needs a hundred threads
            require(f"chromium does not start: {str(error).splitlines()[0]}")
        page.set_default_timeout(WAIT_SECONDS * 1000)
        # Some versions of Playwright cannot call a built-in method such as `append` directly.
        page.on("pageerror", lambda error: questions.unexpected.append(error))
        page.on("dialog", questions.reply)
        yield page, questions
        browser.close()


@pytest.fixture
def questions(window: tuple[Any, Questions]) -> Iterator[Questions]:
    _, questions = window
    questions.answer = None
    questions.asked.clear()
    yield questions
    unexpected = questions.unexpected.copy()
    questions.unexpected.clear()
    assert unexpected == [], "the page's scripts fail, or it asks something"


@pytest.fixture
def page(window: tuple[Any, Questions], questions: Questions) -> Iterator[Any]:
    """A blank, wide page without a login."""
    from tests.integration.browser.console_thread import WIDE

    page, _ = window
    page.set_viewport_size(WIDE)
    yield page
    page.context.clear_cookies()
    questions.answer = True  # a test may leave a text that is not saved
    page.goto("about:blank")


@pytest.fixture(scope="module")
def hosts() -> Iterator[str]:
    with server_in_thread() as server:
        yield server.connect_string


@pytest.fixture(scope="module")
def address(hosts: str) -> Iterator[str]:
    """The URL of a writable console."""
    from tests.integration.browser.console_thread import console_in_thread

    with console_in_thread(hosts, writable=True) as address:
        yield address


@pytest.fixture(scope="module")
def zk(hosts: str) -> Iterator[Any]:
    with blocking.connect(hosts) as zk:
        yield zk


@pytest.fixture
def root(zk: Any) -> str:
    """A znode that only this test uses."""
    return zk.create(f"/test-{uuid4().hex[:8]}")
