"""The console in a real browser: the Status view."""

from __future__ import annotations

import json

import pytest

from coord import blocking
from coord.__main__ import main
from tests.integration.browser.console_thread import expect
from tests.integration.browser.test_layout import TARGETS
from tests.integration.browser.test_locks import GUID, OVERFLOWING

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture
def recipes(zk, root):
    for data in (MARKUP + "x" * 200, "second"):
        zk.create(
            f"{root}/lock/{GUID}__lock__", data.encode(), ephemeral=True, sequential=True, make_parents=True
        )
    with blocking.Once(zk, f"{root}/job").turn("monday"):
        pass
    zk.ensure_path(f"{root}/kafka/brokers/ids")
    zk.create(f"{root}/kafka/controller_epoch", b"1")
    blocking.Queue(zk, f"{root}/queue").put(b"item")


@pytest.mark.usefixtures("recipes")
def test_the_view_has_the_lines_of_the_command_and_leads_to_other_views(page, address, hosts, root, capsys):
    main(["--server", hosts, "--json", "status", root])
    lines = json.loads(capsys.readouterr().out)["recipes"]
    assert len(lines) == 4
    page.goto(f"{address}#/status{root}")
    expect(page.locator(".status-path")).to_have_text([line["path"] for line in lines])
    expect(page.locator(".status-line .badge")).to_have_text(
        [line["state"].replace("_", " ") for line in lines]
    )
    expect(page.locator(".status-list")).to_contain_text(MARKUP)
    expect(page.locator(".status-line code")).to_have_text([f"coord queue {root}/queue"])
    for link, heading in [
        ("Show in Locks", f"{root}/lock"),
        ("Show the runs", f"Runs of {root}/job"),
        ("Show in Kafka", f"Cluster in {root}/kafka"),
        (f"{root}/queue", f"{root}/queue"),
    ]:
        page.get_by_role("link", name=link).press("Enter")
        expect(page.get_by_role("heading", name=heading, exact=True)).to_be_visible()
        page.go_back()


@pytest.mark.usefixtures("recipes")
@pytest.mark.parametrize("width", [320, 770, 1010])
def test_the_view_fits_a_touch_screen(page, address, root, width):
    size = {"width": width, "height": 1400}
    with page.context.browser.new_context(viewport=size, has_touch=True) as context:
        screen = context.new_page()
        screen.goto(f"{address}#/status{root}")
        expect(screen.locator(".status-line")).to_have_count(4)
        assert screen.locator("body").evaluate(OVERFLOWING) == []
        assert screen.evaluate(TARGETS) == []


def test_ten_thousand_lines_are_paged_and_filtered(page, address, zk, root):
    for start in range(0, 10_000, 1000):
        with zk.transaction() as transaction:
            for number in range(start, start + 1000):
                transaction.create(f"{root}/{number:04}")
                transaction.create(f"{root}/{number:04}/{GUID}__lock__0000000000", b"ann", ephemeral=True)
    page.goto(f"{address}#/status{root}")
    expect(page.get_by_text("Showing 200 of 10,000")).to_be_visible(timeout=300_000)
    page.get_by_role("button", name="Show more").press("Enter")
    expect(page.get_by_role("link", name=f"{root}/0200", exact=True)).to_be_focused()
    expect(page.locator(".status-line")).to_have_count(400)
    page.get_by_label("Filter the recipes").fill(f"ANN {root}/9999")
    expect(page.locator(".status-path")).to_have_text([f"{root}/9999"])


@pytest.mark.usefixtures("recipes")
def test_only_a_fault_has_the_badge_of_a_warning(page, address, zk, root):
    blocking.Topics(zk, f"{root}/kafka").create("orders", {0: [1]})
    page.goto(f"{address}#/status{root}")
    expect(page.locator(".status-line .badge", has_text="waiting").first).to_have_class("badge")
    expect(page.locator(".status-line .badge-warn")).to_have_text(["failed"])
