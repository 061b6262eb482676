"""A paginated listing contains every surviving child exactly once, despite concurrent changes."""

from __future__ import annotations

from random import Random

import pytest

from coord.errors import ErrorCode
from coord.state.machine import Machine
from coord.state.pagination import LISTS_MAX
from coord.wire.jute import Reader
from coord.wire.records import (
    Children2Reply,
    ChildrenPageRequest,
    CreateRequest,
    DeleteRequest,
    EventType,
    Op,
    PathWatchRequest,
    Record,
    encode_multi,
)
from tests.unit.state.applier import OPEN, Applier, Caller


def ask(log: Applier, limit: int, position: bytes = b"") -> tuple[list[str], bytes]:
    """Return the names, and the position of the next page."""
    reader = Reader(log.read(Op.GET_CHILDREN2, ChildrenPageRequest("/p", False, limit, position)))
    return Children2Reply.decode(reader).children, reader.read_buffer() or b""


def multi(log: Applier, *operations: tuple[Op, Record]) -> None:
    log.apply(Op.MULTI, encode_multi([*operations]))


def disturb(log: Applier, random: Random) -> None:
    """Create and delete children, also in transactions, which may fail."""
    for _ in range(random.randrange(4)):
        names = [f"/p/{random.getrandbits(6)}" for _ in range(random.randrange(4))]
        doom = [(Op.DELETE, DeleteRequest("/none", -1))] * random.randrange(2)
        match random.randrange(3):
            case 0:
                multi(log, *((Op.CREATE, CreateRequest(name, b"", OPEN, 0)) for name in names), *doom)
            case 1:
                multi(log, *((Op.DELETE, DeleteRequest(name, -1)) for name in names), *doom)
            case _:
                for name in names:
                    log.apply(Op.DELETE, DeleteRequest(name, -1).encode())


@pytest.mark.slow
def test_each_child_that_stays_is_listed_once() -> None:
    for seed in range(300):
        list_all(Random(seed), Applier())


def list_all(random: Random, log: Applier) -> None:
    log.create("/p")
    for name in random.sample(range(64), 20):
        log.create(f"/p/{name}")
    disturb(log, random)
    nodes = log.machine.tree.nodes
    there = {path: nodes[path].czxid for path in nodes["/p"].children or ()}
    stay, listed, position, limit = dict(there), list[str](), b"", random.randint(1, 8)
    while position or not listed:
        if random.random() < 0.2:  # continue at a member that has restarted since
            log.machine = Machine.restore(list(log.machine.snapshot()))
        names, position = ask(log, limit, position)
        listed += [f"/p/{name}" for name in names]
        assert len(names) >= limit or not position
        disturb(log, random)
        nodes = log.machine.tree.nodes
        stay = {path: czxid for path, czxid in stay.items() if path in nodes and nodes[path].czxid == czxid}
        if not names:
            break
    assert len(listed) == len({*listed})
    assert stay.keys() <= {*listed} <= there.keys()


def test_the_watch_is_set_with_the_page_that_asks_for_it() -> None:
    log, caller = Applier(), Caller()
    for path in ("/p", "/p/a", "/p/b"):
        log.create(path)
    log.read(Op.GET_CHILDREN2, ChildrenPageRequest("/p", True, 1, b""), caller)
    log.create("/p/c")
    event = EventType.CHILDREN_CHANGED, "/p", log.machine.tree.nodes["/p"].acl
    assert log.watches.fire(event) == {caller: None}


def test_an_invalid_page_request_is_refused() -> None:
    log = Applier()
    log.create("/p")
    for limit, position in ((0, b""), (-1, b""), (1, b"nonsense")):
        request = ChildrenPageRequest("/p", False, limit, position)
        assert log.read_err(Op.GET_CHILDREN2, request) == ErrorCode.BAD_ARGUMENTS
    assert log.read_err(Op.GET_CHILDREN2, ChildrenPageRequest("/none", False, 1, b"")) == ErrorCode.NO_NODE
    body = PathWatchRequest("/p", False).encode() + b"more"
    assert log.read_err(Op.GET_CHILDREN2, body) == ErrorCode.MARSHALLING_ERROR


def test_few_lists_are_kept() -> None:
    log = Applier()
    for number in range(2 * LISTS_MAX):
        log.create(f"/{number}")
        log.read(Op.GET_CHILDREN2, ChildrenPageRequest(f"/{number}", False, 1, b""))
    assert len(log.machine.tree.paginator) == LISTS_MAX
