"""The machine against a simple model: all writes, in any order, with restores from a snapshot in between."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from operator import add
from typing import Any

import hypothesis
import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule, run_state_machine_as_test

from coord.errors import ErrorCode
from coord.state.machine import Machine
from coord.wire.implicit_parents import ParentsRequest, with_parents
from coord.wire.jute import pack_vector
from coord.wire.records import (
    ACL,
    REPLY_OF,
    CheckVersionRequest,
    CreateRequest,
    CreateSessionRequest,
    CreateTTLRequest,
    DeleteRequest,
    EmptyRequest,
    Id,
    Op,
    PathRequest,
    Record,
    SetACLRequest,
    SetDataRequest,
    decode_multi_reply,
    encode_multi,
)
from tests.support.backlog import with_own_backlog
from tests.support.extent import extent
from tests.support.small_constants import seeds, small_constants
from tests.unit.state.applier import IMPLICIT_PARENTS_OPTIONS
from tests.unit.state.reference_model import ReferenceModel, Rejected

ANYONE = Id("world", "anyone")
ANN, BOB = Id("digest", "ann:x"), Id("digest", "bob:x")

SESSIONS = st.integers(1, 3)
NAMES = st.sampled_from(["a", "b", "s-", "a", "b", "", ".", "é", "x\x01", "x\0"])
PATHS = st.one_of(
    st.lists(st.sampled_from(["a", "b"]), min_size=1, max_size=3).map(lambda names: "/" + "/".join(names)),
    st.sampled_from(
        ["/", "//", "//a", "a", "", "/a/", "/a//b", "/zookeeper", "/zookeeper/config", "/a/s-0000000000"]
    ),
    st.builds("/a/{}".format, NAMES),
    st.builds("/{}".format, NAMES),
)
DATA = st.sampled_from([b"", b"x", b"longer", None])
VERSIONS = st.sampled_from([-1, -1, -1, 0, 1, 2, -2])
OPEN = [ACL(31, ANYONE)]
ACLS = st.sampled_from(
    [OPEN, OPEN, OPEN, OPEN, [], OPEN * 2]
    + [[ACL(perms, ANYONE)] for perms in (0, 1, 27, 29, 30, 15)]
    + [[ACL(31, Id("auth", ""))], [ACL(1, ANYONE), ACL(31, ANN)], [ACL(31, BOB)], [ACL(31, Id("no", "x"))]]
)
IDENTITIES = st.sampled_from([(), (), (ANN,), (BOB, ANN)])

Part = tuple[int, Record]
CREATES = st.one_of(
    st.tuples(
        st.sampled_from([Op.CREATE, Op.CREATE2]),
        st.builds(CreateRequest, PATHS, DATA, ACLS, st.sampled_from([0, 0, 0, 1, 1, 2, 2, 3, 5, 9])),
    ),
    st.tuples(st.just(Op.CREATE_CONTAINER), st.builds(CreateRequest, PATHS, DATA, ACLS, st.just(4))),
    st.tuples(
        st.just(Op.CREATE_TTL),
        st.builds(CreateTTLRequest, PATHS, DATA, ACLS, st.sampled_from([5, 6]), st.sampled_from([5, 50])),
    ),
)
CONTENDERS = st.builds(
    CreateRequest, PATHS | st.builds("{}/c".format, PATHS), DATA, ACLS, st.sampled_from([1, 3, 3, 0])
)
PARTS: st.SearchStrategy[Part] = st.one_of(
    CREATES,
    CREATES,
    st.tuples(st.just(Op.DELETE), st.builds(DeleteRequest, PATHS, VERSIONS)),
    st.tuples(st.just(Op.SET_DATA), st.builds(SetDataRequest, PATHS, DATA, VERSIONS)),
)
CHECKS: st.SearchStrategy[Part] = st.tuples(
    st.just(Op.CHECK), st.builds(CheckVersionRequest, PATHS, VERSIONS)
)


def siblings(parent: str, acl: list[ACL], contents: list[tuple[str, bytes | None]]) -> list[Part]:
    return [(Op.CREATE, CreateRequest(f"{parent}/{name}", data, acl, 0)) for name, data in contents]


SIBLINGS = st.builds(
    siblings,
    st.sampled_from(["", "", "/a", "/b", "/a/b"]),
    ACLS,
    st.lists(st.tuples(NAMES | st.sampled_from("cdefgh"), DATA), max_size=8, unique_by=lambda one: one[0]),
)
"""what the machine creates in one go"""


def perform(model: ReferenceModel, session_id: int, op: int, request: Any) -> list[Any]:
    """The model's reply, as the values of its fields."""
    if op in (Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER, Op.CREATE_TTL):
        lifetime = {Op.CREATE_CONTAINER: 0, Op.CREATE_TTL: getattr(request, "ttl_ms", None)}.get(Op(op))
        path = model.create(session_id, request.path, request.data, request.acl, request.flags, lifetime)
        return [path] if op == Op.CREATE else [path, model.stat(path)]
    if op == Op.SET_DATA:
        return [model.set_data(request.path, request.data, request.version)]
    if op == Op.SET_ACL:
        return [model.set_acl(request.path, request.acl, request.version)]
    (model.delete if op == Op.DELETE else model.check)(request.path, request.version)
    return []


