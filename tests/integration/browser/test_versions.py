"""The console in a real browser: earlier versions of a znode, read from the files of a real server."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from coord import blocking
from tests.integration.browser.console_thread import console_in_thread, expect
from tests.integration.browser.questions import Questions
from tests.support.servers import Implementation, ServerProcess


def test_an_earlier_version_comes_back(page: Any, tmp_path: Path, questions: Questions) -> None:
    with (
        ServerProcess(tmp_path, implementation=Implementation.COORD) as server,
        console_in_thread(server.hosts, writable=True, archives=[tmp_path / "data"]) as address,
        blocking.connect(server.hosts) as zk,
    ):
        for text in (b"a\nfirst", b"a\nsecond", b"a\nthird"):
            zk.set("/a", text) if zk.exists("/a") else zk.create("/a", text)
        zk.create("/gone", b"it was here")
        zk.delete("/gone")

        page.goto(f"{address}#/tree/a")
        page.get_by_role("button", name="More").click()
        page.get_by_role("menuitem", name="Earlier versions").click()
        page.get_by_role("option", name="version 2").press("ArrowDown")
        page.keyboard.press("ArrowDown")
        expect(page.locator(".diff .differs")).to_have_text(["first", "third"])
        page.get_by_role("button", name="Edit this text").click()
        page.keyboard.press("Control+s")
        expect(page.locator(".text")).to_have_text("a\nfirst")
        assert zk.get("/a")[0] == b"a\nfirst"

        text = page.get_by_role("textbox", name="Data")
        page.get_by_role("button", name="Edit").click()
        text.fill("unsaved")
        page.get_by_role("button", name="More").click()
        page.get_by_role("menuitem", name="Earlier versions").click()
        page.get_by_role("option", name="version 1").click()
        for answer, expected in ((False, "unsaved"), (True, "a\nsecond")):
            questions.answer = answer
            page.get_by_role("button", name="Edit this text").click()
            expect(text).to_have_value(expected)
        assert questions.asked == ["Replace your unsaved changes with this text?"] * 2

        page.goto(f"{address}#/tree/gone")
        page.get_by_role("button", name="Earlier versions").click()
        page.get_by_role("option", name="version 0").click()
        page.get_by_role("button", name="Edit this text").click()
        page.get_by_role("button", name="Recreate with my version").click()
        expect(page.locator(".text")).to_have_text("it was here")
