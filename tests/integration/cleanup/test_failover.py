"""Recipes fail over on three members as soon as their process is killed, although no session can time out.

The times depend on the machine, so the tests only print them. Run pytest with ``-s`` to see them.
"""

from __future__ import annotations

import time

import pytest
import trio

from coord import blocking
from tests.integration.cleanup.programs import LONG_SESSIONS
from tests.support.ensemble.processes import EnsembleProcesses
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

CANDIDATE = """
    zk = blocking.connect(hosts, **OPTIONS).start()
    election = blocking.Election(zk, "/election")
    def lead(term):
        say("leading")
        term.wait_lost()
    threading.Thread(target=election.run, args=(lead,)).start()
"""

BROKER = """
    zk = blocking.connect(hosts, **OPTIONS).start()
    registry = blocking.BrokerRegistry(zk)
    controller = blocking.Controller(zk, assume_in_sync=True)
    registration = registry.register(blocking.BrokerInfo({id}, [("PLAINTEXT", "host{id}", 9092)]))
    broker = registration.__enter__()
    def lead(partition, grant):
        say("leading")
        grant.wait_lost()
    threading.Thread(target=registry.run_controller, args=(broker.id, controller.run)).start()
    threading.Thread(target=registry.run_leader, args=(broker, lead)).start()
"""


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    ensemble = EnsembleProcesses(tmp_path_factory.mktemp("ensemble"), config=LONG_SESSIONS)
    trio.run(ensemble.__aenter__)
    yield ensemble.hosts()
    trio.run(ensemble.__aexit__, None, None, None)


def fail_over(what, leader, successor):
    killed_at = time.monotonic()
    leader.process.kill()
    assert successor.read() == "leading"
    print(f"\n{what} failed over {time.monotonic() - killed_at:.2f} s after the kill")


def test_an_election(hosts, programs):
    leader, successor = programs.start(hosts), programs.start(hosts)
    leader.send(CANDIDATE)
    assert leader.read() == "leading"
    successor.run(CANDIDATE)
    wait_until(lambda: successor.evaluate("len(election.contenders())") == 2)
    fail_over("the election", leader, successor)


def test_the_partition_of_a_broker_that_is_also_the_controller(hosts, programs):
    first = programs.start(hosts, BROKER.format(id=1))
    with blocking.connect(hosts) as zk:
        wait_until(lambda: zk.exists("/controller"))
        second = programs.start(hosts, BROKER.format(id=2))
        blocking.Topics(zk).create("orders", assignment={0: [1, 2]})
    assert first.read() == "leading"
    fail_over("the partition", first, second)
