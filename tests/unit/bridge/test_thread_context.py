"""A function in another thread shares the caller's context variables, but no per-thread objects."""

from __future__ import annotations

import decimal
from contextvars import ContextVar, copy_context

import pytest

from coord.blocking import Counter, Election, Lock, connect
from tests.support.waiting import wait_until

tenant = ContextVar("tenant")
local_storage = ContextVar("asgiref.local")  # what `asgiref.Local` creates


def call_as_leader(zk, fn):
    Election(zk, "/leader").run(fn)


def call_as_listener(zk, fn):
    results = []
    grant = Lock(zk, "/lock").acquire(on_lost=lambda grant: results.append(fn(grant)))
    zk.delete(grant.path)
    wait_until(lambda: results)


@pytest.mark.parametrize("call", [call_as_leader, call_as_listener])
def test_a_callback_has_its_own_decimal_context_and_local_storage(world, call):
    shared = []
    seen = []

    def callback(_):
        seen.append((decimal.getcontext().prec, local_storage.get(None), tenant.get() is shared))
        decimal.getcontext().prec = 3
        return 1

    def caller():
        decimal.setcontext(decimal.Context(prec=50))
        local_storage.set({"default": "the caller's connection"})
        tenant.set(shared)
        with connect(world.hosts) as zk:
            call(zk, callback)
        assert decimal.getcontext().prec == 50
        assert local_storage.get() == {"default": "the caller's connection"}

    copy_context().run(caller)
    assert seen == [(50, None, True)]


def test_a_short_callback_keeps_the_local_storage_of_its_caller(world):
    """It has no thread of its own, and may need Django's time zone."""

    def caller():
        local_storage.set({"number": 7})
        with connect(world.hosts) as zk:
            counter = Counter(zk, "/counter")
            counter.update(lambda _: local_storage.get()["number"])
            return counter.value()

    assert copy_context().run(caller) == 7


def test_asgiref_still_uses_the_name_of_the_variable():
    from asgiref.local import Local

    context = copy_context()
    before = set(context)
    context.run(setattr, Local(), "connection", object())
    assert [variable.name for variable in set(context) - before] == [local_storage.name]
