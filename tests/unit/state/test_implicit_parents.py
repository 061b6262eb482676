"""How the state machine creates, claims and converts implicit parents."""

from __future__ import annotations

import pytest

from coord.errors import ErrorCode
from coord.operating.takeover.zookeeper_files import export_state, read_state
from coord.state.machine import Machine
from coord.state.tree import CONTAINER, IMPLICIT
from coord.state.writes import MISSING_PARENTS_MAX
from coord.wire.implicit_parents import ParentsRequest, with_parents
from coord.wire.records import (
    ACL,
    OPEN_ACL,
    CreateMode,
    CreateRequest,
    CreateTTLRequest,
    DeleteRequest,
    EventType,
    Id,
    Op,
    PathRequest,
    Perms,
    SetACLRequest,
    SetDataRequest,
)
from tests.unit.state.applier import IMPLICIT_PARENTS_OPTIONS, OPEN, Applier, only


def raise_level(log):
    assert log.apply(Op.SET_OPTIONS, IMPLICIT_PARENTS_OPTIONS)[0] == 0


def contend(log, path, acl=OPEN, ancestors_acl=OPEN_ACL):
    """Create the contender ``PATH/n`` with its parents, and return the error code."""
    create = CreateRequest(f"{path}/n", b"", acl, CreateMode.EPHEMERAL).encode()
    return log.apply(Op.CREATE2, with_parents(create, ParentsRequest(1, ancestors_acl)))[0]


def create(path, flags=CreateMode.PERSISTENT, data=b""):
    op = Op.CREATE_CONTAINER if flags == CreateMode.CONTAINER else Op.CREATE
    return op, CreateRequest(path, data, OPEN, flags)


def set_data(path, data=b"data"):
    return Op.SET_DATA, SetDataRequest(path, data, -1)


def delete(path):
    return Op.DELETE, DeleteRequest(path, -1)


@pytest.fixture
def log():
    log = Applier()
    raise_level(log)
    yield log
    assert Machine.restore(log.machine.snapshot()).fingerprint == log.machine.fingerprint


@pytest.fixture
def idle(log):
    """The idle implicit parent /a/b. Its hash is in the fingerprint."""
    assert contend(log, "/a/b") == 0
    log.ok(*delete("/a/b/n"))
    assert log.machine.fingerprint
    return "/a/b"


def test_one_entry_creates_the_parents_and_reports_each(log):
    assert contend(log, "/a/b/c") == 0
    assert log.machine.tree.lifetimes == {"/a/b": IMPLICIT, "/a/b/c": IMPLICIT}
    created = [path for kind, path in log.changes if kind == EventType.CREATED]
    assert created == ["/a", "/a/b", "/a/b/c", "/a/b/c/n"]


def test_a_lower_feature_level_ignores_the_extra_fields():
    log = Applier()
    assert contend(log, "/a") == ErrorCode.NO_NODE
    log.create("/a")
    assert contend(log, "/a") == 0


@pytest.mark.parametrize(
    "arguments",
    [
        {"path": "/a/b", "acl": only(Perms.READ)},
        {"path": "/a/b", "ancestors_acl": b"\0\0\0\0"},
        {"path": "/a/b", "ancestors_acl": b"\0\0\0\1"},
        {"path": "/a/../b"},
        {"path": "/a" * (MISSING_PARENTS_MAX + 1)},
    ],
)
def test_a_refused_create_changes_nothing(log, arguments):
    before = log.machine.fingerprint
    assert contend(log, **arguments) == ErrorCode.NO_NODE
    assert log.machine.fingerprint == before
    assert contend(log, "/a" * MISSING_PARENTS_MAX) == 0


CLAIMS = {
    "data": set_data("/a/b"),
    "empty data": set_data("/a/b", b""),
    "setACL": (Op.SET_ACL, SetACLRequest("/a/b", OPEN, -1)),
    "create": create("/a/b"),
    "plain create with the container flag": (Op.CREATE2, create("/a/b", CreateMode.CONTAINER)[1]),
    "sequential child": create("/a/b/", CreateMode.PERSISTENT_SEQUENTIAL),
}
OTHER_WRITES = {
    "wrong version": (Op.SET_DATA, SetDataRequest("/a/b", b"data", 7)),
    "createContainer": create("/a/b", CreateMode.CONTAINER),
    "createTTL": (Op.CREATE_TTL, CreateTTLRequest("/a/b", b"", OPEN, CreateMode.PERSISTENT_WITH_TTL, 5)),
    "ephemeral create": create("/a/b", CreateMode.EPHEMERAL),
    "persistent child": create("/a/b/c"),
    "contender": create("/a/b/", CreateMode.EPHEMERAL_SEQUENTIAL),
}


@pytest.mark.parametrize("write", CLAIMS)
def test_a_claim_defeats_a_deletion_that_was_already_proposed(log, idle, write):
    assert log.machine.is_reapable(idle, log.time_ms)
    log.err(*CLAIMS[write])
    assert log.err(Op.DELETE_CONTAINER, PathRequest(idle)) == ErrorCode.BAD_ARGUMENTS
    assert idle in log.machine.tree.nodes


