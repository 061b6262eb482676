"""An HTTP client that sends requests to the console as the console's own page does."""

from __future__ import annotations

import httpx2
from starlette.applications import Starlette

ADDRESS = "http://127.0.0.1:8090"
OWN = {"origin": ADDRESS, "content-type": "application/json"}
"""What a browser sends from the console's own page."""


def browser(app: Starlette, path: str = "/") -> httpx2.AsyncClient:
    return httpx2.AsyncClient(
        transport=httpx2.ASGITransport(app), base_url=ADDRESS + path, headers=OWN, timeout=None
    )
