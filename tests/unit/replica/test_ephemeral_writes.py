"""Which log entries a local server may acknowledge before it syncs them."""

from __future__ import annotations

import random

import pytest

from coord.replica.ephemeral_writes import BATCHES_MAX, MULTI_OPERATIONS_MAX, are_ephemeral
from coord.wire.implicit_parents import ParentsRequest, with_parents
from coord.wire.log_entry import Batch
from coord.wire.records import (
    OPEN_ACL,
    CheckVersionRequest,
    CreateMode,
    CreateRequest,
    CreateSessionRequest,
    CreateTTLRequest,
    DeleteRequest,
    Op,
    PathRequest,
    SetACLRequest,
    SetDataRequest,
    encode_multi,
)
from tests.support.extent import extent
from tests.unit.state.applier import OPEN, OTHER, SESSION, Applier, only

PATHS = ["/a", "/b", "/a/a", "/a/b", "/b/a", "/a/0000000000", "/a/0000000001", "/a/", "/", "//a", "a", ""]


def create(path, flags=CreateMode.EPHEMERAL, op=Op.CREATE):
    return op, CreateRequest(path, b"", OPEN, flags)


def create_with_parents(path):
    op, request = create(path)
    return op, with_parents(request.encode(), ParentsRequest(1, OPEN_ACL))


def delete(path):
    return Op.DELETE, DeleteRequest(path, -1)


def multi(*operations):
    return Op.MULTI, encode_multi(list(operations))


def batch(first_zxid, *requests, session=SESSION):
    bodies = [(op, body if isinstance(body, bytes) else body.encode()) for op, body in requests]
    return Batch(first_zxid, 0, [(session, 0, int(op), (), body) for op, body in bodies])


@pytest.fixture
def log():
    log = Applier()
    log.create("/persistent")
    log.create("/ephemeral", flags=CreateMode.EPHEMERAL)
    for path in ("/unused", "/used"):
        log.ok(*create(path, CreateMode.CONTAINER, Op.CREATE_CONTAINER))
    log.create("/used/child", flags=CreateMode.EPHEMERAL)
    return log


DEFERRED = {
    "create": create("/new"),
    "sequential create2": create("/used/lock-", CreateMode.EPHEMERAL_SEQUENTIAL, Op.CREATE2),
    "create that needs no new parent": create_with_parents("/used/lock"),
    "delete": delete("/ephemeral"),
    "createContainer of a used container": create("/used", CreateMode.CONTAINER, Op.CREATE_CONTAINER),
    "multi that starts with such a createContainer": multi(
        create("/used", CreateMode.CONTAINER, Op.CREATE_CONTAINER), delete("/persistent")
    ),
    "delete of a missing znode": delete("/missing"),
    "setData": (Op.SET_DATA, SetDataRequest("/ephemeral", b"x", -1)),
    "setACL": (Op.SET_ACL, SetACLRequest("/ephemeral", OPEN, -1)),
    "createSession": (Op.CREATE_SESSION, CreateSessionRequest(4000)),
    "closeSession": (Op.CLOSE_SESSION, b""),
    "multi": multi((Op.CHECK, CheckVersionRequest("/persistent", 0)), create("/new"), delete("/ephemeral")),
    "longest multi": multi(*[delete("/missing")] * MULTI_OPERATIONS_MAX),
}
SYNCED = {
    "create": create("/new", CreateMode.PERSISTENT),
    "createContainer with the ephemeral flag": create("/new", op=Op.CREATE_CONTAINER),
    "createContainer": create("/new", CreateMode.CONTAINER, Op.CREATE_CONTAINER),
    "createContainer of an ephemeral znode": create("/ephemeral", CreateMode.CONTAINER, Op.CREATE_CONTAINER),
    "sequential createContainer": create("/used", CreateMode.PERSISTENT_SEQUENTIAL, Op.CREATE_CONTAINER),
    "multi that creates a container": multi(create("/new", CreateMode.CONTAINER, Op.CREATE_CONTAINER)),
    "first child of a container": create("/unused/child"),
    "create with missing parents": create_with_parents("/new/lock"),
    "create below a znode that may be deleted first": create_with_parents("/ephemeral/lock"),
    "delete": delete("/persistent"),
    "delete of a container": delete("/unused"),
    "setData": (Op.SET_DATA, SetDataRequest("/persistent", b"x", -1)),
    "setACL": (Op.SET_ACL, SetACLRequest("/persistent", OPEN, -1)),
    "multi": multi(create("/new"), delete("/persistent")),
    "long multi": multi(*[delete("/missing")] * MULTI_OPERATIONS_MAX, delete("/persistent")),
    "malformed create": (Op.CREATE, b"\0"),
    "malformed multi": (Op.MULTI, b"\0"),
    "internal entry": (Op.SET_OPTIONS, b"\1"),
    "unknown opcode": (999, b""),
}


