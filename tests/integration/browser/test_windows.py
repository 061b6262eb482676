"""The console in several windows of one real browser, which share their login and their connections."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit

import pytest

from coord import ACL, Id, Perms, blocking
from coord.console import live, logins
from coord.security.sasl_settings import SaslSettings
from coord.testing import server_in_thread
from tests.integration.browser.console_thread import CHROMIUM, QUIET, console_in_thread, expect
from tests.integration.browser.test_editor import edit, hold
from tests.integration.browser.test_recreated_znodes import confirm, open_move
from tests.support.waiting import WAIT_SECONDS

NAME = "console.test"
"""A page with this host name is no secure context."""
PASSWORDS = {"ann": "first", "bob": "second"}
HIDE = """hidden => {
    Object.defineProperty(document, "hidden", { value: hidden, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
}"""


@pytest.fixture(scope="module")
def hosts() -> Iterator[str]:
    with server_in_thread(sasl=SaslSettings(users=PASSWORDS)) as server:
        yield server.connect_string


@pytest.fixture(scope="module")
def address(hosts: str) -> Iterator[str]:
    with console_in_thread(hosts, writable=True, names=[NAME]) as address:
        yield address.replace("127.0.0.1", NAME)


@pytest.fixture(scope="module")
def chromium(window: Any) -> Iterator[Any]:
    options = [*QUIET, "--no-proxy-server", f"--host-resolver-rules=MAP {NAME} 127.0.0.1"]
    browser = window[0].context.browser.browser_type.launch(executable_path=CHROMIUM, args=options)
    yield browser
    browser.close()


@pytest.fixture
def profile(chromium: Any) -> Iterator[Any]:
    errors: list[Any] = []
    profile = chromium.new_context(reduced_motion="reduce")
    profile.set_default_timeout(WAIT_SECONDS * 1000)
    profile.on("weberror", lambda error: errors.append(error.error))
    profile.on("dialog", lambda question: question.dismiss())  # stay at "Leave site?"
    yield profile
    profile.close()
    assert errors == []


@pytest.fixture
def secret(hosts: str, root: str) -> str:
    """A znode that only ann may read."""
    with blocking.connect(hosts) as zk:
        return zk.create(f"{root}/secret", b"invoices", acl=[ACL(Perms.ALL, Id("sasl", "ann"))])


def open_window(profile: Any, address: str, path: str) -> Any:
    page = profile.new_page()
    page.goto(f"{address}#/tree{path}")
    expect(page.get_by_role("heading", name=path, exact=True)).to_be_visible()
    return page


def submit_login(page: Any, user: str, scheme: str = "sasl") -> None:
    page.get_by_role("button", name="Log in").first.press("Enter")
    page.get_by_label("User", exact=True).fill(user)
    page.get_by_label("Password").fill(PASSWORDS[user])
    page.get_by_label("Scheme").select_option(scheme)
    page.get_by_label("Password").press("Enter")


def log_in(page: Any, user: str) -> None:
    """Log in, and wait until the window has reloaded itself, which would interrupt any other navigation."""
    submit_login(page, user)
    expect(page.locator("#user-button")).to_have_accessible_name(f"Logged in as {user}")


def log_out(page: Any) -> None:
    page.get_by_role("button", name="Logged in as").press("Enter")
    page.get_by_role("button", name="Log out").press("Enter")


def expect_anonymous(page: Any) -> None:
    expect(page.locator("main")).to_contain_text("You do not have permission to read this znode")
    expect(page.locator("#user-button")).to_have_accessible_name("Log in")


def expect_live(page: Any) -> None:
    expect(page.locator("#connection")).to_have_attribute("data-kind", "good")


def test_a_login_and_a_logout_apply_to_every_window(profile: Any, address: str, secret: str) -> None:
    pages = [open_window(profile, address, secret) for _ in range(3)]
    log_in(pages[0], "ann")
    for page in pages:
        expect(page.locator("main")).to_contain_text("invoices")
        expect_live(page)
    pages[2].evaluate(HIDE, True)
    log_out(pages[0])
    for page in pages:
        expect_anonymous(page)
        expect_live(page)


def test_an_unsaved_edit_is_hidden_until_its_user_returns(profile: Any, address: str, secret: str) -> None:
    page = open_window(profile, address, secret)
    log_in(page, "ann")
    edit(page, address, secret).fill("invoices, edited")
    log_out(page)
    expect(page.locator("main")).to_contain_text("An unsaved edit is hidden")
    page.get_by_role("button", name="Reload").press("Enter")
    assert "invoices" not in page.content()
    expect(page.get_by_role("textbox")).to_have_count(0)
    submit_login(page, "ann")
    expect(page.get_by_label("Unsaved edit")).to_have_value("invoices, edited")


def test_a_running_write_reports_its_result(profile: Any, address: str, zk: Any, root: str) -> None:
    page = open_window(profile, address, root)
    responses: list[Any] = []
    page.route("**/api/acl?*", lambda route: responses.append((route, route.fetch(**_on_loopback(route)))))
    page.get_by_role("button", name="Change").click()
    page.get_by_label("create children").uncheck()
    page.get_by_role("dialog").get_by_role("button", name="Save").click()
    expect(page.locator(".access")).to_contain_text("can read")
    log_in(open_window(profile, address, root), "bob")
    expect(page.locator("main")).to_contain_text("A change is still running")
    route, response = responses[0]
    route.fulfill(response=response)
    expect(page.locator("main")).to_contain_text("The change has finished")


def test_a_move_that_a_login_has_interrupted_says_where_the_data_is(
    profile: Any, address: str, zk: Any, root: str
) -> None:
    zk.create(f"{root}/orders/a", make_parents=True)
    page = open_window(profile, address, root)
    responses: list[Any] = []

    def delay(route: Any) -> None:
        responses.append((route, route.fetch(**_on_loopback(route))))
        page.evaluate("window.isCopied = true")

    page.route("**/api/copy?*", delay)
    open_move(page, address, f"{root}/orders")
    confirm(page)
    page.wait_for_function("() => window.isCopied")
    log_in(open_window(profile, address, root), "bob")
    expect(page.locator("main")).to_contain_text("A change is still running")
    route, response = responses[0]
    route.fulfill(response=response)
    expect(page.locator("main")).to_contain_text("The change did not finish")
    expect(page.locator("main")).to_contain_text(f"Do not delete {root}/orders-moved: it has all the data")
    expect(page.locator("main")).not_to_contain_text("click")
    assert zk.children(f"{root}/orders-moved") == zk.children(f"{root}/orders") == ["a"]


def _on_loopback(route: Any) -> dict[str, Any]:
    """Only the browser knows the address of `NAME`."""
    url = route.request.url.replace(NAME, "127.0.0.1")
    return {"url": url, "headers": {**route.request.headers, "origin": url.partition("/api/")[0]}}


def test_a_window_that_has_missed_a_logout_cannot_write(
    profile: Any, address: str, zk: Any, root: str
) -> None:
    page = open_window(profile, address, root)
    log_in(page, "ann")
    edit(page, address, root).fill("by ann")
    expect_live(page)
    page.evaluate(HIDE, True)
    profile.clear_cookies()
    page.keyboard.press("Control+s")
    expect(page.get_by_label("Unsaved edit")).to_have_value("by ann")
    assert zk.exists(root).version == 0


def test_an_expired_login_leaves_the_window(
    profile: Any, address: str, secret: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    page = open_window(profile, address, secret)
    log_in(page, "ann")
    expect(page.locator("main")).to_contain_text("invoices")
    monkeypatch.setattr(logins, "LOGIN_IDLE_SECONDS", 3)
    page.reload()  # renews the login for the shorter time
    expect_anonymous(page)


def test_a_restart_ends_the_login_in_every_window(profile: Any, hosts: str, secret: str) -> None:
    with console_in_thread(hosts) as address:
        pages = [open_window(profile, address, secret) for _ in range(2)]
        log_in(pages[0], "ann")
        expect(pages[1].locator("main")).to_contain_text("invoices")
        pages[1].evaluate(HIDE, True)
    expect(pages[0].locator("#connection")).to_have_attribute("data-kind", "bad")
    with console_in_thread(hosts, port=urlsplit(address).port):
        for page in pages:
            expect_anonymous(page)


def test_eight_windows_are_live_and_save(profile: Any, address: str, zk: Any, root: str) -> None:
    pages = [open_window(profile, address, root) for _ in range(8)]
    assert not pages[0].evaluate("isSecureContext")
    pages.pop(0).close()
    edit(pages[-1], address, root).fill("saved")
    pages[-1].keyboard.press("Control+s")
    for page in pages:
        expect(page.locator(".znode")).to_contain_text("saved")
        expect_live(page)


def test_a_hidden_window_catches_up(profile: Any, address: str, zk: Any, root: str) -> None:
    visible, hidden = (open_window(profile, address, root) for _ in range(2))
    hidden.evaluate(HIDE, True)
    zk.set(root, b"meanwhile")
    expect(visible.locator(".znode")).to_contain_text("meanwhile")
    hidden.evaluate(HIDE, False)
    expect(hidden.locator(".znode")).to_contain_text("meanwhile")


def test_a_browser_without_shared_workers_is_live(profile: Any, address: str, zk: Any, root: str) -> None:
    profile.add_init_script("delete globalThis.SharedWorker")
    page = open_window(profile, address, root)
    zk.set(root, b"changed")
    expect(page.locator(".znode")).to_contain_text("changed")


def test_a_window_beyond_the_limit_is_not_live_until_another_closes(
    profile: Any, address: str, zk: Any, root: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(live, "WINDOWS_MAX", 1)
    first = open_window(profile, address, root)
    zk.set(root, b"first change")
    expect(first.locator(".znode")).to_contain_text("first change")
    second = open_window(profile, address, root)
    expect(second.locator("#outage")).to_contain_text("Not live")
    zk.set(root, b"second change")
    first.goto("about:blank")
    expect(second.locator(".znode")).to_contain_text("second change")
    expect_live(second)


def test_the_dot_is_not_green_until_the_znodes_are_watched(profile: Any, address: str, root: str) -> None:
    profile.route("**/api/live", lambda route: hold(route) if route.request.post_data else route.continue_())
    page = open_window(profile, address, root)
    expect(page.locator("#outage")).to_contain_text("Not live")
    expect(page.locator("#connection")).to_have_attribute("data-kind", "warn")
    profile.unroute("**/api/live")
    expect_live(page)


def fill_in_new_znode(page: Any) -> None:
    page.get_by_role("button", name="New").click()
    page.get_by_role("textbox", name="Name").fill("plans")
    page.get_by_role("textbox", name="Data").fill("<b>written by ann</b>")


def test_the_input_of_a_dialog_is_hidden_until_its_user_returns(
    profile: Any, address: str, zk: Any, root: str
) -> None:
    other = open_window(profile, address, root)
    log_in(other, "ann")
    page = open_window(profile, address, root)
    fill_in_new_znode(page)
    log_out(other)
    expect(other.locator("#user-button")).to_have_accessible_name("Log in")
    expect_live(other)
    other.close()  # each further login would reload it
    expect(page.locator("main")).to_contain_text("Your input in a dialog is hidden")
    page.get_by_role("button", name="Reload").press("Enter")
    for user, scheme in (("bob", "sasl"), ("ann", "digest")):
        submit_login(page, user, scheme)
        expect(page.locator("main")).to_contain_text(f"You are logged in as {user}")
        expect(page.locator("main")).to_contain_text("Your input in a dialog is hidden")
        assert "written by ann" not in page.content()
        expect(page.get_by_role("textbox")).to_have_count(0)
    submit_login(page, "ann")
    expect(page.get_by_label("New znode: Name")).to_have_value("plans")
    expect(page.get_by_label("New znode: Data")).to_have_value("<b>written by ann</b>")
    assert zk.children(root) == []


def test_the_input_of_a_dialog_is_not_submitted_as_another_user(
    profile: Any, address: str, zk: Any, root: str
) -> None:
    page = open_window(profile, address, root)
    log_in(page, "ann")
    fill_in_new_znode(page)
    expect_live(page)
    page.evaluate(HIDE, True)
    profile.clear_cookies()
    page.keyboard.press("Control+s")
    expect(page.locator("main")).to_contain_text("Your input in a dialog is hidden")
    assert zk.children(root) == []


def test_a_window_with_an_empty_dialog_follows_a_login(profile: Any, address: str, root: str) -> None:
    page = open_window(profile, address, root)
    page.get_by_role("button", name="New").click()
    log_in(open_window(profile, address, root), "ann")
    expect(page.locator("#user-button")).to_have_accessible_name("Logged in as ann")