def create_alone(model: ReferenceModel, session_id: int, op: int, request: Any, parents=None) -> list[Any]:
    path = model.create_alone(session_id, request.path, request.data, request.acl, request.flags, parents)
    return [path] if op == Op.CREATE else [path, model.stat(path)]


class MachineModel(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.machine = Machine()
        self.model = ReferenceModel()
        for session_id in (1, 2):
            self.open_session(session_id, 4000)

    def both(
        self, op: int, body: bytes, session_id: int, expect: Callable[[], Any], known: bool = True
    ) -> tuple[int, bytes, Any]:
        """Apply one entry to both. Compares errors and changes; returns the reply and the expected one."""
        model = self.model
        model.zxid += 1
        model.time_ms += 7
        model.events = []
        expected, code = None, 0
        try:
            if known and session_id not in model.sessions:
                raise Rejected(ErrorCode.SESSION_EXPIRED)
            expected = expect()
        except Rejected as no:
            code = int(no.code)
        err, reply, changes = self.machine.apply(
            model.zxid, model.time_ms, session_id, op, model.identities, body
        )
        assert ErrorCode(err) == ErrorCode(code)
        assert [change[:2] for change in changes] == model.events
        return err, reply, expected

    @rule(identities=IDENTITIES)
    def authenticate(self, identities: tuple[Id, ...]) -> None:
        self.model.identities = identities

    @rule(session_id=SESSIONS, timeout_ms=st.integers(1, 9))
    def open_session(self, session_id: int, timeout_ms: int) -> None:
        body = CreateSessionRequest(timeout_ms).encode()
        sessions = self.model.sessions
        self.both(
            Op.CREATE_SESSION, body, session_id, lambda: sessions.update({session_id: timeout_ms}), False
        )

    @rule(session_id=SESSIONS)
    def close_session(self, session_id: int) -> None:
        body = EmptyRequest().encode()
        self.both(Op.CLOSE_SESSION, body, session_id, lambda: self.model.close_session(session_id))

    @rule(session_id=SESSIONS, part=PARTS)
    def write(self, session_id: int, part: Part) -> None:
        op, request = part
        expect = partial(create_alone if op in (Op.CREATE, Op.CREATE2) else perform, self.model, session_id)
        err, reply, expected = self.both(op, request.encode(), session_id, partial(expect, op, request))
        if not err:
            decoded = REPLY_OF[op].from_bytes(reply)
            assert [getattr(decoded, name) for name in decoded.FIELDS] == expected

    @rule(session_id=SESSIONS, request=CONTENDERS, depth=st.integers(0, 2), acl=ACLS)
    def create_with_parents(
        self, session_id: int, request: CreateRequest, depth: int, acl: list[ACL]
    ) -> None:
        parents = ParentsRequest(depth, pack_vector([entry.encode() for entry in acl]))
        expect = partial(create_alone, self.model, session_id, Op.CREATE, request, (depth, acl))
        self.both(Op.CREATE, with_parents(request.encode(), parents), session_id, expect)

    @rule(path=PATHS, data=DATA, contender=st.booleans())
    def create_container_with_child(self, path: str, data: bytes | None, contender: bool) -> None:
        child = CreateRequest(f"{path}/a", b"", OPEN, int(contender))
        self.multi(1, [(Op.CREATE_CONTAINER, CreateRequest(path, data, OPEN, 4)), (Op.CREATE, child)])

    @initialize(is_raised=st.booleans())
    def begin(self, is_raised: bool) -> None:
        if is_raised:
            self.raise_feature_level()

    @rule()
    def raise_feature_level(self) -> None:
        self.both(Op.SET_OPTIONS, IMPLICIT_PARENTS_OPTIONS, 0, self.model.enable_implicit_parents, False)

    @rule(path=PATHS, acl=ACLS, version=VERSIONS)
    def set_acl(self, path: str, acl: list[ACL], version: int) -> None:
        self.write(1, (Op.SET_ACL, SetACLRequest(path, acl, version)))

    @rule(
        session_id=SESSIONS,
        parts=st.lists(PARTS | CHECKS, max_size=5)
        | st.builds(add, SIBLINGS, st.lists(PARTS | CHECKS, max_size=2)),
    )
    def multi(self, session_id: int, parts: list[Part]) -> None:
        def expect() -> list[list[Any]]:
            before, results = self.model.snapshot(), []
            for at, (op, request) in enumerate(parts):
                try:
                    results.append(perform(self.model, session_id, op, request))
                except Rejected as no:
                    self.model.restore(before)
                    later = [[int(ErrorCode.RUNTIME_INCONSISTENCY)]] * (len(parts) - at - 1)
                    return [[0]] * at + [[int(no.code)]] + later
            return results

        err, reply, expected = self.both(Op.MULTI, encode_multi(parts), session_id, expect)
        if not err:
            results = [decoded for _, _, decoded in decode_multi_reply(reply)]
            assert [[getattr(r, name) for name in r.FIELDS] for r in results] == expected

    @rule(path=PATHS)
    def delete_container(self, path: str) -> None:
        body = PathRequest(path).encode()
        self.both(Op.DELETE_CONTAINER, body, 0, lambda: self.model.reap(path), False)

    @rule()
    def empty_backlog(self) -> None:
        """Read the digest, as a server does once per second."""
        expected = with_own_backlog(self.machine).digest
        assert self.machine.digest == expected

    @rule()
    def restart(self) -> None:
        """Continue with a machine that is restored from a snapshot."""
        chunks = list(self.machine.snapshot())
        restored = Machine.restore(chunks)
        assert restored.digest == self.machine.digest
        assert list(restored.snapshot()) == chunks
        self.machine = restored

    @invariant()
    def same_state(self) -> None:
        tree, model = self.machine.tree, self.model
        assert self.machine.zxid == model.zxid
        assert sorted(tree.nodes) == sorted(model.nodes)
        for path, node in tree.nodes.items():
            assert node.stat() == model.stat(path), path
            assert (node.data, list(node.acl.entries)) == (model.nodes[path].data, model.nodes[path].acl)
            assert sorted(child.rpartition("/")[2] for child in node.children or ()) == model.children(path)
        assert dict(self.machine.sessions.items()) == model.sessions

    @invariant()
    def same_indexes(self) -> None:
        tree, model = self.machine.tree, self.model
        owned = {(owner, path) for owner, paths in tree.ephemerals.items() for path in paths}
        assert owned == {(node.owner, path) for path, node in model.nodes.items() if node.owner}
        assert all(tree.ephemerals.values())
        mortal = {path: node.lifetime for path, node in model.nodes.items() if node.lifetime is not None}
        assert tree.lifetimes == mortal
        due = {path for path in self.machine.tree.nodes if self.machine.is_reapable(path, model.time_ms)}
        assert due == model.reapable()
        assert tree.data_bytes == sum(len(path) + len(n.data or b"") for path, n in model.nodes.items())

    @invariant()
    def same_digest(self) -> None:
        machine = with_own_backlog(self.machine)
        assert Machine.restore(machine.snapshot()).digest == machine.digest


MachineModel.TestCase.settings = settings(max_examples=extent(120), stateful_step_count=50)
TestMachineModel = pytest.mark.slow(MachineModel.TestCase)


def test_a_few_histories_match_the_model():
    run_state_machine_as_test(MachineModel, settings=settings(max_examples=3, stateful_step_count=30))


def test_the_invariants_leave_the_backlog_alone():
    model = MachineModel()
    model.write(1, (Op.CREATE, CreateRequest("/a", b"", OPEN, 0)))
    for check in model.same_state, model.same_indexes, model.same_digest:
        check()
    assert "/a" in model.machine.tree._unhashed


@pytest.mark.small_constants
@pytest.mark.parametrize("seed", seeds(usual=6, nightly=1000))
def test_histories_with_small_constants_match_the_model(seed):
    new_model = hypothesis.seed(seed)(lambda: MachineModel())
    with small_constants(seed):
        run_state_machine_as_test(new_model, settings=settings(max_examples=4, stateful_step_count=50))
