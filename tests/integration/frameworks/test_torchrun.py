"""A torchrun agent joins its run: the refusal of the default id, and the time limits."""

from __future__ import annotations

import pickle
import subprocess
import sys
import time
from concurrent.futures import Future
from threading import Thread
from types import SimpleNamespace

import pytest

from coord.blocking import Lock, Party, connect
from coord.testing import server_in_thread
from tests.integration.frameworks.torch_stand_in import load_torchrun
from tests.support.waiting import WAIT_SECONDS, wait_until

LOCK = "/torchrun/job/lock"


class Handler:
    """Like PyTorch's handler, it keeps a pickled state, which `shutdown` marks as closed."""

    def __init__(self, store, backend, _params):
        self.store = store
        self.backend = backend

    def write(self, *, closed=False):
        stored = self.backend.get_state()
        self.backend.set_state(pickle.dumps(SimpleNamespace(closed=closed)), stored and stored[1])

    def shutdown(self):
        self.write(closed=True)
        return True

    def lose_session(self):
        for membership in self.store._owned:
            membership.close()


@pytest.fixture
def server():
    with server_in_thread() as handle:
        yield handle


@pytest.fixture
def torchrun(monkeypatch):
    monkeypatch.setenv("TORCH_DISABLE_SHARE_RDZV_TCP_STORE", "1")
    return load_torchrun(monkeypatch, create_handler=Handler)


@pytest.fixture
def start_agent(server, torchrun):
    """Starts to join a run in a thread, and returns a future of the agent's handler."""
    handlers = []

    def join(run_id, future, settings):
        params = SimpleNamespace(endpoint=server.connect_string, run_id=run_id, get=settings.get)
        try:
            handler = torchrun.backend()(params)
        except Exception as error:
            future.set_exception(error)
        else:
            handlers.append(handler)
            future.set_result(handler)

    def start(run_id="job", **settings):
        future = Future()
        Thread(target=join, args=(run_id, future, settings), daemon=True).start()
        return future

    yield start
    for handler in handlers:
        handler.lose_session()
        handler.store._zk.close()


def contenders(zk):
    return set(zk.children(LOCK))


def test_an_agent_without_an_id_is_refused(server, start_agent):
    with pytest.raises(ValueError, match="pass the same --rdzv-id"):
        start_agent("none").result(WAIT_SECONDS)
    with connect(server.connect_string) as zk:
        assert zk.exists("/torchrun") is None


def test_an_agent_with_an_id_joins_its_run(start_agent, caplog):
    start_agent("job").result(WAIT_SECONDS).store.set("key", "value")
    assert "--rdzv-id" not in caplog.text


@pytest.mark.slow
def test_an_agent_gives_up_connecting(server, torchrun, start_agent):
    server.stop()
    agent = start_agent()
    wait_until(lambda: server.advance(10) or agent.done())
    assert isinstance(agent.exception(), torchrun.RendezvousConnectionError)
    assert server.connect_string in str(agent.exception())


@pytest.mark.slow
def test_an_agent_gives_up_if_coord_fails_while_it_waits_for_the_lock(server, torchrun, start_agent):
    with connect(server.connect_string) as zk:
        zk.create(f"{LOCK}/{'0' * 32}__lock__", sequential=True, make_parents=True)
        agent = start_agent()
        wait_until(lambda: len(contenders(zk)) == 2)
    server.stop()
    wait_until(lambda: server.advance(10) or agent.done())
    assert isinstance(agent.exception(), torchrun.RendezvousConnectionError)


@pytest.mark.slow
def test_agents_wait_for_the_lock_as_long_as_coord_is_available(server, torchrun, start_agent):
    with connect(server.connect_string) as zk:
        with Lock(zk, LOCK):
            agents = [start_agent() for _ in range(5)]
            for _ in range(3):
                wait_until(lambda: len(contenders(zk)) == 6)
                server.advance(torchrun.REQUEST_SECONDS * 0.75)
            assert not any(agent.done() for agent in agents)
        for agent in agents:
            agent.result(WAIT_SECONDS)
        assert len(Party(zk, "/torchrun/job/agents").members()) == 5


