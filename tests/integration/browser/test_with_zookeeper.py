"""The console in a real browser, with Apache ZooKeeper."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from coord import blocking
from tests.integration.browser import test_acl, test_editor, test_tree
from tests.integration.browser import test_destructive_dialogs as dialogs
from tests.integration.browser.console_thread import console_in_thread, expect
from tests.support.servers import Implementation, ServerProcess


@contextmanager
def console_on_zookeeper(directory: Path) -> Iterator[tuple[str, str, Any]]:
    """Yield the console's address, the server's connection string, and a client."""
    with (
        ServerProcess(directory, implementation=Implementation.ZOOKEEPER) as server,
        console_in_thread(server.hosts, writable=True) as address,
        blocking.connect(server.hosts) as zk,
    ):
        yield address, server.hosts, zk


@pytest.mark.java
def test_a_deletion_names_holders_and_counts_subtrees(page: Any, tmp_path: Path) -> None:
    with console_on_zookeeper(tmp_path) as (address, hosts, zk):
        dialogs.test_a_deletion_names_the_holder_first(page, address, hosts, zk, zk.create("/a"))
        dialogs.test_a_deletion_names_a_holder_beyond_its_preview(page, address, hosts, zk, zk.create("/b"))
        dialogs.test_a_row_counts_its_whole_subtree(page, address, zk, zk.create("/c"), is_selected=False)


@pytest.mark.java
def test_it_shows_and_changes_znodes(page: Any, tmp_path: Path) -> None:
    with console_on_zookeeper(tmp_path) as (address, hosts, zk):
        root = zk.create("/app", b"first")
        test_tree.test_changes_appear_by_themselves(page, address, zk, root)
        test_editor.test_an_edit_does_not_overwrite_what_others_wrote(page, address, zk, root)
        test_acl.test_the_card_follows_a_change_of_the_acl(page, address, zk, root)
        page.get_by_role("link", name="Members").click()
        expect(page.get_by_role("heading", name=hosts)).to_be_visible()
