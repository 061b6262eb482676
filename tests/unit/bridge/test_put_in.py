"""In a thread, `Queue.put_in` ends when the grant of its transaction is lost."""

from __future__ import annotations

import threading

import pytest

from coord.blocking import Election, GrantLost, Lock, Queue, connect
from tests.unit.bridge.world import join

FENCES = {
    "lock": (lambda zk: Lock(zk, "/lock"), "transaction"),
    "term": (lambda zk: Election(zk, "/leader").lead(), "transaction"),
    "item": (lambda zk: Queue(zk, "/input").take(), "transaction"),
    "consumption": (lambda zk: Queue(zk, "/input").take(), "consume"),
}


@pytest.mark.sampled
@pytest.mark.parametrize(("hold", "method"), FENCES.values(), ids=FENCES)
@pytest.mark.parametrize("has_outage", [True, False])
def test_put_in_waits_only_while_its_grant_is_held(world, in_thread, hold, method, has_outage):
    errors = []
    is_held = threading.Event()
    may_put = threading.Event()

    def stage():
        try:
            with hold(zk) as grant, getattr(grant, method)() as transaction:
                is_held.set()
                may_put.wait()
                output.put_in(transaction, b"result")
        except GrantLost as error:
            errors.append(error)

    with connect(world.hosts, timeout=20) as zk:
        Queue(zk, "/input").put(b"job")
        output = Queue(zk, "/output")
        thread = in_thread(stage)
        is_held.wait()
        if has_outage:
            world.portal.call(world.server.kill)
        may_put.set()
        if has_outage:
            world.pass_time_until(lambda: errors)
        join(thread)
        assert len(errors) == has_outage
        assert has_outage or output.size() == 1
