"""The console rejects requests from other sites, and sends headers that prevent script injection."""

from __future__ import annotations

import httpx2
import pytest

from tests.unit.console.http_client import ADDRESS


@pytest.mark.parametrize(
    ("method", "headers", "status", "kind"),
    [
        ("GET", {"host": "attacker.example:8090"}, 421, "wrong_host"),
        ("GET", {"host": ""}, 421, "wrong_host"),
        ("GET", {"host": "127.0.0.1:8090.attacker.example"}, 421, "wrong_host"),
        ("GET", {"sec-fetch-site": "cross-site"}, 403, "foreign_site"),
        ("GET", {"sec-fetch-site": "same-site"}, 403, "foreign_site"),
        ("POST", {"origin": "http://attacker.example"}, 403, "foreign_site"),
        ("POST", {"origin": "http://127.0.0.1:9999"}, 403, "foreign_site"),
        ("POST", {"origin": "null"}, 403, "foreign_site"),
        ("POST", {"sec-fetch-site": "cross-site"}, 403, "foreign_site"),
        ("POST", {"content-type": "text/plain"}, 415, "not_json"),
        ("POST", {"content-type": "application/x-www-form-urlencoded"}, 415, "not_json"),
    ],
)
async def test_foreign_requests_are_refused(
    page: httpx2.AsyncClient, method: str, headers: dict[str, str], status: int, kind: str
) -> None:
    answer = await page.request(method, "api/console", headers=headers)
    assert (answer.status_code, answer.json()["error"]["kind"]) == (status, kind)


async def test_a_write_without_an_origin_is_refused(page: httpx2.AsyncClient) -> None:
    del page.headers["origin"]
    assert (await page.post("api/logout", json={})).status_code == 403


@pytest.mark.parametrize("host", ["localhost:1", "127.0.0.1:8090", "[::1]:8090"])
async def test_names_of_this_machine_are_allowed(page: httpx2.AsyncClient, host: str) -> None:
    assert (await page.get("api/console", headers={"host": host})).status_code == 200


@pytest.mark.parametrize("path", ["", "static/x/main.js", "api/console", "api/children?path=bad", "nowhere"])
async def test_every_response_has_the_content_security_policy(page: httpx2.AsyncClient, path: str) -> None:
    headers = (await page.get(path)).headers
    policy = headers["content-security-policy"]
    assert "default-src 'none'" in policy
    assert "unsafe" not in policy
    assert headers["x-content-type-options"] == "nosniff"


async def test_the_page_loads_nothing_from_elsewhere(page: httpx2.AsyncClient) -> None:
    html = (await page.get("")).text
    assert ADDRESS not in html
    assert "://" not in html
    assert "<style" not in html
