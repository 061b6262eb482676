"""A module-level client and `with_lock` exclude the workers of real web servers and of Celery."""

from __future__ import annotations

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from urllib.request import urlopen

import pytest

from coord import blocking
from tests.support.waiting import WAIT_SECONDS, wait_until
from tests.support.workers import run_workers

pytestmark = pytest.mark.slow

APPS = "tests.integration.frameworks.guarded"


@pytest.fixture
def serve(coord_server, tmp_path):
    """Runs a server until the block ends. All of its processes must then close their sessions."""

    def serve(*arguments, pass_fds=()):
        environment = {"COORD_SERVER": coord_server.connect_string, "LOG": str(tmp_path / "log")}
        return run_workers(arguments, tmp_path, environment, pass_fds=pass_fds)

    yield serve
    assert coord_server.sessions() == ()


def check_exclusion(server, directory, processes):
    """Let the first of four calls end only when all have asked for the lock. They must then take turns."""
    log = directory / "log"
    with blocking.connect(server.connect_string) as zk:
        lock = blocking.Lock(zk, "/orders/13")
        wait_until(lambda: log.exists() and len(lock.contenders()) == 4)
        assert len({contender.session_id for contender in lock.contenders()}) == processes
        (directory / "go").touch()
        wait_until(lambda: not lock.contenders())
    events = [line.split() for line in log.read_text().splitlines()]
    assert [event[:2] for event in events] == [["start", "13"], ["end", "13"]] * 4
    assert len({pid for *_, pid in events}) == processes


def pay(listener):
    with urlopen(f"http://127.0.0.1:{listener.getsockname()[1]}/pay/13", timeout=WAIT_SECONDS) as response:
        return response.status


def test_flask_under_gunicorn_with_preload(serve, coord_server, tmp_path):
    with ThreadPoolExecutor(4) as pool, socket.create_server(("127.0.0.1", 0)) as listener:
        options = "--preload", "--workers=4", "--timeout=0", f"--bind=fd://{listener.fileno()}"
        with serve("gunicorn", *options, f"{APPS}.flask_app:app", pass_fds=[listener.fileno()]):
            responses = pool.map(pay, [listener] * 4)
            check_exclusion(coord_server, tmp_path, processes=4)
            assert list(responses) == [200] * 4


def test_fastapi_under_hypercorn(serve, coord_server, tmp_path):
    """Each of the two processes has its own port, so that both get requests."""
    with ThreadPoolExecutor(4) as pool, ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(2)]
        for descriptor in (listener.fileno() for listener in listeners):
            options = "--workers=0", f"--bind=fd://{descriptor}"
            stack.enter_context(
                serve("hypercorn", *options, f"{APPS}.fastapi_app:app", pass_fds=[descriptor])
            )
        responses = pool.map(pay, listeners * 2)
        check_exclusion(coord_server, tmp_path, processes=2)
        assert list(responses) == [200] * 4


def test_celery_in_the_prefork_pool(serve, coord_server, tmp_path):
    with serve("celery", f"--app={APPS}.celery_app", "worker", "--pool=prefork", "--concurrency=4"):
        check_exclusion(coord_server, tmp_path, processes=4)
