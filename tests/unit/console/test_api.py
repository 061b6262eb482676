"""Tests the console's API for reading, searching and changing znodes."""

from __future__ import annotations

import base64
import json
import re
from datetime import UTC, datetime
from typing import Any

import httpx2
import pytest
import trio
from starlette.applications import Starlette
from starlette.routing import Mount

import coord
from coord.console.app import open_console
from coord.recipes.job_records.beat_record import BeatRecord
from coord.recipes.job_records.run_history import History, Record
from coord.testing import EmbeddedServer
from coord.tools.subtrees import search_walk
from recipes import BrokerInfo, BrokerRegistry, Lock, Once, Run, Timetable, Topics, assign
from tests.support.waiting import until
from tests.unit.console.http_client import browser


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


async def lines(
    page: httpx2.AsyncClient, path: str, method: str = "GET", **more: Any
) -> list[dict[str, Any]]:
    return [json.loads(line) for line in (await page.request(method, path, **more)).text.splitlines()]


async def found(page: httpx2.AsyncClient, query: str) -> list[str]:
    return [path for part in await lines(page, f"api/search?{query}") for path in part["found"]]


async def test_children_come_in_pages_and_in_order(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    for number in (10, 2, 1, 30):
        await zk.create(f"/jobs/job-{number}", make_parents=True)
    answer = (await page.get("api/children?path=/jobs&from=1&count=2&find=job-30&find=gone")).json()
    assert [child["name"] for child in answer["children"]] == ["job-2", "job-10"]
    assert (answer["total"], answer["from"], answer["places"]) == (4, 1, {"job-30": 3})
    await zk.delete("/jobs/job-1")
    answer = (await page.get("api/children?path=/jobs&count=1")).json()
    assert (answer["total"], answer["children"][0]["name"]) == (3, "job-2")


async def test_the_table_previews_the_data_of_children(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    for name, data in {"binary": b"\xff", "empty": b"", "long": b"x" * 1000, "text": b"hello"}.items():
        await zk.create(f"/a/{name}", data, make_parents=True)
    answer = (await page.get("api/table?path=/a&order=name")).json()
    assert [child["data"] for child in answer["children"]] == [None, None, "x" * 200, "hello"]


async def test_children_are_filtered_and_sorted(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    for name, size in {"job-10": 1, "job-2": 30, "other": 5, "Job-3": 20}.items():
        await zk.create(f"/a/{name}", b"x" * size, make_parents=True)
    await zk.create("/a/other/below")
    await zk.set("/a/job-10", b"")

    async def listed(query: str) -> list[str]:
        answer = (await page.get(f"api/table?path=/a&{query}")).json()
        return [child["name"] for child in answer["children"]]

    assert await listed("order=name&find=job") == ["Job-3", "job-2", "job-10"]
    assert await listed("order=largest&count=2") == ["job-2", "Job-3"]
    assert (await listed("order=children"))[0] == "other"
    assert (await listed("order=newest"))[0] == "job-10"
    assert (await listed("order=oldest"))[-1] == "job-10"


async def test_a_znode_with_its_data_stat_and_acl(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await zk.create("/a", b"\x00\xff", ephemeral=True)
    answer = (await page.get("api/znode?path=/a")).json()
    assert answer["data"] == encoded(b"\x00\xff")
    assert answer["acl"] == [{"scheme": "world", "id": "anyone", "perms": "cdrwa"}]
    assert answer["stat"]["session"] == hex(zk.session.id)


async def test_unreadable_fields_are_null(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await zk.add_auth("digest", "ann:secret")
    await zk.create("/ann", b"hers", acl=coord.CREATOR_ACL)
    answer = (await page.get("api/znode?path=/ann")).json()
    assert answer == {"path": "/ann", "data": None, "stat": None, "acl": None, "is_built_in": False}
    assert (await page.get("api/children?path=/")).json()["children"][0]["stat"] is None
    assert await found(page, "text=ann") == ["/ann"]


async def test_a_user_logs_in_and_out(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await zk.add_auth("digest", "ann:secret")
    await zk.create("/ann", b"hers", acl=coord.CREATOR_ACL)
    answer = await page.post("api/login", json={"user": "ann", "password": "secret"})
    cookie = answer.headers["set-cookie"].lower()
    assert "httponly" in cookie
    assert "samesite=strict" in cookie
    assert "secret" not in cookie
    assert (await page.get("api/console")).json()["user"] == "ann"
    assert (await page.get("api/znode?path=/ann")).json()["data"] == encoded(b"hers")
    await page.post("api/logout", json={})
    assert (await page.get("api/console")).json()["user"] is None
    assert (await page.get("api/znode?path=/ann")).json()["data"] is None


async def test_a_write_needs_the_version_that_was_shown(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await zk.create("/a", b"old")
    change = {"path": "/a", "data": encoded(b"new"), "version": 0}
    assert (await page.put("api/znode", json=change)).json()["stat"]["version"] == 1
    late = await page.put("api/znode", json=change)
    assert (late.status_code, late.json()["error"]["kind"]) == (409, "bad_version")
    assert (await zk.get("/a"))[0] == b"new"


async def test_a_write_needs_the_znode_that_was_shown(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    """A znode that was deleted and recreated has the same version."""
    await zk.create("/a", b"old")
    shown = (await page.get("api/znode?path=/a")).json()["stat"]
    await zk.delete("/a")
    await zk.create("/a", b"new")
    change = {"path": "/a", "data": encoded(b"late"), "version": 0, "czxid": shown["czxid"]}
    late = await page.put("api/znode", json=change)
    assert (late.status_code, late.json()["error"]["kind"]) == (409, "bad_version")
    assert (await zk.get("/a"))[0] == b"new"


async def test_a_deleted_znode_comes_back_with_its_acl(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    acl = [{"scheme": "ip", "id": "127.0.0.1", "perms": "cdrwa"}]
    await page.post("api/znode", json={"path": "/a", "acl": acl})
    assert (await page.get("api/znode?path=/a")).json()["acl"] == acl


async def test_create_and_delete(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    answer = await page.post("api/znode", json={"path": "/a/b/c-", "data": encoded(b"x"), "sequential": True})
    assert answer.json() == {"path": "/a/b/c-0000000000"}
    *_, refused = await lines(
        page, "api/znode", "DELETE", json={"path": "/a", "zxid": (await zk.get("/a/b"))[1].czxid}
    )
    preview = refused["error"]["preview"]
    assert preview["below"] == 2
    assert await zk.exists("/a/b") is not None
    await page.request("DELETE", "api/znode", json={"path": "/a", "zxid": preview["zxid"]})
    assert await zk.exists("/a") is None


async def test_the_acl_of_a_new_user(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await zk.create("/a")
    entries = [{"scheme": "digest", "id": "bob", "password": "secret", "perms": "ra"}]
    change = {"path": "/a", "version": 0, "acl": entries, "even_without_me": True}
    await page.put("api/acl", json=change)
    await zk.add_auth("digest", "bob:secret")
    acl, _ = await zk.get_acl("/a")
    assert acl[0].perms == coord.Perms.READ | coord.Perms.ADMIN


@pytest.mark.parametrize(
    ("entries", "lost"),
    [
        (
            [("digest", "bob", "cdrwa")],
            "with this ACL, you could no longer read this znode or change its ACL",
        ),
        (
            [("world", "anyone", "r"), ("digest", "bob", "cdrwa")],
            "with this ACL, you could no longer change its ACL",
        ),
        (
            [("ip", "10.0.0.0/8", "cdrwa"), ("digest", "ann", "a")],
            "with this ACL, you could no longer read this znode",
        ),
        ([("ip", "127.0.0.0/8", "ra")], None),
        ([("digest", "ann", "r"), ("world", "anyone", "a")], None),
        ([("auth", "", "cdrwa")], None),
    ],
)
async def test_a_lockout_needs_confirmation(
    page: httpx2.AsyncClient, zk: coord.Client, entries: list[tuple[str, str, str]], lost: str | None
) -> None:
    await zk.create("/a")
    await page.post("api/login", json={"user": "ann", "password": "secret"})
    acl = [
        {"scheme": scheme, "id": name, "perms": perms, "password": "secret" if scheme == "digest" else ""}
        for scheme, name, perms in entries
    ]
    (answer,) = await lines(page, "api/acl", "PUT", json={"path": "/a", "version": 0, "acl": acl})
    assert answer.get("error", {}).get("message") == lost
    now = (await page.get("api/znode?path=/a")).json()
    assert now["stat"]["aversion"] == (1 if lost is None else 0)


async def test_visitors_can_lock_themselves_out_of_a_subtree(
    page: httpx2.AsyncClient, zk: coord.Client
) -> None:
    """The ACL also reaches the descendants, although the top znode is written only once."""
    for path in ("/a", "/a/b", "/a/b/c"):
        await zk.create(path)
    entries = [{"scheme": "digest", "id": "bob", "password": "secret", "perms": "cdrwa"}]
    change = {"path": "/a", "version": 1, "acl": entries, "below": True, "even_without_me": True}
    (*_, refused) = await lines(page, "api/acl", "PUT", json=change)
    assert refused["error"]["kind"] == "bad_version"
    (*_, answer) = await lines(page, "api/acl", "PUT", json={**change, "version": 0})
    assert answer == {"end": []}
    await zk.add_auth("digest", "bob:secret")
    for path in ("/a", "/a/b", "/a/b/c"):
        acl, stat = await zk.get_acl(path)
        assert (acl[0].id.scheme, stat.aversion) == ("digest", 1)


async def test_the_console_is_read_only_by_default(server: EmbeddedServer, zk: coord.Client) -> None:
    await zk.create("/a", b"old")
    async with open_console(server.connect_string) as app, browser(app) as page:
        for method, path in (("POST", "znode"), ("PUT", "znode"), ("DELETE", "znode"), ("PUT", "acl")):
            answer = await page.request(method, f"api/{path}", json={"path": "/a", "version": -1})
            assert (answer.status_code, answer.json()["error"]["kind"]) == (403, "read_only")
    assert (await zk.get("/a"))[0] == b"old"


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("method", "path", "body", "status", "message"),
    [
        ("GET", "children?path=/gone", None, 404, "there is no such znode"),
        ("GET", "children?path=gone", None, 400, "it must start with '/'"),
        ("GET", "children", None, 400, "path: expected a string"),
        ("GET", "children?path=/&count=many", None, 400, "count: expected an integer, got 'many'"),
        (
            "GET",
            "children?path=/&count=100000",
            None,
            400,
            "count: expected an integer from -1 to 500, got 100000",
        ),
        ("PUT", "znode", b"[]", 400, "the request body must be a JSON object"),
        ("PUT", "znode", b"{", 400, "the request body must be valid JSON"),
        ("PUT", "znode", b'{"path": [' + b"1," * 50_000 + b"1]}", 413, "more than 50000 JSON elements"),
        ("PUT", "znode", b'{"path": "/", "data": "?", "version": 0}', 400, "data: expected base64"),
        ("PUT", "znode", b'{"path": "/", "version": true}', 400, "version: expected an integer, got True"),
        ("PUT", "acl", b'{"path": "/", "version": 0, "acl": []}', 400, "acl: expected a list"),
        ("POST", "znode", b'{"path": "/a", "kind": "ephemeral"}', 400, "kind: expected persistent"),
        ("POST", "login", b'{"user": "a:b", "password": ""}', 400, "user: expected a name"),
        ("POST", "live", b'{"stream": "x", "paths": ["/"]}', 404, "the event stream has closed"),
        ("POST", "live", b'{"stream": "x", "paths": "/"}', 400, "paths: expected a list"),
    ],
)
async def test_invalid_requests_get_an_error_message(
    page: httpx2.AsyncClient, method: str, path: str, body: bytes | None, status: int, message: str
) -> None:
    answer = await page.request(method, f"api/{path}", content=body)
    assert answer.status_code == status
    assert message in answer.json()["error"]["message"]


async def test_search_finds_names_paths_and_data(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    for path in ("/shop/orders/one", "/shop/Order-7", "/other"):
        await zk.create(path, b"Blue" if path == "/other" else b"", make_parents=True)
    assert await found(page, "text=order") == ["/shop/Order-7", "/shop/orders"]
    assert await found(page, "text=orders/") == ["/shop/orders/one"]
    assert await found(page, "text=blue") == []
    assert await found(page, "text=blue&data=1") == ["/other"]
    parts = await lines(page, "api/search?text=blue&data=1")
    assert {"/other": "Blue"} in [part.get("texts") for part in parts]


async def test_many_children_are_searched_if_one_has_children(
    page: httpx2.AsyncClient, zk: coord.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(search_walk, "WIDE_CHILDREN", 3)
    for path in ("/flat/a", "/flat/b", "/flat/c", "/deep/a", "/deep/b", "/deep/c/below"):
        await zk.create(path, make_parents=True)
    assert await found(page, "text=below") == ["/deep/c/below"]
    assert await found(page, "text=/flat/") == ["/flat/a", "/flat/b", "/flat/c"]


async def test_jobs_are_found_and_controlled(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    ended = trio.Event()

    async def work(run: Run) -> None:
        ended.set()

    timetable = Timetable(zk, "/app/jobs", identifier="host7")
    timetable.add("report", work, every=10**9)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(timetable.run)
        await until(timetable.jobs)
        assert [line["path"] for line in await lines(page, "api/timetables") if "path" in line] == [
            "/app/jobs"
        ]
        order = {"path": "/app/jobs/report", "order": "start"}
        assert (await page.post("api/timetable", json=order)).status_code == 200
        await ended.wait()
        assert (await page.post("api/timetable", json={**order, "order": "explode"})).status_code == 400
        nursery.cancel_scope.cancel()
    (job,) = (await page.get("api/timetable", params={"path": "/app/jobs"})).json()["jobs"]
    assert (job["name"], job["schedules"]) == ("report", ["every 1000000000"])
    assert not job["is_coord_once"]


async def test_jobs_of_once_and_the_plugins_are_found(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    for path, name in (("/named/report", "monday"), ("/unnamed/cleanup", None)):
        async with Once(zk, path, within=60).turn(name):
            pass
    await zk.delete("/unnamed/cleanup/lock")  # as the server does with an empty container
    entry = BeatRecord("report", datetime.now(UTC)).encode()
    await zk.create("/celery/shop/entries/report", entry, make_parents=True)
    await zk.create("/celery/shop/history/report", make_parents=True)
    await zk.create("/web/report/history", History([Record(1000)]).encode(), make_parents=True)
    await zk.create("/chat/room/history", b"not a job", make_parents=True)
    kinds = [
        (line["path"], job["kind"])
        for line in await lines(page, "api/timetables")
        if "path" in line
        for job in (await page.get("api/timetable", params={"path": line["path"]})).json()["jobs"]
    ]
    assert sorted(kinds) == [
        ("/celery/shop", "Celery"),
        ("/named", "Once"),
        ("/unnamed", "Once"),
        ("/web", "APScheduler"),
    ]


async def test_locks_are_found_with_holder_and_queue(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await zk.create("/locks/no-lock-0000000001", make_parents=True)
    async with Lock(zk, "/locks/nightly", data=b"host7"):
        locks = [line["lock"] for line in await lines(page, "api/locks") if "lock" in line]
    assert [(lock["path"], lock["holders"][0]["who"]) for lock in locks] == [("/locks/nightly", "host7")]


async def test_release_deletes_only_the_holder_that_the_page_showed(
    page: httpx2.AsyncClient, zk: coord.Client
) -> None:
    await zk.create("/job")
    prefix = f"/job/{'0' * 32}__lock__"
    first, second = [await zk.create(prefix, ephemeral=True, sequential=True) for _ in range(2)]

    async def release(holder: str) -> int:
        return (await page.request("DELETE", "api/lock", json={"path": "/job", "holder": holder})).status_code

    assert await release(second) == 409
    assert await release(first) == 200
    assert await release(first) == 409
    assert await zk.children("/job") == [second.removeprefix("/job/")]


async def test_kafka_is_found_below_any_znode(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    assert [line for line in await lines(page, "api/clusters") if "path" in line] == []
    async with BrokerRegistry(zk, "/kafka").register(BrokerInfo(1, [("PLAINTEXT", "db1", 9092)])):
        await Topics(zk, "/kafka").create("orders", assign([1], partitions=1, replication=1))
        assert [line["path"] for line in await lines(page, "api/clusters") if "path" in line] == ["/kafka"]
        cluster = (await page.get("api/cluster?chroot=/kafka")).json()
    assert [broker["endpoints"] for broker in cluster["brokers"]] == [["PLAINTEXT://db1:9092"]]
    partition = {"number": 0, "leader": None, "replicas": [1], "isr": []}
    partition |= {"offline": True, "under_replicated": True, "under_min_isr": False, "move": None}
    assert cluster["topics"] == [{"name": "orders", "partitions": [partition]}]
    assert cluster["controller"] is None


async def test_the_console_can_be_mounted_in_another_application(server: EmbeddedServer) -> None:
    async with open_console(server.connect_string) as app:
        outer = Starlette(routes=[Mount("/console", app)])
        async with browser(outer, "/console/") as page:
            script = re.search(r'src="(static/.+/main.js)"', (await page.get("")).text)
            assert script is not None
            assert (await page.get(script[1])).headers["content-type"].startswith("text/javascript")
            assert (await page.get("api/children?path=/")).json()["total"] == 1
            answer = await page.post("api/login", json={"user": "ann", "password": "x"})
            assert "path=/console/" in answer.headers["set-cookie"].lower()
