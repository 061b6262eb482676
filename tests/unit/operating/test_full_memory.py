"""How a server reports that it refuses writes for lack of memory."""

import pytest

from coord.operating.monitoring.four_letter_words import respond_to
from coord.operating.monitoring.metrics import process_metrics_of
from coord.operating.monitoring.server_view import ServerView
from coord.replica.clients.memory_guard import MemoryUse
from coord.wire.server_status import parse_mntr, parse_status
from tests.support.full_servers import AVAILABLE, EXHAUSTED, FULL, LIMIT
from tests.unit.replica.member import Member


@pytest.mark.parametrize(
    ("share", "value", "reason"),
    [
        (AVAILABLE, "0", None),
        (FULL, "1", "its memory is full: delete data"),
        (EXHAUSTED, "2", "its memory is exhausted: delete data, and then restart it"),
    ],
)
def test_the_status_and_the_metrics_report_the_memory(share, value, reason):
    replica = Member(four_letter_whitelist=frozenset("*")).replica
    used = int(share * LIMIT)
    replica.clients.memory_measured(MemoryUse(LIMIT, used))
    view = ServerView(replica)
    status = parse_status(respond_to("srvr", view))
    assert (status.is_serving, status.reason) == (True, reason)
    assert parse_mntr(respond_to("mntr", view))["zk_memory_full"] == value
    metrics = {metric.name: metric.values for metric in process_metrics_of(view)}
    assert metrics["memory_used_bytes"] == {"": used}
