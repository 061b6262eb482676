"""The console's routes name what they could not read, and keep the results of each login apart."""

from __future__ import annotations

import json

import pytest

from coord import ACL, Id, Perms
from coord.recipes import Topics
from coord.recipes.timetables.layout import STATE
from coord.tools.brokers import list_brokers

PRIVATE = [ACL(Perms.ALL, Id("digest", "billing:hash"))]


@pytest.mark.parametrize(
    "route", ["locks", "timetables", "search?text=x", "search?text=x&data=1", "clusters", "status"]
)
async def test_a_search_names_what_acls_hide(page, zk, route):
    assert "hidden" not in (await page.get(f"api/{route}")).text
    await zk.create("/billing", acl=PRIVATE)
    last = (await page.get(f"api/{route}")).text.splitlines()[-1]
    assert json.loads(last)["hidden"] == {"paths": ["/billing"], "total": 1}


@pytest.mark.parametrize("route", ["locks", "timetables", "search?text=x", "clusters", "status"])
async def test_an_unreadable_root_is_named(page, zk, route):
    await zk.set_acl("/", PRIVATE)
    last = (await page.get(f"api/{route}")).text.splitlines()[-1]
    assert json.loads(last)["hidden"]["paths"] == ["/"]


async def test_an_unreadable_job_does_not_fail_its_timetable(page, zk):
    await zk.ensure_path("/jobs/secret")
    state = await zk.create(f"/jobs/secret/{STATE}", acl=PRIVATE)
    assert (await page.get("api/timetable?path=/jobs")).json()["hidden"]["paths"] == [state]


async def create_cluster(zk, chroot):
    await zk.ensure_path(f"{chroot}/brokers/ids")
    await zk.create(f"{chroot}/controller_epoch", b"1")


async def clusters(page):
    lines = map(json.loads, (await page.get("api/clusters")).text.splitlines())
    return [line["path"] for line in lines if "path" in line]


async def test_each_login_finds_its_own_clusters(page, zk):
    await create_cluster(zk, "/team/kafka")
    await zk.add_auth("digest", "ann:secret")
    await zk.set_acl("/team", [ACL(Perms.ALL, Id("auth", ""))])
    await page.post("api/login", json={"user": "ann", "password": "secret"})
    assert await clusters(page) == ["/team/kafka"]
    await create_cluster(zk, "/team/new")
    assert await clusters(page) == ["/team/kafka", "/team/new"]
    assert "kafka" in (await page.get("api/children?path=/team")).text
    await page.post("api/login", json={"user": "ann", "password": "wrong"})
    assert await clusters(page) == []
    assert (await page.get("api/children?path=/team")).status_code == 403


async def test_clusters_are_found_at_any_depth_and_only_with_evidence(page, zk):
    await create_cluster(zk, "/team/prod/kafka")
    await zk.ensure_path("/insurance/brokers/ids")
    transaction = zk.transaction()
    transaction.create("/queue")
    for number in range(1000):
        transaction.create(f"/queue/{number}")
    await transaction.commit()
    await create_cluster(zk, "/queue/999")
    assert await clusters(page) == ["/queue/999", "/team/prod/kafka"]


async def test_a_cluster_names_its_unreadable_topics_and_moves(page, zk):
    await Topics(zk).create("orders", {0: [1]})
    await zk.set_acl("/brokers/topics/orders", PRIVATE)
    await zk.ensure_path("/admin")
    moves = await zk.create("/admin/reassign_partitions", acl=PRIVATE)
    cluster = (await page.get("api/cluster")).json()
    assert cluster["hidden"]["paths"] == [moves]
    assert "orders" in cluster["problems"][0]


async def test_an_unregistered_broker_is_down_in_the_console_and_on_a_terminal(page, zk):
    await Topics(zk).create("orders", {0: [7]})
    assert (await page.get("api/cluster")).json()["dead_brokers"] == [{"broker": 7, "replicas": 1}]
    results = []
    await list_brokers(zk, results.append)
    assert "dead" not in results[-1].text()
    assert "7  dead: it is not registered, and holds 1 replica" in results[-1].for_terminal().text()


async def test_an_invalid_chroot_or_scheme_is_refused(page):
    assert (await page.get("api/cluster?chroot=/a//b")).status_code == 400
    response = await page.post("api/login", json={"user": "ann", "password": "x", "scheme": "kerberos"})
    assert "expected digest or sasl" in response.text


async def test_many_clusters_on_the_second_level_do_not_bury_the_others(page, zk):
    deep = [f"/ci/{number:02}" for number in range(11)]
    for chroot in [*deep, "/kafka"]:
        await create_cluster(zk, chroot)
    assert await clusters(page) == ["/kafka", *deep]


@pytest.mark.parametrize(
    ("password", "status"), [("\ud800", 400), ("é\U0001f511", 200)], ids=["invalid", "valid"]
)
async def test_a_password_must_be_valid_unicode(page, password, status):
    body = json.dumps({"user": "ann", "password": password})
    response = await page.post("api/login", content=body, headers={"content-type": "application/json"})
    assert response.status_code == status
    assert (await page.get("api/children?path=/")).status_code == 200