@pytest.mark.parametrize("write", OTHER_WRITES)
def test_other_writes_claim_nothing(log, idle, write):
    log.err(*OTHER_WRITES[write])
    assert log.machine.tree.lifetimes == {idle: IMPLICIT}


@pytest.mark.parametrize(("perms", "lifetimes"), [(Perms.WRITE, {}), (Perms.READ, {"/a/b": IMPLICIT})])
def test_without_create_on_the_parent_a_claim_needs_a_permission_on_the_znode(log, perms, lifetimes):
    ann = Id("digest", "ann:x")
    log.identities = (ann,)
    assert contend(log, "/a/b", acl=[*only(perms), ACL(Perms.CREATE, ann)]) == 0
    log.identities = ()
    log.ok(Op.SET_ACL, SetACLRequest("/a", only(Perms.READ), -1))
    assert log.err(*create("/a/b")) == ErrorCode.NO_AUTH
    assert log.machine.tree.lifetimes == lifetimes


def test_only_a_successful_multi_claims(log, idle):
    log.multi(set_data(idle), create(idle))
    assert log.machine.tree.lifetimes == {idle: IMPLICIT}
    log.multi(set_data(idle))
    assert log.machine.tree.lifetimes == {}


@pytest.mark.parametrize(
    ("data", "child", "lifetime"),
    [
        (b"", CreateMode.EPHEMERAL_SEQUENTIAL, IMPLICIT),
        (b"", CreateMode.PERSISTENT, CONTAINER),
        (b"own", CreateMode.EPHEMERAL, CONTAINER),
    ],
)
def test_only_a_multi_like_a_locks_makes_its_container_implicit(log, data, child, lifetime):
    log.multi(create("/a", CreateMode.CONTAINER, data), create("/a/n", child))
    assert log.machine.tree.lifetimes == {"/a": lifetime}


def test_an_explicit_container_is_still_deleted_with_its_data(log):
    log.ok(*create("/a", CreateMode.CONTAINER))
    log.multi(create("/a/n", CreateMode.EPHEMERAL), set_data("/a"), delete("/a/n"))
    assert log.err(*create("/a")) == ErrorCode.NODE_EXISTS
    raise_level(log)  # A leader repeats this entry whenever an option changes.
    assert log.err(Op.DELETE_CONTAINER, PathRequest("/a")) == 0


HELD = create("/a/n", CreateMode.EPHEMERAL)
CHILD = create("/a/pending")
TTL_CHILD = Op.CREATE_TTL, CreateTTLRequest("/a/touch", b"", OPEN, CreateMode.PERSISTENT_WITH_TTL, 5)


@pytest.mark.parametrize(
    ("data", "writes", "lifetime"),
    [
        (b"", [HELD, set_data("/a")], None),
        (b"", [HELD, set_data("/a"), delete("/a/n")], None),
        (b"", [CHILD, set_data("/a")], CONTAINER),
        (b"", [TTL_CHILD, HELD, set_data("/a")], CONTAINER),
        (b"own", [HELD], CONTAINER),
        (b"", [HELD], IMPLICIT),
        (b"", [HELD, CHILD], IMPLICIT),
        (b"", [HELD, delete("/a/n")], IMPLICIT),
        (b"", [CHILD], CONTAINER),
        (b"", [TTL_CHILD], CONTAINER),
        (b"", [], CONTAINER),
    ],
)
def test_the_rise_converts_the_containers_that_may_be_a_locks(data, writes, lifetime):
    log = Applier()
    log.multi(create("/a", CreateMode.CONTAINER, data), *writes)
    assert Machine.restore(log.machine.snapshot()).tree.lifetimes["/a"] == CONTAINER
    raise_level(log)
    assert Machine.restore(log.machine.snapshot()).tree.lifetimes.get("/a") == lifetime


def test_the_rise_converts_many_containers_in_steps():
    log = Applier()
    for number in range(10):
        log.multi(create(f"/{number}", CreateMode.CONTAINER), create(f"/{number}/n", CreateMode.EPHEMERAL))
    machine = log.machine
    machine.tree.step = 2
    assert machine.needs_steps(0, Op.SET_OPTIONS, IMPLICIT_PARENTS_OPTIONS)
    steps = machine.apply_in_steps(log.zxid + 1, 0, 0, Op.SET_OPTIONS, (), IMPLICIT_PARENTS_OPTIONS)
    assert [list(machine.tree.lifetimes.values()).count(IMPLICIT) for _ in steps] == [2, 4, 6, 8, 10]


def test_zookeeper_gets_a_persistent_znode(log, idle, tmp_path):
    tree = read_state(export_state(log.machine, tmp_path)).machine.tree
    assert tree.nodes[idle].owner == 0
    assert tree.lifetimes == {}
