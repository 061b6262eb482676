"""Every plugin works on a server that requires TLS and credentials, and applies the default ACL."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import threading
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest

from coord import ACL, CREATOR_ACL, AuthFailed, Id, Perms, TlsSettings, blocking
from coord.client.environment import ACCESS_VARIABLES
from coord.wire.digest_ids import digest_id
from tests.integration.frameworks.torch_stand_in import load_torchrun
from tests.support.certificates import Authority
from tests.support.servers import HOST, Implementation, ServerProcess, free_port
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.slow

ONLY_ANN = [ACL(Perms.ALL, Id("digest", digest_id("ann", "secret")))]


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    directory = tmp_path_factory.mktemp("secure")
    authority, port = Authority(directory), free_port()
    config = {
        "secureClientPort": str(port),
        "secureClientPortAddress": HOST,
        "ssl.keyStore.location": str(authority.issue(HOST)),
        "ssl.clientAuth": "none",
    }
    with ServerProcess(directory, config, implementation=Implementation.COORD) as server:
        yield SimpleNamespace(hosts=f"{HOST}:{port}", plain_hosts=server.hosts, ca=authority.file)


@pytest.fixture
def options(secure):
    tls = TlsSettings.from_files(ca=secure.ca)
    return {"tls": tls, "auth": [("digest", "ann:secret")], "default_acl": CREATOR_ACL}


@pytest.fixture
def hosts(secure, options, request):
    """A connection string whose chroot does not exist yet. All znodes in it must end up private."""

    def check(path):
        assert zk.get_acl(path)[0] == ONLY_ANN, path
        return 1 + sum(check(f"{path}/{name}") for name in zk.children(path))

    chroot = f"/{request.node.name}"
    yield secure.hosts + chroot
    with blocking.connect(secure.hosts, **options) as zk:
        assert check(chroot) > 1


def test_starlette(hosts, options):
    from coord.contrib.starlette import lifespan

    async def serve():
        async with lifespan(hosts, startup_wait=WAIT_SECONDS, **options)(None) as state:
            await state["coord"].now().create("/by-asyncio")
            await asyncio.to_thread(lambda: state["coord"].for_threads().create("/by-a-thread"))

    asyncio.run(serve())


def test_celery(hosts, options):
    from celery import Celery

    from coord.contrib.celery import Scheduler

    app = Celery("shop", broker="memory://", set_as_current=False)
    app.conf.update(coord_server=hosts, coord_options=options, beat_max_loop_interval=0.1)
    scheduler = Scheduler(app)
    try:
        wait_until(scheduler.tick)
    finally:
        scheduler.close()


def test_celery_beat_ends_if_its_credentials_are_refused(secure):
    from celery import Celery

    from coord.contrib.celery import Scheduler

    app = Celery("shop", broker="memory://", set_as_current=False)
    app.conf.update(coord_server=secure.plain_hosts, coord_options={"auth": [("unknown", "secret")]})
    scheduler = Scheduler(app)
    try:
        with pytest.raises(AuthFailed):
            scheduler.tick()
    finally:
        scheduler.close()


def test_apscheduler(hosts, options):
    from apscheduler.schedulers.background import BackgroundScheduler

    from coord.contrib.apscheduler import OnceExecutor

    ran = threading.Event()
    scheduler = BackgroundScheduler(
        timezone=UTC, executors={"default": OnceExecutor("/jobs", hosts, **options)}
    )
    scheduler.add_job(ran.set, "date", run_date=datetime.now(UTC), id="report", misfire_grace_time=100)
    scheduler.start()
    try:
        wait_until(ran.is_set)
    finally:
        scheduler.shutdown()


def test_django(secure, hosts, tmp_path):
    (tmp_path / "private_settings.py").write_text(f"""\
import sys
sys.path.append({str(Path(__file__).parents[3])!r})
from coord import CREATOR_ACL, TlsSettings
from tests.integration.frameworks.shop_site.settings import *
INSTALLED_APPS = ["coord.contrib.django"]
COORD_SERVER = {hosts!r}
tls = TlsSettings.from_files(ca={str(secure.ca)!r})
COORD_OPTIONS = dict(tls=tls, auth=[("digest", "ann:secret")], default_acl=CREATOR_ACL)
""")
    words = [sys.executable, "-m", "django", "migrate_once", "--settings", "private_settings"]
    subprocess.run(words, cwd=tmp_path, check=True, capture_output=True, timeout=WAIT_SECONDS)


@pytest.fixture
def join_run(secure, monkeypatch):
    """Joins a run of torchrun at an endpoint, with the team's variables in the environment."""
    for variable in (*ACCESS_VARIABLES, "COORD_SERVER"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("TORCH_DISABLE_SHARE_RDZV_TCP_STORE", "1")
    monkeypatch.setenv("COORD_TLS_CA", str(secure.ca))
    monkeypatch.setenv("COORD_AUTH", "digest:ann:secret")
    monkeypatch.setenv("COORD_ACL", "auth::cdrwa")
    torchrun, stores = load_torchrun(monkeypatch), []

    def join(endpoint):
        stores.append(torchrun.backend()(SimpleNamespace(endpoint=endpoint, run_id="job", get={}.get)).store)
        return stores[-1]

    yield join
    for store in stores:
        for membership in store._owned:
            membership.close()
        store._zk.close()


def test_torchrun(hosts, join_run):
    join_run(hosts).set("key", "value")


def test_torchrun_uses_the_variables_for_no_other_server(secure, join_run, monkeypatch, caplog):
    monkeypatch.setenv("COORD_SERVER", secure.hosts)
    store = join_run(f"{secure.plain_hosts}/other")
    assert [identity.scheme for identity in store._zk.who_am_i()] == ["ip"]
    assert "ignoring COORD_AUTH, COORD_ACL, COORD_TLS_CA, because" in caplog.text


def test_torchrun_leaves_the_runs_of_other_teams_alone(secure, join_run):
    with blocking.connect(secure.plain_hosts, auth=[("digest", "bob:secret")]) as bob:
        bob.ensure_path("/shared/torchrun")
        bob.ensure_path("/shared/torchrun/bobs/state", acl=CREATOR_ACL)
        join_run(f"{secure.hosts}/shared")
        assert sorted(bob.children("/shared/torchrun")) == ["bobs", "job"]