@pytest.fixture
def running(start_agent):
    handler = start_agent().result(WAIT_SECONDS)
    handler.write()
    return handler


def start_waiting_agent(start_agent, caplog):
    agent = start_agent(keep_alive_interval="50", keep_alive_max_attempt="60")
    wait_until(lambda: agent.done() or "no heartbeat for 3000 s" in caplog.text)
    assert not agent.done()
    return agent


def test_a_new_host_joins_a_running_job(start_agent, running):
    assert start_agent().result(WAIT_SECONDS).backend.get_state() == running.backend.get_state()


@pytest.mark.slow
def test_a_new_host_does_not_erase_a_job_whose_agents_have_lost_their_sessions(start_agent, running, caplog):
    running.lose_session()
    agent = start_waiting_agent(start_agent, caplog)
    with Party(running.store._zk, "/torchrun/job/agents").join():  # the agent is back
        assert agent.result(WAIT_SECONDS).backend.get_state() is not None


@pytest.mark.slow
def test_a_job_that_follows_a_killed_one_waits_for_the_heartbeat_limit(start_agent, running):
    began = time.monotonic()
    running.write()
    running.lose_session()
    agent = start_agent(keep_alive_interval="1", keep_alive_max_attempt="2")
    assert agent.result(WAIT_SECONDS).backend.get_state() is None
    assert time.monotonic() - began > 1.9


def test_a_second_launch_starts_at_once_with_a_clean_state(start_agent, running, caplog):
    running.store.set("key", "value")
    assert running.shutdown()
    assert running.shutdown(), "a second call does no harm"
    second = start_agent(keep_alive_interval="3000").result(WAIT_SECONDS)
    assert second.backend.get_state() is None
    assert not second.store.check(["key"])
    assert "previous job" not in caplog.text


@pytest.mark.slow
def test_the_wait_for_the_other_hosts_of_a_failed_job_is_limited(torchrun, start_agent, running, monkeypatch):
    monkeypatch.setitem(torchrun.backend.__globals__, "LEAVE_SECONDS", 0.1)
    start_agent().result(WAIT_SECONDS)  # this host keeps training
    running.shutdown()
    state, _ = start_agent(keep_alive_interval="3000").result(WAIT_SECONDS).backend.get_state()
    assert pickle.loads(state).closed, "PyTorch then reports that the rendezvous is closed"


@pytest.mark.slow
def test_a_second_launch_waits_for_the_other_hosts(torchrun, start_agent, running, caplog, monkeypatch):
    monkeypatch.setitem(torchrun.backend.__globals__, "LEAVE_SECONDS", WAIT_SECONDS)
    slower = start_agent().result(WAIT_SECONDS)
    running.shutdown()
    agent = start_waiting_agent(start_agent, caplog)
    slower.shutdown()
    assert agent.result(WAIT_SECONDS).backend.get_state() is None


@pytest.mark.slow
def test_the_plugin_can_be_imported_before_pytorch(tmp_path):
    """PyTorch loads the entry point while its rendezvous package is being imported."""
    package = tmp_path / "torch/distributed/elastic/rendezvous"
    package.mkdir(parents=True)
    (tmp_path / "torch/__init__.py").touch()
    (tmp_path / "torch/distributed/__init__.py").write_text("DistStoreError = Store = object")
    (package / "dynamic_rendezvous.py").write_text("RendezvousBackend = create_handler = object")
    (package / "__init__.py").write_text(
        "RendezvousConnectionError = RendezvousHandler = RendezvousParameters = object\n"
        "from coord.contrib.torchrun import backend\n"
        "registered = backend()\n"
    )
    command = [sys.executable, "-c", "import coord.contrib.torchrun"]
    subprocess.run(command, cwd=tmp_path, check=True, timeout=WAIT_SECONDS)
