"""The plugins for FastAPI, APScheduler, Django and Celery on Windows."""

from __future__ import annotations

import sys
import textwrap
import threading

from apscheduler.schedulers.background import BackgroundScheduler
from fastapi import Depends, FastAPI
from fastapi.testclient import TestClient

from coord import aio, blocking
from coord.contrib.apscheduler import OnceExecutor
from coord.contrib.starlette import async_client, lifespan
from tests.support.waiting import wait_until
from tests.windows.programs import python, run


def test_a_fastapi_view_takes_a_lock(shared_server):
    app = FastAPI(lifespan=lifespan(shared_server))

    @app.get("/")
    async def view(zk=Depends(async_client)):  # noqa: B008  this is FastAPI's idiom
        async with aio.Lock(zk, "/fastapi") as grant:
            return grant.token

    with TestClient(app) as client:
        assert 0 < client.get("/").json() < client.get("/").json()


def test_apscheduler_runs_a_job_and_records_it(shared_server):
    has_run = threading.Event()
    scheduler = BackgroundScheduler(timezone="UTC")
    scheduler.add_executor(OnceExecutor("/apscheduler", shared_server), "default")
    scheduler.add_job(has_run.set, "cron", second="*", id="report")
    scheduler.start()
    try:
        wait_until(has_run.is_set, "the job's first run")
    finally:
        scheduler.shutdown()
    with blocking.connect(shared_server) as zk:
        assert zk.exists("/apscheduler/report")


def test_django_migrates_once(shared_server, tmp_path):
    code = """
        import sys
        import django
        from django.conf import settings
        from django.core.management import call_command

        settings.configure(
            INSTALLED_APPS=["django.contrib.contenttypes", "coord.contrib.django"],
            DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "database"}},
            COORD_SERVER=sys.argv[1],
        )
        django.setup()
        call_command("migrate_once")
    """
    assert "Applying contenttypes" in run(*python(code, shared_server), cwd=tmp_path).stdout


def test_celery_beat_sends_a_due_task(shared_server, start, tmp_path):
    application = f"""
        from celery import Celery

        app = Celery("shop", broker="memory://")
        app.conf.beat_schedule = {{"report": {{"task": "shop.report", "schedule": 1.0}}}}
        app.conf.beat_scheduler = "coord.contrib.celery:Scheduler"
        app.conf.coord_server = "{shared_server}"
    """
    (tmp_path / "shop.py").write_text(textwrap.dedent(application))
    beat = start(sys.executable, "-u", "-m", "celery", "--app", "shop", "beat", "--loglevel", "INFO")
    assert "shop.report" in beat.expect("due task")
    with blocking.connect(shared_server) as zk:
        assert zk.exists("/celery/shop/entries/report")
