"""A failure of the background thread is logged, ends everything in it, and is the cause of later errors."""

from __future__ import annotations

import sys
import threading
import traceback
from types import ModuleType

import pytest
import trio

from coord import blocking
from coord.bridge.portal import Portal, as_default
from tests.support.waiting import WAIT_SECONDS, wait_until

REASON = "a system task has a bug"


@pytest.fixture
def portal(world):
    """The server is in another portal, and keeps running."""
    with Portal() as portal, as_default(portal):
        yield portal


def crash(portal):
    async def fail():
        raise OSError(REASON)

    portal.post(trio.lowlevel.spawn_system_task, fail)


def has_cause(error):
    return REASON in "".join(traceback.format_exception(error))


def wait_for_log(caplog):
    (record,) = wait_until(lambda: [each for each in caplog.records if each.name == "coord.bridge"])
    assert record.levelname == "ERROR"
    assert has_cause(record.exc_info[1])


def test_pending_and_later_calls_have_the_cause(portal, caplog):
    pending = portal.submit(trio.sleep_forever)
    crash(portal)
    wait_for_log(caplog)
    for call in (pending.result, lambda: portal.call(trio.sleep, 0), lambda: portal.call_sync(int)):
        with pytest.raises(blocking.ClientClosed, match="background thread has failed") as raised:
            call()
        assert has_cause(raised.value)


def test_a_holder_loses_its_lock_and_leaves_its_blocks(world, portal, caplog):
    def hold():
        with blocking.connect(world.hosts) as zk, blocking.Lock(zk, "/lock") as grant:
            crash(portal)
            wait_for_log(caplog)
            assert grant.lost
            with pytest.raises(blocking.LockLost, check=has_cause):
                grant.ensure()
            with pytest.raises(blocking.ClientClosed, check=has_cause):
                zk.get("/")
            steps.append("checked")

    steps = []
    with pytest.raises(blocking.CoordError, check=has_cause):
        hold()
    assert steps == ["checked"]


def test_on_lost_is_called_only_for_a_grant_that_is_held(world, portal, caplog):
    lost = []
    zk = blocking.connect(world.hosts).start()
    with blocking.Lock(zk, "/released").acquire(on_lost=lost.append):
        pass
    held = blocking.Lock(zk, "/held").acquire(on_lost=lost.append)
    assert held
    crash(portal)
    wait_for_log(caplog)
    (grant,) = wait_until(lambda: lost)
    assert grant.path.startswith("/held/")
    assert grant.lost


def test_a_running_function_can_return(world, portal, caplog):
    has_returned = threading.Event()

    def lead(term):
        crash(portal)
        wait_until(lambda: term.lost)
        has_returned.set()

    with pytest.raises(blocking.ClientClosed) as raised, blocking.connect(world.hosts) as zk:
        blocking.Election(zk, "/election").run(lead)
    assert has_returned.wait(WAIT_SECONDS)
    wait_for_log(caplog)
    assert has_cause(raised.value)


def test_an_ordinary_close_has_no_cause(portal, caplog):
    portal.close()
    with pytest.raises(blocking.ClientClosed, match=r"^the client is closed$") as raised:
        portal.call(trio.sleep, 0)
    assert raised.value.__cause__ is None
    assert not [record for record in caplog.records if record.name == "coord.bridge"]


def test_the_error_names_the_setting_only_under_mod_wsgi(monkeypatch):
    with pytest.raises(RuntimeError, match=r"of this program$"):
        Portal(clock=object()).start()
    monkeypatch.setitem(sys.modules, "mod_wsgi", ModuleType("mod_wsgi"))
    with pytest.raises(RuntimeError, match="WSGIRestrictSignal Off"):
        Portal(clock=object()).start()
