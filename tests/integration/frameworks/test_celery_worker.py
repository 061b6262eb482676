"""A real Celery worker with the prefork pool skips a task while another process runs it."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest

from tests.repository.docs.documents import ROOT
from tests.support.waiting import WAIT_SECONDS, wait_until

APP = """
import json, pathlib, time
from celery import Celery, signals
from coord.blocking import LazyClient, with_lock_or_skip

transport = {"data_folder_in": "queue", "data_folder_out": "outbox", "polling_interval": 0.05}
app = Celery("feeds", broker="filesystem://", broker_transport_options=transport)
zk = LazyClient(HOSTS, timeout=4)


@app.task(name="refresh")
@with_lock_or_skip(zk, "/feeds/{feed}")
def refresh(feed):
    pathlib.Path(f"began-{feed}").touch()
    while pathlib.Path(f"hold-{feed}").exists():
        time.sleep(0.02)
    return feed


@signals.task_postrun.connect
def record(retval, **_):
    with open("results", "a") as file:
        print(json.dumps(type(retval).__name__ if isinstance(retval, Exception) else retval), file=file)
"""


@pytest.mark.slow
def test_a_worker_skips_a_busy_task_and_reports_an_outage(coord_server, tmp_path):
    (tmp_path / "queue").mkdir()
    (tmp_path / "outbox").mkdir()
    (tmp_path / "results").touch()
    (tmp_path / "hold-news").touch()
    (tmp_path / "feeds.py").write_text(APP.replace("HOSTS", repr(coord_server.connect_string)))
    options = {"cwd": tmp_path, "env": os.environ | {"PYTHONPATH": f"{tmp_path}{os.pathsep}{ROOT}"}}
    celery = [sys.executable, "-m", "celery", "--app", "feeds"]

    def send(feed):
        subprocess.run([*celery, "call", "refresh", f"--args={json.dumps([feed])}"], check=True, **options)
        # Kombu creates the file before it writes the message, and a worker stops if it reads an empty one.
        for message in (tmp_path / "outbox").glob("*.celery.msg"):
            message.rename(tmp_path / "queue" / message.name)

    def results(count):
        wait_until(lambda: (tmp_path / "results").read_text().count("\n") >= count)
        return [json.loads(line) for line in (tmp_path / "results").read_text().splitlines()]

    worker = subprocess.Popen(
        [*celery, "worker", "--concurrency=2", "--loglevel=INFO", "--logfile=log"], **options
    )
    try:
        send("news")
        wait_until((tmp_path / "began-news").exists)
        send("news")
        assert results(1) == [None]
        send("sports")
        assert results(2)[1] == "sports"
        (tmp_path / "hold-news").unlink()
        assert results(3)[2] == "news"
        coord_server.kill()
        send("weather")
        assert results(4)[3] == "ConnectionLost"
    finally:
        (tmp_path / "hold-news").unlink(missing_ok=True)
        worker.terminate()
        worker.wait(WAIT_SECONDS)
    assert "skipped a call of refresh, because the lock /feeds/news is busy" in (tmp_path / "log").read_text()
    assert not (tmp_path / "began-weather").exists()
