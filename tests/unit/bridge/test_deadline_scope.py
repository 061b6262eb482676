"""A thread's deadline applies only to the thread and the context that have entered its block."""

from __future__ import annotations

from contextlib import closing
from contextvars import copy_context

import pytest

from coord.blocking import Lock, connect, fail_after
from tests.unit.bridge.world import join


@pytest.fixture
def zk(world):
    with connect(world.hosts, timeout=30) as zk:
        yield zk


def test_the_deadline_of_a_suspended_generator_applies_only_to_its_own_request(world, zk):
    def rows():
        with fail_after(1):
            while True:
                yield zk.get("/")

    def pay():
        with Lock(zk, "/order") as grant:
            return zk.exists(grant.path)

    request = copy_context()
    with closing(rows()) as download:
        request.run(next, download)
        world.pass_time(2)
        assert copy_context().run(pay)
        with pytest.raises(TimeoutError):
            request.run(next, download)
    assert request.run(pay)


def test_a_copy_of_the_context_has_the_deadline_in_the_same_thread_only(zk, in_thread):
    def call_from_both_threads():
        context = copy_context()
        join(in_thread(lambda: context.run(zk.create, "/other")))
        context.run(zk.create, "/same")

    with pytest.raises(TimeoutError), fail_after(0):
        call_from_both_threads()
    assert sorted(zk.children("/")) == ["other", "zookeeper"]
