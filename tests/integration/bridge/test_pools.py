"""The recipes of a `LazyClient` in the worker processes of the standard library, joblib and Dask."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.bridge import pool_program
from tests.repository.docs.documents import blocks
from tests.support.servers import ServerProcess
from tests.support.tools import require_module
from tests.support.waiting import WAIT_SECONDS

MANUAL = Path(__file__).parents[3] / "docs/howto/threads_and_asyncio.md"
METHODS = ("fork", "spawn", "forkserver")
FORMS = ("arguments", "decorated")


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    with ServerProcess(tmp_path_factory.mktemp("pools")) as server:
        yield server.hosts


def run(program, *arguments, **options):
    command = [sys.executable, str(program), *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=3 * WAIT_SECONDS, **options)
    assert done.returncode == 0, done.stderr
    return done.stdout


def check_engine(hosts, engine):
    result = json.loads(run(pool_program.__file__, hosts, engine))
    assert result["count"] == pool_program.TASKS
    assert result["sessions"] == result["processes"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "engine",
    [
        *(f"{kind} {method}" for kind in ("pool", "executor") for method in METHODS),
        *(f"cloudpickle {form}" for form in FORMS),
        "asyncio",
    ],
)
def test_each_worker_has_one_session_and_no_update_is_lost(hosts, engine):
    check_engine(hosts, engine)


@pytest.mark.nightly
@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("library", ["joblib", "dask"])
def test_the_same_holds_in_joblib_and_dask(hosts, library, form):
    require_module(library)
    check_engine(hosts, f"{library} {form}")


@pytest.mark.nightly
def test_the_manual_stores_a_dask_array(hosts, tmp_path):
    require_module("dask")
    [block] = [block for block in blocks(MANUAL.read_text(encoding="utf-8")) if block.caption == "store.py"]
    (tmp_path / "store.py").write_text(block.text.replace("127.0.0.1:2181", hosts))
    run("store.py", cwd=tmp_path)
    assert require_module("numpy").load(tmp_path / "numbers.npy").tolist() == list(range(100))
