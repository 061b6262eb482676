"""`coord status` recognizes the znodes that kazoo itself creates."""

from __future__ import annotations

from datetime import timedelta

import pytest
import trio

import coord
from coord.testing import server_in_thread
from tests.conformance.neighbors import utcnow
from tests.integration.cli.status_lines import only_line
from tests.support.kazoo_client import kazoo_client

HOUR = timedelta(hours=1)
CASES = {
    "lock": (lambda kazoo: kazoo.Lock("/x", "ann").acquire(), "lock", "held by ann "),
    "semaphore": (lambda kazoo: kazoo.Semaphore("/x", max_leases=3).acquire(), "semaphore", "1 of 3 permits"),
    "lease": (lambda kazoo: kazoo.NonBlockingLease("/x", HOUR, "ann", utcnow), "lease", "held by ann "),
    "queue": (lambda kazoo: kazoo.LockingQueue("/x").put(b"item"), "queue", "1 waiting, 0 held"),
    "party": (lambda kazoo: kazoo.Party("/x", "ann").join(), "party", "1 member"),
    "shallow party": (lambda kazoo: kazoo.ShallowParty("/x", "ann").join(), "party", "1 member"),
    "double barrier": (lambda kazoo: kazoo.DoubleBarrier("/x", 1).enter(), "double barrier", "1 inside"),
}


@pytest.mark.parametrize(("use", "kind", "summary"), CASES.values(), ids=CASES)
def test_the_recipe_is_listed(use, kind, summary):
    async def read(hosts):
        async with coord.connect(hosts) as zk:
            return await only_line(zk)

    with server_in_thread() as server, kazoo_client(server.connect_string) as kazoo:
        use(kazoo)
        line = trio.run(read, server.connect_string)
    assert (line.kind, line.path) == (kind, "/x")
    assert line.summary.startswith(summary)
