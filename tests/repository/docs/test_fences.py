"""The manual's fences reject a former holder that writes between its successor's first read and first write.

`test_redis_fence.py` checks the fence for Redis.
"""

from __future__ import annotations

import os
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

from benchmarks.local.postgres import missing_postgres, temporary_postgres
from tests.repository.docs.documents import ROOT, blocks
from tests.robustness.web_trial.database import create_database
from tests.robustness.web_trial.programs import DJANGO, FASTAPI, FLASK, SITES, Edit, write_programs
from tests.support.waiting import WAIT_SECONDS

VIEW_FILES = {FASTAPI: "orders.py", FLASK: "app.py", DJANGO: "shop/views.py"}


def example(page, containing):
    text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    (code,) = (block.text for block in blocks(text) if containing in block.text)
    return code


def output_of(*arguments, **options):
    command = [sys.executable, *arguments]
    return subprocess.check_output(command, text=True, timeout=WAIT_SECONDS, **options)


@pytest.mark.slow
def test_the_row_of_an_order_rejects_the_late_write(coord_server):
    code = example("explanation/fencing.md", "def set_state")
    output = output_of("-c", code.replace("127.0.0.1:2181", coord_server.connect_string))
    assert output.splitlines()[-2:] == ["delivered rejected", "recalled accepted"]


@pytest.mark.slow
def test_the_store_of_the_tutorial_gives_each_number_to_one_report(coord_server, tmp_path):
    write_programs("tutorial.md", tmp_path, [], {"local:": coord_server.connect_string})
    output_of("writer.py", cwd=tmp_path)
    with closing(sqlite3.connect(tmp_path / "reports.db")) as db:
        assert db.execute("SELECT * FROM reports").fetchall() == [(1, "two")]


def test_a_replica_rejects_the_former_leader_after_a_read():
    names = {}
    exec(example("howto/replication.md", "def log_in_epoch"), names)
    replica = names["Replica"]()
    with replica.log_in_epoch(2) as log:
        assert log == []
    with pytest.raises(names["EpochEnded"]), replica.log_in_epoch(1) as log:
        log.append("late")
    with replica.log_in_epoch(2) as log:
        assert log == []


@pytest.mark.slow
@pytest.mark.needs(missing_postgres())
@pytest.mark.parametrize("application", VIEW_FILES, ids=lambda application: application.name)
def test_a_web_application_charges_an_order_once(application, coord_server, tmp_path):
    file = VIEW_FILES[application]
    lock_path = 'f"/orders/{order_id}"' if application is DJANGO else 'f"/orders/{order}"'
    # Each request gets its own lock, so the former holder notices no loss, and only the fence can stop it.
    edits = [Edit(file, lock_path, "next(lock_paths)"), Edit(file, " as grant,", " as grant, pause(),")]
    with temporary_postgres() as postgres:
        address = create_database(postgres)
        replacements = {"127.0.0.1:2181": coord_server.connect_string, "dbname=shop": address}
        write_programs(application.page, tmp_path, edits, replacements)
        environment = os.environ | {
            "PYTHONPATH": os.pathsep.join([str(ROOT), str(tmp_path)]),
            "COORD_SERVER": coord_server.connect_string,
            "DATABASE": address,
            "DJANGO_SETTINGS_MODULE": f"{SITES}.django_settings",
        }
        charges = output_of(
            "-m", "tests.repository.docs.late_payment", application.name, file, env=environment
        )
    assert int(charges) == 1