@pytest.mark.parametrize("name", DEFERRED)
def test_requests_that_need_no_sync(log, name):
    assert are_ephemeral(log.machine, [batch(log.zxid + 1, DEFERRED[name])])


@pytest.mark.parametrize("name", SYNCED)
def test_requests_that_need_a_sync(log, name):
    assert not are_ephemeral(log.machine, [batch(log.zxid + 1, create("/first"), SYNCED[name])])


def test_earlier_unapplied_batches_must_qualify_too(log):
    last = batch(log.zxid + 2, delete("/new"))
    assert are_ephemeral(log.machine, [batch(log.zxid + 1, create("/new")), last])
    assert not are_ephemeral(log.machine, [batch(log.zxid + 1, SYNCED["create"]), last])
    backlog = [batch(log.zxid + 1 + index, create("/new")) for index in range(BATCHES_MAX + 1)]
    assert are_ephemeral(log.machine, backlog[:-1])
    assert not are_ephemeral(log.machine, backlog)


def test_the_first_batch_of_an_epoch_needs_a_sync(log):
    assert not are_ephemeral(log.machine, [batch(1 << 32 | 1, create("/new"))])


def test_a_partly_applied_multi_does_not_hide_a_persistent_znode(log):
    machine = log.machine
    machine.tree.step = 1
    op, body = multi(delete("/persistent"), delete("/missing"))
    steps = machine.apply_in_steps(log.zxid + 1, 0, SESSION, op, (), body)
    while "/persistent" in machine.tree.nodes:
        next(steps)
    assert not are_ephemeral(machine, [batch(log.zxid + 2, delete("/persistent"))])


def random_operation(chance):
    path, flags = chance.choice(PATHS), chance.choice([1, 1, 1, 3, 3, *range(8)])
    return chance.choice(
        [
            create(path, flags, chance.choice([Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER])),
            create(path, flags),
            (Op.CREATE_TTL, CreateTTLRequest(path, b"", OPEN, flags, 1000)),
            delete(path),
            (Op.SET_DATA, SetDataRequest(path, chance.randbytes(2), -1)),
            (Op.CHECK, CheckVersionRequest(path, chance.choice([-1, 1]))),
        ]
    )


def random_request(chance):
    path = chance.choice(PATHS)
    op, body = chance.choice(
        [
            *[random_operation(chance)] * 6,
            *[multi(*(random_operation(chance) for _ in range(chance.randrange(4))))] * 2,
            (Op.SET_ACL, SetACLRequest(path, only(chance.choice([30, 31])), -1)),
            (Op.DELETE_CONTAINER, PathRequest(path)),
            (Op.CLOSE_SESSION, b""),
        ]
    )
    body = body if isinstance(body, bytes) else body.encode()
    return op, body[: chance.randrange(len(body) + 1)] if chance.random() < 0.05 else body


def persistent_znodes(tree):
    """Everything about them but the counters that their ephemeral children change."""
    return {
        path: (
            node.data,
            node.acl,
            node.czxid,
            node.mzxid,
            node.version,
            node.aversion,
            tree.lifetimes.get(path),
        )
        for path, node in tree.nodes.items()
        if not node.owner
    }


@pytest.mark.slow
def test_qualifying_batches_change_no_persistent_znode():
    effective = 0
    for seed in range(extent(300)):
        chance, machine = random.Random(seed), Applier().machine
        machine.tree.ttl_enabled = True
        for _ in range(40):
            batches, zxid, session = [], machine.zxid, chance.choice([SESSION, OTHER])
            for _ in range(chance.randint(1, 2)):
                requests = [random_request(chance) for _ in range(chance.randint(1, 2))]
                batches.append(batch(zxid + 1, *requests, session=session))
                zxid = batches[-1].last_zxid
            before, digest = persistent_znodes(machine.tree), machine.digest
            qualifies = are_ephemeral(machine, batches)
            for each in batches:
                machine.replay(each)
            if qualifies:
                assert persistent_znodes(machine.tree) == before, (seed, batches)
                effective += machine.digest != digest
            if session not in machine.sessions.timeouts:
                machine.sessions.add(session, 4000)
    assert effective > extent(300) // 4, "too few qualifying batches have changed anything"
