"""The console in a real browser, with Apache ZooKeeper."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from coord import blocking
from tests.integration.browser import test_acl, test_editor, test_tree
from tests.integration.browser.console_thread import console_in_thread, expect
from tests.support.servers import Implementation, ServerProcess


@pytest.mark.java
def test_it_shows_and_changes_znodes(page: Any, tmp_path: Path) -> None:
    with (
        ServerProcess(tmp_path, implementation=Implementation.ZOOKEEPER) as server,
        console_in_thread(server.hosts, writable=True) as address,
        blocking.connect(server.hosts) as zk,
    ):
        root = zk.create("/app", b"first")
        test_tree.test_changes_appear_by_themselves(page, address, zk, root)
        test_editor.test_an_edit_does_not_overwrite_what_others_wrote(page, address, zk, root)
        test_acl.test_the_card_follows_a_change_of_the_acl(page, address, zk, root)
        page.get_by_role("link", name="Members").click()
        expect(page.get_by_role("heading", name=server.hosts)).to_be_visible()
