"""A plugin does not start with an option that cannot work."""

import asyncio
import threading
from math import inf

import pytest
from apscheduler.schedulers.background import BackgroundScheduler
from celery import Celery

from coord import CREATOR_ACL, BadArguments, NoAuth, TlsSettings, blocking
from coord.contrib.apscheduler import OnceExecutor
from coord.contrib.celery import Scheduler
from coord.contrib.starlette import lifespan
from coord.testing import server_in_thread
from tests.support.waiting import WAIT_SECONDS

MISTAKES = [
    ({"timeout": "30"}, TypeError),
    ({"time_out": 30}, TypeError),
    ({"timeout": 0}, BadArguments),
    ({"connect_timeout": -1}, ValueError),
]


@pytest.fixture
def hosts():
    with server_in_thread() as server:
        yield server.connect_string


def beat(hosts, **settings):
    app = Celery("shop", broker="memory://", set_as_current=False)
    app.conf.update(coord_server=hosts, **settings)
    return Scheduler(app)


@pytest.mark.parametrize(("options", "error"), MISTAKES)
def test_an_executor_does_not_start(hosts, options, error):
    executor = OnceExecutor("/jobs", hosts, **options)
    scheduler = BackgroundScheduler(executors={"default": executor}, timezone="UTC")
    with pytest.raises(error):
        scheduler.start()
    assert not scheduler.running


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"remember": None}, TypeError),
        ({"remember": inf}, ValueError),
        ({"path": "/a//b"}, BadArguments),
        ({"max_workers": "many"}, ValueError),
    ],
)
def test_an_executor_refuses_what_would_fail_each_run(options, error):
    with pytest.raises(error, match=next(iter(options))):
        OnceExecutor(**{"path": "/jobs"} | options)


@pytest.mark.parametrize(("options", "error"), MISTAKES)
def test_a_lifespan_does_not_start(hosts, options, error):
    async def start():
        async with lifespan(hosts, **options)(None):
            pass

    with pytest.raises(error):
        asyncio.run(start())


def test_both_clients_of_a_lifespan_get_the_credentials_of_an_iterator(hosts):
    async def identities():
        async with lifespan(hosts, auth=iter([("digest", "user:password")]))(None) as state:
            zk = await state["coord"].connected()
            for_threads = await asyncio.to_thread(state["coord"].for_threads)
            return await zk.who_am_i(), await asyncio.to_thread(for_threads.who_am_i)

    for found in asyncio.run(identities()):
        assert "digest" in [identity.scheme for identity in found]


@pytest.mark.parametrize(("options", "error"), MISTAKES)
def test_a_beat_does_not_start(hosts, options, error):
    with pytest.raises(ValueError if error is BadArguments else error):
        beat(hosts, coord_options=options).tick()


def test_a_beat_uses_options_that_are_set_after_its_creation(hosts):
    scheduler = beat(hosts, coord_options={"timeout": 0})
    scheduler.app.conf.coord_options = {"auth": [("digest", "user:password")], "default_acl": CREATOR_ACL}
    try:
        scheduler.tick()
    finally:
        scheduler.close()
    with blocking.connect(hosts) as anonymous, pytest.raises(NoAuth):
        anonymous.children("/celery/shop")


def test_a_beat_does_not_start_with_a_relative_path(hosts):
    with pytest.raises(BadArguments, match="must start with '/'"):
        beat(hosts, coord_path="shop")


def test_a_beat_leads_with_a_trailing_slash(hosts, caplog):
    caplog.set_level("INFO", "coord.contrib")
    scheduler = beat(hosts, coord_path="/shop/")
    try:
        scheduler.tick()
    finally:
        scheduler.close()
    assert "this beat is now the leader of /shop" in caplog.messages


def test_a_beat_waits_for_a_missing_certificate(hosts, tmp_path, caplog):
    scheduler = beat(hosts, coord_options={"tls": TlsSettings.from_files(ca=tmp_path / "ca.pem")})
    try:
        assert scheduler.tick() > 0
    finally:
        scheduler.close()
    assert "ca.pem" in caplog.text


def test_an_executor_accepts_its_number_of_threads_as_text(hosts):
    executor = {"class": "coord.contrib.apscheduler:OnceExecutor", "path": "/jobs", "server": hosts}
    options = {"apscheduler.executors.default": executor | {"max_workers": "2"}}
    scheduler = BackgroundScheduler(options, timezone="UTC")
    together = threading.Barrier(3)
    for name in ("a", "b"):
        scheduler.add_job(together.wait, id=name, args=[WAIT_SECONDS], misfire_grace_time=None)
    scheduler.start()
    try:
        together.wait(WAIT_SECONDS)
    finally:
        scheduler.shutdown()
