"""A console in a thread of this process, for tests in a real browser.

They need Playwright (``pip install playwright``) and a chromium on the PATH.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from queue import SimpleQueue
from threading import Thread
from typing import Any, Final

import trio

from coord.console.app import open_console
from coord.internal.listening import listen
from coord.web.http_server import serve_http
from tests.support.tools import require_module
from tests.support.waiting import WAIT_SECONDS

playwright = require_module("playwright.sync_api")
expect = playwright.expect

CHROMIUM: Final = shutil.which("chromium")
QUIET: Final = (
    *("--disable-background-networking", "--disable-component-update", "--disable-sync"),
    *("--no-first-run", "--disable-quic", "--disable-gpu"),
)
WIDE, NARROW = {"width": 1000, "height": 640}, {"width": 360, "height": 640}


@contextmanager
def console_in_thread(hosts: str, port: int = 0, **options: Any) -> Iterator[str]:
    """Serve the console, and yield its address."""
    ready: SimpleQueue[tuple[int, trio.lowlevel.TrioToken, trio.CancelScope]] = SimpleQueue()

    async def serve() -> None:
        async with open_console(hosts, **options) as app, trio.open_nursery() as nursery:
            listening = listen("127.0.0.1", port)
            bound_port = listening.getsockname()[1]
            await nursery.start(serve_http, app, listening)
            ready.put((bound_port, trio.lowlevel.current_trio_token(), nursery.cancel_scope))

    thread = Thread(target=trio.run, args=(serve,), daemon=True)
    thread.start()
    bound_port, token, scope = ready.get(timeout=WAIT_SECONDS)
    try:
        yield f"http://127.0.0.1:{bound_port}/"
    finally:
        token.run_sync_soon(scope.cancel)
        thread.join(WAIT_SECONDS)


def row(page: Any, path: str) -> Any:
    """Return the znode's row in the tree."""
    return page.locator(f"[role=treeitem][data-path='{path}']")
