"""The console in a real browser: the dialog of a deletion names the sessions of Apache ZooKeeper."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from coord import blocking
from tests.integration.browser import test_destructive_dialogs as dialogs
from tests.integration.browser.console_thread import console_in_thread
from tests.support.servers import Implementation, ServerProcess


@pytest.mark.java
def test_it_names_holders_and_counts_subtrees(page: Any, tmp_path: Path) -> None:
    with (
        ServerProcess(tmp_path, implementation=Implementation.ZOOKEEPER) as server,
        console_in_thread(server.hosts, writable=True) as address,
        blocking.connect(server.hosts) as zk,
    ):
        dialogs.test_a_deletion_names_the_holder_first(page, address, server.hosts, zk, zk.create("/a"))
        dialogs.test_a_deletion_names_a_holder_beyond_its_preview(
            page, address, server.hosts, zk, zk.create("/b")
        )
        dialogs.test_a_row_counts_its_whole_subtree(page, address, zk, zk.create("/c"), is_selected=False)
