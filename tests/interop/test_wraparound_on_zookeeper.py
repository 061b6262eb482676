"""The recipes on Apache ZooKeeper, whose sequence counter repeats its last number."""

from __future__ import annotations

import pytest
import trio

import coord
from coord import BadArguments, NodeExists
from coord.limits import SEQUENCE_MAX
from coord.operating.takeover.zookeeper_files import export_state
from coord.testing import embedded_server
from recipes import Lock, Queue
from tests.support.servers import Implementation, ServerProcess
from tests.support.waiting import WAIT_SECONDS, time_limit

pytestmark = [pytest.mark.java, pytest.mark.slow]

CREATES = {
    "/lock": SEQUENCE_MAX,
    "/wrapped": -2 * 10**9,
    "/full/entries": SEQUENCE_MAX,
    "/last/entries": SEQUENCE_MAX - 2,
    "/old/entries": 2**30 - 2,
}


async def export_old_znodes(directory):
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        machine = server.server.replica.machine
        for path, creates in CREATES.items():
            await zk.ensure_path(path)
            machine.tree.nodes[path].creates = creates
        export_state(machine, directory)


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    directory = tmp_path_factory.mktemp("zookeeper")
    trio.run(export_old_znodes, directory / "data")
    with ServerProcess(directory, implementation=Implementation.ZOOKEEPER) as server:
        yield server.hosts


async def test_a_contender_with_a_negative_number_is_refused(hosts):
    holders = []
    errors = []

    async def contend(zk):
        try:
            async with Lock(zk, "/lock") as grant:
                holders.append(grant.path)
                await trio.sleep(0.01)
                assert holders == [grant.path]
                assert grant.path.endswith(str(SEQUENCE_MAX))
                holders.clear()
        except BadArguments as error:
            errors.append(error)

    async with coord.connect(hosts, timeout=30) as zk:
        with time_limit("two creates are concurrent"):
            while not errors:
                async with trio.open_nursery() as nursery:
                    for _ in range(8):
                        nursery.start_soon(contend, zk)
    assert "no sequence numbers left" in str(errors[0])


async def test_a_counter_that_an_old_version_has_wrapped_is_accepted(hosts):
    async with coord.connect(hosts, timeout=30) as zk, Lock(zk, "/wrapped") as grant:
        assert grant.path.endswith("-2000000000")


async def test_a_put_with_a_repeated_number_is_refused(hosts):
    async with coord.connect(hosts, timeout=30) as zk:
        queue = Queue(zk, "/full")
        await queue.put(b"last")
        with pytest.raises(NodeExists, match="no sequence numbers left"):
            await queue.put(b"refused")


@pytest.mark.parametrize("path", ["/old", "/last"])
async def test_a_consumer_continues(hosts, path):
    async with coord.connect(hosts, timeout=30) as zk:
        producer = Queue(zk, path)
        consumer = Queue(zk, path)
        for number in range(6):
            await producer.put(str(number))
            async with consumer.take(timeout=WAIT_SECONDS) as item:
                assert int(item.data) == number
