"""A session whose watches never fit expires, and a brief shortage costs a client nothing."""

from itertools import cycle

import pytest

from coord.replica.clients.connected_clients import MEMORY_CHECK_TICKS
from coord.replica.clients.passwords import password_for_client
from coord.replica.clients.refused_restorations import RefusedRestorations
from coord.wire.records import Op, PathWatchRequest, SetWatchesRequest
from tests.unit.replica.member import FakeClient
from tests.unit.replica.test_memory_guard import Filled, paths

TIMEOUT_MS = 5000
TICK_MS = 100
FITTING, TOO_MANY = 500, 3000


class Short(Filled):
    """A member without free memory. The session of its first client holds /grant."""

    def __init__(self):
        super().__init__(items=0)
        self.measure(0.86)
        self.session_id = self.client.connection.session_id

    def resume(self):
        """Return the session's new connection, or None if the member closes it without a reply."""
        client = FakeClient(self)
        client.send_connect(self.session_id, password_for_client(self.session_id, self.replica.machine))
        self.run_iteration()
        return client if client.transport.sent.take() else None

    def restore(self, count):
        client = self.resume()
        for first in range(0, count, FITTING):
            client.send(Op.SET_WATCHES, SetWatchesRequest(0, [], paths(FITTING, first), []))
        self.run_iteration()
        return client

    def skip(self, ms):
        """Advance the clock without expiry ticks, as if other members renewed the session."""
        self.replica.context.now_ms += ms

    def retry(self):
        """Be refused again and again for one timeout."""
        for _ in range(2):
            self.skip(TIMEOUT_MS // 2)
            self.restore(TOO_MANY)


def test_a_client_may_retry_for_one_timeout():
    member = Short()
    for pause_ms in 0, TIMEOUT_MS - 1, 1:
        member.skip(pause_ms)
        assert member.restore(TOO_MANY).transport.is_closed
    assert member.measure(0.5).resume() is None


def test_each_closed_handshake_extends_the_barred_period():
    member = Short()
    member.restore(TOO_MANY)
    member.retry()
    for _ in range(3):
        member.skip(2 * TIMEOUT_MS - 1)
        assert member.resume() is None
    member.skip(2 * TIMEOUT_MS)
    assert member.resume() is not None


def test_closed_handshakes_do_not_renew_the_session_and_its_end_leaves_no_record():
    member = Short()
    member.restore(TOO_MANY)
    member.retry()
    for _ in range(TIMEOUT_MS // TICK_MS + 2 * MEMORY_CHECK_TICKS):
        member.resume()
        member.skip(TICK_MS)
        member.expiry_ticks(1)
    assert "/grant" not in member.replica.machine.tree.nodes
    assert len(member.replica.context.refused_restorations) == 0


@pytest.mark.parametrize("watches", [0, FITTING])
@pytest.mark.parametrize("answered", [(Op.PING,), (Op.EXISTS, PathWatchRequest("/", False))], ids=repr)
@pytest.mark.parametrize("is_lost", [True, False], ids=["lost", "replaced"])
def test_two_brief_shortages_cost_nothing(watches, answered, is_lost):
    member = Short()
    member.restore(TOO_MANY)
    client = member.restore(watches)
    client.send(*answered)
    if is_lost:
        client.transport.close("")
    member.retry()
    assert member.resume() is not None


@pytest.mark.parametrize(("shortages", "timeouts_apart"), [(3, 1), (3, 9), (8, 10)])
def test_brief_shortages_cost_nothing_if_the_client_uses_other_members_meanwhile(shortages, timeouts_apart):
    member = Short()
    for _ in range(shortages):
        for pause_ms in timeouts_apart * TIMEOUT_MS, TIMEOUT_MS // 2:
            member.skip(pause_ms)
            member.restore(TOO_MANY)
            assert member.resume() is not None


@pytest.mark.parametrize("is_answered", [True, False], ids=["answered", "overtaken by a ping"])
def test_a_part_of_a_restoration_is_no_success(is_answered):
    member = Short()
    member.restore(TOO_MANY)
    client = member.resume()
    client.announce(b"host:1")
    client.send(Op.SET_WATCHES, SetWatchesRequest(0, [], paths(FITTING), []))
    if is_answered:
        member.run_iteration()
    else:
        client.send(Op.PING)
    client.transport.close("")
    member.retry()
    assert member.resume() is None


@pytest.mark.parametrize("servers", [1, 3, 5, 9])
@pytest.mark.parametrize("pause_ms", [TIMEOUT_MS // 50, TIMEOUT_MS // 3, TIMEOUT_MS - 1])
def test_a_client_that_tries_all_servers_in_turn_is_not_admitted_for_a_whole_timeout(servers, pause_ms):
    member = Filled(items=0)
    session_id = member.client.connection.session_id
    members = cycle([RefusedRestorations(member.replica.machine) for _ in range(servers)])
    renewed_ms = now_ms = 0
    while now_ms - renewed_ms <= TIMEOUT_MS:
        assert now_ms < 8 * servers * TIMEOUT_MS, "the session never expires"
        restorations = next(members)
        if restorations.admits(session_id, now_ms):
            restorations.add(session_id, now_ms)
            renewed_ms = now_ms
        now_ms += pause_ms
    assert renewed_ms >= TIMEOUT_MS
