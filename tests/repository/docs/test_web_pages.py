"""The responses of the manual's web applications. The web trial runs them under real servers."""

from __future__ import annotations

import asyncio
import gc
import sys
from contextlib import closing
from importlib import import_module

import psycopg
import pytest

from benchmarks.local.postgres import missing_postgres, temporary_postgres
from coord import blocking
from tests.robustness.web_trial.database import create_database
from tests.robustness.web_trial.programs import FASTAPI, FLASK, Edit, schema, write_programs
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.needs(missing_postgres())]

ORDER = 13
ORDER_WITH_LATER_TOKEN = 14
UNKNOWN_ORDER = 15
MAIN_FILES = {FASTAPI: "orders.py", FLASK: "app.py"}


@pytest.fixture(scope="module")
def postgres():
    with temporary_postgres() as address:
        yield address


@pytest.fixture
def load(postgres, coord_server, tmp_path, monkeypatch):
    """Imports a page's application. `WAIT_SECONDS` in its module is the timeout of a payment's lock."""
    address = create_database(postgres)
    with psycopg.connect(address) as db:
        db.execute(schema())
        db.execute("INSERT INTO orders (id) VALUES (%s)", [ORDER])
        db.execute("INSERT INTO orders (id, token) VALUES (%s, %s)", [ORDER_WITH_LATER_TOKEN, 2**62])

    def load(application):
        file = MAIN_FILES[application]
        edits = [Edit(file, "timeout=5", "timeout=WAIT_SECONDS"), Edit("exports.py", "1_000_000", "100")]
        replacements = {"127.0.0.1:2181": coord_server.connect_string, "dbname=shop": address}
        write_programs(application.page, tmp_path, edits, replacements)
        monkeypatch.syspath_prepend(tmp_path)
        import_module("exports")
        module = import_module(file.removesuffix(".py"))
        module.WAIT_SECONDS = WAIT_SECONDS
        return module

    yield load
    for name in ("exports", "orders", "minimal", "app"):
        sys.modules.pop(name, None)


@pytest.fixture
def zk(coord_server):
    with blocking.connect(coord_server.connect_string) as zk:
        yield zk


@pytest.fixture
def without_collections():
    gc.disable()
    yield
    gc.enable()


def check_payments(visitor, capsys):
    orders = (ORDER, ORDER, ORDER_WITH_LATER_TOKEN, UNKNOWN_ORDER)
    assert [visitor.post(f"/orders/{order}/pay").status_code for order in orders] == [200, 200, 503, 404]
    assert capsys.readouterr().out == f"charging order {ORDER}\n"


def test_fastapi_answers_as_its_table_says(load, coord_server, capsys):
    from fastapi.testclient import TestClient

    orders = load(FASTAPI)
    coord_server.kill()
    with TestClient(orders.app) as visitor:
        assert visitor.post(f"/orders/{ORDER}/pay").status_code == 503
        coord_server.start()
        wait_until(lambda: visitor.post(f"/orders/{UNKNOWN_ORDER}/pay").status_code == 404)
        check_payments(visitor, capsys)

        orders.WAIT_SECONDS = 0.1
        with blocking.connect(coord_server.connect_string) as zk, blocking.Lock(zk, "/orders/13", b"host7"):
            busy = visitor.post("/orders/13/pay")
        assert busy.status_code == 409
        assert "host7" in busy.json()["detail"]

        coord_server.kill()
        wait_until(lambda: visitor.app_state["coord"].now().session.outage)
        gone = visitor.post("/orders/13/pay")
        assert gone.status_code == 503
        assert "no connection to" in gone.json()["detail"]


def test_flask_answers_503_while_coord_is_down_or_the_order_is_busy(load, coord_server, capsys):
    coord_server.kill()
    shop = load(FLASK)
    visitor = shop.app.test_client()
    with closing(shop.zk):
        shop.WAIT_SECONDS = 0.1
        assert visitor.post("/orders/13/pay").status_code == 503

        coord_server.start()
        shop.WAIT_SECONDS = WAIT_SECONDS
        check_payments(visitor, capsys)

        shop.WAIT_SECONDS = 0.1
        with blocking.connect(coord_server.connect_string) as zk, blocking.Lock(zk, "/orders/13"):
            assert visitor.post("/orders/13/pay").status_code == 503


@pytest.mark.usefixtures("without_collections")
@pytest.mark.parametrize("disconnects", [False, True])
def test_fastapi_releases_the_lock_of_a_download_without_a_collection(load, zk, disconnects):
    app = load(FASTAPI).app
    lock = blocking.Lock(zk, "/exports/1")
    locked_at_chunk = []

    async def download():
        has_left = asyncio.Event()

        async def receive():
            await has_left.wait()
            return {"type": "http.disconnect"}

        async def send(message):
            if message.get("body"):
                locked_at_chunk.append(await asyncio.to_thread(lock.locked))
                if disconnects:
                    has_left.set()
                    await asyncio.Event().wait()

        async with app.router.lifespan_context(app) as state:
            await state["coord"].connected()
            scope = {
                "type": "http",
                "method": "GET",
                "path": "/exports/1",
                "query_string": b"",
                "headers": [],
            }
            await app({**scope, "state": state}, receive, send)
            assert not await asyncio.to_thread(lock.locked)

    asyncio.run(download())
    assert locked_at_chunk == [True] * (1 if disconnects else 100)


@pytest.mark.usefixtures("without_collections")
@pytest.mark.parametrize("chunks", [0, 1, 100])
def test_flask_releases_the_lock_of_a_download_without_a_collection(load, zk, chunks):
    shop, lock = load(FLASK), blocking.Lock(zk, "/exports/1")
    with closing(shop.zk), shop.app.test_request_context("/exports/1"):
        response = shop.app.full_dispatch_request()
        body = response.iter_encoded()
        assert [next(body) for _ in range(chunks)] == [b"row %d\n" % number for number in range(chunks)]
        assert lock.locked()
        response.close()
        assert not lock.locked()
