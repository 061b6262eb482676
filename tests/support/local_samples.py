"""Compares what a `local:` server shows with the znodes that an earlier release has recorded."""

from __future__ import annotations

import base64
import json
from collections import Counter

import trio

import coord
from coord import blocking
from coord.state.tree import is_ttl
from coord.testing import embedded_server


def znodes(zk, path=""):
    """Return all znodes except the server's own, in the format of the samples."""
    found = {}
    for child in (f"{path}/{name}" for name in zk.children(path or "/")):
        if child != "/zookeeper":
            data, stat = zk.get(child)
            found |= {child: [base64.b64encode(data).decode(), list(stat)], **znodes(zk, child)}
    return found


def assert_has_all_znodes(found, samples):
    """A local server may delete childless containers without data when it starts, and nothing else.

    `found` is what that server shows. `samples` is an unpacked copy of the samples that no server has opened.
    """
    expected = json.loads((samples / "znodes").read_text())
    opened, containers = trio.run(_read_with_ordinary_server, samples / "local")
    assert opened == expected

    deleted = expected.keys() - found.keys()
    assert deleted <= containers
    for path in deleted:
        data, _ = expected.pop(path)
        assert not data
    for parent, count in Counter(path.rpartition("/")[0] for path in deleted).items():
        if parent in expected:
            stat = coord.Stat(*expected[parent][1])
            pzxid = coord.Stat(*found[parent][1]).pzxid
            assert pzxid > stat.pzxid
            stat = stat._replace(
                cversion=stat.cversion + count, num_children=stat.num_children - count, pzxid=pzxid
            )
            expected[parent][1] = list(stat)
    assert found == expected


async def _read_with_ordinary_server(directory):
    """Return the znodes, and the paths of the containers. Such a server deletes nothing when it starts."""

    def read(hosts):
        with blocking.connect(hosts, timeout=40) as zk:
            return znodes(zk)

    async with embedded_server(data_dir=directory) as server:
        lifetimes = server._running_server().replica.machine.tree.lifetimes
        containers = {path for path, lifetime in lifetimes.items() if not is_ttl(lifetime)}
        return await trio.to_thread.run_sync(read, server.connect_string), containers
