"""The memory that a state needs: its estimate, and the peaks of loading it and of listing its children."""

from __future__ import annotations

import tracemalloc
from collections.abc import Callable

import pytest

from coord.state.machine import Machine
from coord.state.name_lists import pack_names
from coord.state.node import Node
from coord.wire.jute import pack_int, pack_ustring
from coord.wire.records import ACL, CreateMode, CreateRequest, CreateSessionRequest, DeleteRequest, Id, Op
from tests.unit.state.applier import OPEN, SESSION, Applier

COUNT = 200


def traced(work: Callable[[], object]) -> tuple[int, int]:
    """Return the memory that the result of `work` holds, and the peak."""
    tracemalloc.start()
    try:
        _result = work()
        return tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()


def digests(number: int, entries: int, text: str = "hash") -> list[ACL]:
    return [*OPEN, *(ACL(31, Id("digest", f"{number}-{entry}:{text}")) for entry in range(entries))]


SHAPES = {
    "sessions": lambda log, n: log.apply(Op.CREATE_SESSION, CreateSessionRequest(4000).encode(), 2**56 + n),
    "ephemeral znodes": lambda log, n: log.create(f"/{n}", b"data", flags=CreateMode.EPHEMERAL),
    "chains": lambda log, n: [log.create(f"/{n}" + "/a" * depth, b"data") for depth in range(5)],
    "wide paths": lambda log, n: log.create(f"/{n}" + "\u6f22" * 500),
    "distinct ACLs": lambda log, n: log.create(f"/{n}", acl=digests(n, 1)),
    "long ACLs": lambda log, n: log.create(f"/{n}", acl=digests(n, 10)),
    "wide ACLs": lambda log, n: log.create(f"/{n}", acl=digests(n, 1, "\U0001f600" + "a" * 2000)),
}


@pytest.mark.parametrize("shape", SHAPES)
def test_the_estimate_is_not_too_low_and_survives_a_snapshot(shape: str) -> None:
    log = Applier()
    size, _ = traced(lambda: all(SHAPES[shape](log, number) for number in range(COUNT)))
    assert size < log.machine.estimated_bytes
    assert Machine.restore(log.machine.snapshot()).estimated_bytes == log.machine.estimated_bytes


def test_the_estimate_falls_with_each_kind_of_deletion() -> None:
    log = Applier()
    paths = [f"/\u6f22{number}" for number in range(20)]
    empty = log.machine.estimated_bytes
    creates = [(Op.CREATE, CreateRequest(path, b"", digests(0, 2), 0)) for path in paths]
    log.multi(*creates, (Op.DELETE, DeleteRequest("/missing", -1)))
    log.multi(*creates)
    log.multi(*((Op.DELETE, DeleteRequest(path, -1)) for path in paths))
    log.create("/\u6f22", flags=CreateMode.EPHEMERAL)
    log.close_session(SESSION)
    log.apply(Op.CREATE_SESSION, CreateSessionRequest(4000).encode(), SESSION)
    log.machine.tree.acls.in_use()  # This clears the caches.
    assert log.machine.estimated_bytes == empty


@pytest.mark.slow
def test_a_load_needs_little_more_than_its_result_if_all_zxids_and_times_differ() -> None:
    machine = Machine()
    tree = machine.tree
    root = tree.nodes["/"]
    for number in range(45_000):
        node = Node(b"", root.acl, 2**40 + 2 * number, 2**41 + 2 * number, 0)
        node.mzxid += 1
        node.mtime += 1
        tree.add(f"/{number}", node, "/", root)
    chunks = list(machine.snapshot())
    size, peak = traced(lambda: Machine.restore(chunks))
    assert peak < 1.3 * size


@pytest.mark.parametrize("count", [0, 1, 1000, 1001, 2500])
def test_a_list_of_any_length_is_a_vector_of_names(count: int) -> None:
    names = [f"\u00e9{number}" for number in range(count)]
    expected = pack_int(count) + b"".join(map(pack_ustring, names))
    assert pack_names("/a", dict.fromkeys(f"/a/{name}" for name in names)) == expected


def test_a_long_list_of_children_needs_no_multiple_of_its_size() -> None:
    children = [f"/queue/{number:060}" for number in range(50_000)]
    size, peak = traced(lambda: pack_names("/queue", children))
    assert peak < 1.3 * size
