"""Every plugin connects to the server that `COORD_PREFER` names."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import threading
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest

from coord import ConfigError, blocking
from coord.client.environment import ACCESS_VARIABLES
from coord.contrib.configured_server import with_preference
from tests.integration.frameworks.torch_stand_in import load_torchrun
from tests.support.servers import Implementation, ServerProcess
from tests.support.waiting import WAIT_SECONDS, wait_until

HOSTS = "a:2181,b:2181/shop"
DJANGO_SETTINGS = """\
from tests.integration.frameworks.shop_site.settings import *
INSTALLED_APPS = ["coord.contrib.django"]
"""


@pytest.fixture(autouse=True)
def empty_environment(monkeypatch):
    for variable in (*ACCESS_VARIABLES, "COORD_SERVER", "COORD_PREFER"):
        monkeypatch.delenv(variable, raising=False)


@pytest.mark.parametrize(
    ("server", "prefer", "options", "expected"),
    [
        pytest.param(None, None, {"timeout": 5}, {"timeout": 5}, id="neither variable"),
        pytest.param(HOSTS, "", {}, {}, id="an empty variable"),
        pytest.param(HOSTS, "b", {"timeout": 5}, {"timeout": 5, "prefer": "b"}, id="both variables"),
        pytest.param(None, "b", {}, {"prefer": "b"}, id="servers from a setting"),
        pytest.param("c:2181", "c", {}, {}, id="variables for other servers"),
        pytest.param(HOSTS, "b", {"prefer": "a"}, {"prefer": "a"}, id="the option wins"),
        pytest.param(HOSTS, "c", {"prefer": None}, {"prefer": None}, id="the option disables it"),
    ],
)
def test_when_the_variable_applies(server, prefer, options, expected, monkeypatch):
    for variable, value in (("COORD_SERVER", server), ("COORD_PREFER", prefer)):
        if value is not None:
            monkeypatch.setenv(variable, value)
    assert with_preference(HOSTS, options) == expected


@pytest.mark.parametrize("prefer", ["c:2181", "a:2182", "a:port", "a/other"])
def test_an_error_names_the_variable(prefer, monkeypatch):
    monkeypatch.setenv("COORD_PREFER", prefer)
    with pytest.raises(ConfigError, match="COORD_PREFER"):
        with_preference(HOSTS, {})


def use_starlette(directory, monkeypatch):
    from coord.contrib.starlette import lifespan

    async def serve():
        async with lifespan(startup_wait=WAIT_SECONDS)(None) as state:
            for_threads = await asyncio.to_thread(state["coord"].for_threads)
            assert for_threads.session.server == os.environ["COORD_PREFER"]

    asyncio.run(serve())


def use_celery(directory, monkeypatch):
    from celery import Celery

    from coord.contrib.celery import Scheduler

    app = Celery("shop", broker="memory://", set_as_current=False)
    app.conf.update(beat_max_loop_interval=0.1)
    scheduler = Scheduler(app)
    try:
        wait_until(scheduler.tick)
    finally:
        scheduler.close()


def use_apscheduler(directory, monkeypatch):
    from apscheduler.schedulers.background import BackgroundScheduler

    from coord.contrib.apscheduler import OnceExecutor

    ran = threading.Event()
    scheduler = BackgroundScheduler(timezone=UTC, executors={"default": OnceExecutor("/jobs")})
    scheduler.add_job(ran.set, "date", run_date=datetime.now(UTC), id="report", misfire_grace_time=100)
    scheduler.start()
    try:
        wait_until(ran.is_set)
    finally:
        scheduler.shutdown()


def use_django(directory, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[3]))
    (directory / "plain_settings.py").write_text(DJANGO_SETTINGS)
    words = [sys.executable, "-m", "django", "migrate_once", "--settings", "plain_settings"]
    subprocess.run(words, cwd=directory, check=True, capture_output=True, timeout=WAIT_SECONDS)


def use_torchrun(directory, monkeypatch):
    monkeypatch.setenv("TORCH_DISABLE_SHARE_RDZV_TCP_STORE", "1")
    torchrun = load_torchrun(monkeypatch)
    store = torchrun.backend()(SimpleNamespace(endpoint="", run_id="job", get={}.get)).store
    for membership in store._owned:
        membership.close()
    store._zk.close()


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    """The addresses of three standalone servers, so that a znode shows which one a plugin has used."""
    with ExitStack() as stack:
        processes = [
            ServerProcess(tmp_path_factory.mktemp("server"), {}, implementation=Implementation.COORD)
            for _ in range(3)
        ]
        yield [stack.enter_context(process).hosts for process in processes]


@pytest.mark.slow
@pytest.mark.parametrize("use", [use_starlette, use_celery, use_apscheduler, use_django, use_torchrun])
def test_a_plugin_uses_the_preferred_server(use, servers, tmp_path, monkeypatch):
    for number, preferred in enumerate(servers):
        chroot = f"/{use.__name__}-{number}"
        monkeypatch.setenv("COORD_SERVER", ",".join(servers) + chroot)
        monkeypatch.setenv("COORD_PREFER", preferred)
        use(tmp_path, monkeypatch)
        with blocking.connect(preferred) as zk:
            assert zk.exists(chroot) is not None
