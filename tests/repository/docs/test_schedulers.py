"""The examples of docs/howto that need a framework, run by it: two workers, one job.

The code is the page's own: each block with a caption is imported as the file of that name. A second import is
a second worker. The frameworks are imported by their tests: that takes a second, for which whoever runs other
tests need not wait.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import closing
from datetime import UTC, datetime
from importlib import import_module
from importlib.util import module_from_spec, spec_from_file_location
from io import StringIO
from pathlib import Path
from queue import SimpleQueue
from types import ModuleType

import pytest

from coord import blocking
from coord.testing import ServerHandle
from tests.repository.docs.documents import blocks
from tests.support.waiting import WAIT_SECONDS, wait_until

NAMES = ("fastapi.md", "django.md", "celery.md", "apscheduler.md")
"""If two pages have a file of the same name, the later page counts."""
PAGES = [Path(__file__).parents[3] / "docs" / "howto" / name for name in NAMES]

PRICES = """\
import asyncio
from contextlib import asynccontextmanager

from coord import aio
from coord.contrib.starlette import lifespan
from fastapi import FastAPI, Request


@asynccontextmanager
async def app_lifespan(app):
    async with lifespan("127.0.0.1:2181")(app) as state:
        async with asyncio.timeout(30):
            zk = await state["coord"].connected()

        async with aio.Once(zk, "/jobs/announce").turn(app.version) as grant:
            if grant:  # one worker does this while the others wait
                print("announcing", app.version)

        async with aio.watch_config(zk, "/config/shop", default={"discount": 0}) as config:
            yield {**state, "config": config}


app = FastAPI(version="1.4", lifespan=app_lifespan)


@app.get("/discount")
async def discount(request: Request):
    return request.state.config.value
"""
"""The application that "Use coord during startup" in fastapi.md describes."""

Worker = Callable[[str], ModuleType]


@pytest.fixture
def worker(coord_server: ServerHandle, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Worker:
    """Imports a file of the pages, as a process of its own would."""
    texts = [page.read_text(encoding="utf-8") for page in PAGES]
    files = {block.caption: block.text for text in texts for block in blocks(text)} | {"prices.py": PRICES}

    def start(name: str) -> ModuleType:
        file = tmp_path / Path(name).name
        file.write_text(files[name].replace("127.0.0.1:2181", coord_server.connect_string), encoding="utf-8")
        spec = spec_from_file_location(file.stem, file)
        assert spec is not None
        assert spec.loader is not None
        module = module_from_spec(spec)
        monkeypatch.setitem(sys.modules, file.stem, module)
        spec.loader.exec_module(module)
        return module

    return start


@pytest.mark.slow
def test_the_celery_example_has_one_leading_beat(worker: Worker) -> None:
    """One beat leads, and has the timetable."""
    from celery.beat import Service

    app = worker("shop.py").app
    app.conf.update(broker_url="memory://", beat_max_loop_interval=0.1)
    beats = [Service(app, scheduler_cls=app.conf.beat_scheduler).get_scheduler() for _ in range(2)]
    leader, other = beats
    wait_until(leader.tick)
    assert other.tick() == 0
    assert leader.schedule["report"].task == app.tasks["shop.report"].name
    for beat in beats:
        beat.close()


@pytest.mark.slow
def test_celery_drops_a_second_message(worker: Worker, capsys: pytest.CaptureFixture[str]) -> None:
    tasks = worker("shop_once.py")
    for task_id in ("one", "one", "two"):
        tasks.bill.apply(task_id=task_id).get()
    assert capsys.readouterr().out == "sending the bills\n" * 2


@pytest.mark.slow
def test_the_apscheduler_example_runs_the_job_once(worker: Worker, capfd: pytest.CaptureFixture[str]) -> None:
    from apscheduler.events import EVENT_JOB_EXECUTED

    done: SimpleQueue[object] = SimpleQueue()
    due, schedulers = datetime(2026, 12, 19, 2, tzinfo=UTC), []
    for _ in range(2):
        scheduler = worker("reports.py").scheduler
        scheduler.add_listener(done.put, EVENT_JOB_EXECUTED)
        [job] = scheduler.get_jobs()
        job.modify(misfire_grace_time=None)
        worker("gunicorn.conf.py").post_fork(None, None)
        job.modify(next_run_time=due)
        schedulers.append(scheduler)
    done.get(timeout=WAIT_SECONDS)
    for scheduler in schedulers:
        executor = scheduler._lookup_executor("once")
        wait_until(lambda executor=executor: not any(executor._instances.values()))
        scheduler.shutdown()
    assert done.empty()
    assert capfd.readouterr().out == "sending the report\n"


@pytest.mark.slow
def test_the_django_example_sends_the_reminders(
    worker: Worker, coord_server: ServerHandle, monkeypatch: pytest.MonkeyPatch
) -> None:
    from django.conf import settings
    from django.core.management import call_command

    if not settings.configured:
        settings.configure()
    monkeypatch.setattr(settings, "COORD_SERVER", coord_server.connect_string, raising=False)
    out = StringIO()
    for day in ("2026-12-19", "2026-12-19", "2026-12-20"):
        call_command(worker("shop/management/commands/remind.py").Command(), day, stdout=out)
    assert out.getvalue() == "sending the reminders for 2026-12-19\nsending the reminders for 2026-12-20\n"


def test_every_host_repeats_a_django_command_that_raises(
    worker: Worker, coord_server: ServerHandle, monkeypatch: pytest.MonkeyPatch
) -> None:
    from django.conf import settings
    from django.core.management import call_command

    if not settings.configured:
        settings.configure()
    monkeypatch.setattr(settings, "COORD_SERVER", coord_server.connect_string, raising=False)
    closed = StringIO()
    closed.close()
    for _ in range(3):
        with pytest.raises(ValueError, match="closed file"):
            call_command(worker("shop/management/commands/remind.py").Command(), "2026-12-19", stdout=closed)


def test_django_finds_the_command(worker: Worker, coord_server: ServerHandle) -> None:
    from django.core.management import find_commands

    settings = worker("shop/settings.py")
    app = settings.INSTALLED_APPS[-1]
    assert find_commands(str(Path(import_module(app).__path__[0], "management"))) == ["migrate_once"]
    assert coord_server.connect_string == settings.COORD_SERVER


@pytest.mark.slow
def test_fastapi_at_each_release(worker: Worker, capsys: pytest.CaptureFixture[str]) -> None:
    from fastapi.testclient import TestClient

    for version in ("1.4", "1.4", "1.5"):
        app = worker("prices.py").app
        app.version = version
        with TestClient(app):
            pass
    assert capsys.readouterr().out == "announcing 1.4\nannouncing 1.5\n"


# -- a live configuration -------------------------------------------------------------------------------


def test_django_follows_a_configuration(worker: Worker) -> None:
    coordination = worker("shop/coordination.py")
    with closing(coordination.zk) as zk, coordination.watches:
        assert coordination.config().value == {"discount": 0}
        zk.create("/config/shop", b'{"discount": 10}', make_parents=True)
        wait_until(lambda: coordination.config().value == {"discount": 10})


def test_fastapi_follows_a_configuration(worker: Worker, coord_server: ServerHandle) -> None:
    from fastapi.testclient import TestClient

    with (
        TestClient(worker("prices.py").app) as visitor,
        blocking.connect(coord_server.connect_string) as zk,
    ):
        assert visitor.get("/discount").json() == {"discount": 0}
        zk.create("/config/shop", b'{"discount": 10}', make_parents=True)
        wait_until(lambda: visitor.get("/discount").json() == {"discount": 10})
