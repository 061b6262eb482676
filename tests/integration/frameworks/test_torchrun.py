"""A torchrun agent joins its run: the warning about the default id, and the time limits."""

from __future__ import annotations

from concurrent.futures import Future
from threading import Thread
from types import SimpleNamespace

import pytest

from coord.blocking import Lock, Party, connect
from coord.testing import server_in_thread
from tests.integration.frameworks.torch_stand_in import load_torchrun
from tests.support.waiting import WAIT_SECONDS, wait_until

LOCK = "/torchrun/job/lock"


@pytest.fixture
def server():
    with server_in_thread() as handle:
        yield handle


@pytest.fixture
def torchrun(monkeypatch):
    monkeypatch.setenv("TORCH_DISABLE_SHARE_RDZV_TCP_STORE", "1")
    return load_torchrun(monkeypatch, create_handler=lambda store, *_: store)


@pytest.fixture
def start_agent(server, torchrun):
    """Starts to join a run in a thread, and returns a future of the agent's store."""
    stores = []

    def join(run_id, future):
        params = SimpleNamespace(endpoint=server.connect_string, run_id=run_id, get={}.get)
        try:
            store = torchrun.backend()(params)
        except Exception as error:
            future.set_exception(error)
        else:
            stores.append(store)
            future.set_result(store)

    def start(run_id="job"):
        future = Future()
        Thread(target=join, args=(run_id, future), daemon=True).start()
        return future

    yield start
    for store in stores:
        for membership in store._owned:
            membership.close()
        store._zk.close()


def contenders(zk):
    return set(zk.children(LOCK))


@pytest.mark.parametrize(("run_id", "warnings"), [("none", 1), ("job", 0)])
def test_only_the_default_id_causes_a_warning(start_agent, caplog, run_id, warnings):
    start_agent(run_id).result(WAIT_SECONDS).set("key", "value")
    assert caplog.text.count("give each job its own --rdzv-id") == warnings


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
