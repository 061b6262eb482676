"""Quotas: what is counted, what clients read, and that the count follows every change."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.errors import ErrorCode as E
from coord.replica.load_warnings import QuotaWarnings
from coord.state.machine import Machine
from coord.state.quotas import Limits, parse_limits, quota_target, within_hard_limits
from coord.wire.records import (
    ACL,
    CreateRequest,
    DeleteRequest,
    GetDataReply,
    Id,
    Op,
    PathWatchRequest,
    Record,
    SetACLRequest,
    SetDataRequest,
    encode_multi,
)
from tests.unit.state.applier import OPEN, OTHER, Applier

QUOTA = "/zookeeper/quota"


def limited(log: Applier, path: str, limits: str) -> None:
    """What zkCli's setquota does."""
    for end in range(1, len(path) + 1):
        if path[end : end + 1] in ("/", "") and QUOTA + path[:end] not in log.machine.tree.nodes:
            log.create(QUOTA + path[:end])
    log.create(f"{QUOTA}{path}/zookeeper_limits", limits.encode())
    log.create(f"{QUOTA}{path}/zookeeper_stats", b"count=0,bytes=0")


def usage(log: Applier, path: str) -> str:
    body = PathWatchRequest(f"{QUOTA}{path}/zookeeper_stats", False).encode()
    reply = GetDataReply.from_bytes(log.read(Op.GET_DATA, body))
    assert reply.stat.data_length == len(reply.data or b"")
    assert (reply.stat.version, reply.stat.mzxid) == (0, reply.stat.czxid)
    return (reply.data or b"").decode()


def test_a_quota_counts_the_znode_and_all_below() -> None:
    log = Applier()
    log.create("/a", b"12")
    log.create("/a/b", b"345")
    log.create("/ab", b"not below")
    limited(log, "/a", "count=9,bytes=9")
    assert usage(log, "/a") == "count=2,bytes=5"
    log.create("/a/b/c", b"6", flags=1, session_id=OTHER)
    assert usage(log, "/a") == "count=3,bytes=6"
    log.ok(Op.SET_DATA, SetDataRequest("/a", None, -1))
    assert usage(log, "/a") == "count=3,bytes=4"
    log.close_session(OTHER)
    assert usage(log, "/a") == "count=2,bytes=3"


def test_a_quota_may_come_before_its_znode_and_ends_with_its_limits() -> None:
    log = Applier()
    limited(log, "/z/y", "count=9")
    assert usage(log, "/z/y") == "count=0,bytes=0"
    log.create("/z")
    log.create("/z/y", b"1")
    assert usage(log, "/z/y") == "count=1,bytes=1"
    log.ok(Op.DELETE, DeleteRequest(f"{QUOTA}/z/y/zookeeper_limits", -1))
    assert log.machine.tree.quotas == {}
    assert usage(log, "/z/y") == "count=0,bytes=0", "what was written there"


@pytest.mark.parametrize("path", ["", "/zookeeper", "/zookeeper/quota/a"])
def test_there_is_no_quota_for_the_root_and_for_built_in_znodes(path: str) -> None:
    log = Applier()
    limited(log, path, "count=1")
    assert log.machine.tree.quotas == {}


@pytest.mark.parametrize(
    ("text", "limits"),
    [
        ("count=4,bytes=10=;byteHardLimit=11;countHardLimit=5", (4, 10, 5, 11)),
        ("count=4,bytes=-1", (4, -1, -1, -1)),
        ("bytes=7", (-1, 7, -1, -1)),
        ("countHardLimit=0", (-1, -1, 0, -1)),
        ("count=-7,bytes=x", (-1, -1, -1, -1)),
        ("", (-1, -1, -1, -1)),
    ],
)
def test_limits_are_read_as_zookeeper_writes_them(text: str, limits: tuple[int, ...]) -> None:
    assert parse_limits(text.encode()) == Limits(*limits)


def test_long_data_is_read_quickly_and_sets_no_limits() -> None:
    """It is read each second, and whenever something below the path changes."""
    assert parse_limits(b"a" * 1_000_000) == Limits(-1, -1, -1, -1)
    state = Applier()
    state.create("/zookeeper/quota/a")
    state.create("/zookeeper/quota/a/zookeeper_limits", b"count=1" + bytes(1000))
    assert state.machine.tree.quotas["/a"].limits == Limits(-1, -1, -1, -1)


def test_a_neighbour_of_the_quotas_sets_none() -> None:
    assert quota_target("/zookeeper/quota/a/zookeeper_limits") == "/a"
    assert quota_target("/zookeeper/quotafoo/zookeeper_limits") is None


def test_only_hard_limits_refuse_and_exactly_the_limit_is_allowed() -> None:
    log = Applier()
    log.create("/a", b"12")
    limited(log, "/a", "count=1,bytes=1=;byteHardLimit=5;countHardLimit=2")
    quotas = log.machine.tree.quotas
    assert within_hard_limits(quotas, "/a/b", 1, 3)
    assert not within_hard_limits(quotas, "/a/b", 1, 4)
    assert not within_hard_limits(quotas, "/a/b", 2, 0)
    assert within_hard_limits(quotas, "/b", 9, 9)
    log.ok(Op.SET_DATA, SetDataRequest(f"{QUOTA}/a/zookeeper_limits", b"count=1", -1))
    assert within_hard_limits(quotas, "/a/b", 9, 9)
    limited(log, "/a/b", "countHardLimit=9")
    log.ok(Op.SET_DATA, SetDataRequest(f"{QUOTA}/a/zookeeper_limits", b"countHardLimit=1", -1))
    assert within_hard_limits(quotas, "/a/b/c", 1, 0), "only the deepest counts"


def enforcing() -> Applier:
    log = Applier()
    assert log.apply(Op.SET_OPTIONS, b"\1\1", 0)[0] == 0
    assert log.machine.feature_level == 3
    return log


def test_hard_quotas_refuse_what_exceeds_them() -> None:
    log = enforcing()
    log.create("/a", b"12")
    limited(log, "/a", "count=-1,bytes=-1=;byteHardLimit=5;countHardLimit=3")
    log.create("/a/b", b"345")
    create = CreateRequest("/a/c", b"", OPEN, 0)
    assert log.err(Op.SET_DATA, SetDataRequest("/a", b"123", 7)) == E.QUOTA_EXCEEDED, "before the version"
    assert log.err(Op.SET_DATA, SetDataRequest("/a", b"1", 7)) == E.BAD_VERSION
    assert log.err(Op.CREATE, CreateRequest("/a/c", b"6", OPEN, 0)) == E.QUOTA_EXCEEDED
    assert log.err(Op.CREATE, create) == 0
    assert log.err(Op.CREATE, create) == E.NODE_EXISTS
    assert log.err(Op.CREATE, CreateRequest("/a/d", b"", OPEN, 0)) == E.QUOTA_EXCEEDED
    assert log.err(Op.CREATE, CreateRequest("/b", bytes(99), OPEN, 0)) == 0
    assert usage(log, "/a") == "count=3,bytes=5"
    log.ok(Op.SET_DATA, SetDataRequest(f"{QUOTA}/a/zookeeper_limits", b"byteHardLimit=3", -1))
    assert log.err(Op.SET_DATA, SetDataRequest("/a", b"1", -1)) == E.QUOTA_EXCEEDED, "still too much"
    assert log.err(Op.SET_DATA, SetDataRequest("/a", b"", -1)) == 0


def test_the_operations_of_a_multi_count_together() -> None:
    log = enforcing()
    log.create("/a")
    limited(log, "/a", "countHardLimit=2")
    two = [(int(Op.CREATE), CreateRequest(f"/a/{name}", b"", OPEN, 0)) for name in "bc"]
    assert [reply.err for _, _, reply in log.multi(*two)] == [0, E.QUOTA_EXCEEDED]
    assert usage(log, "/a") == "count=1,bytes=0"
    log.multi(two[0], (Op.DELETE, DeleteRequest("/a/b", -1)), two[1])
    assert usage(log, "/a") == "count=2,bytes=0"


def test_quotas_are_enforced_only_while_the_log_says_so() -> None:
    log = enforcing()
    limited(log, "/a", "countHardLimit=0")
    create = CreateRequest("/a", b"", OPEN, 0)
    assert log.err(Op.CREATE, create) == E.QUOTA_EXCEEDED
    before = log.machine.fingerprint
    log.apply(Op.SET_OPTIONS, b"\1\0", 0)
    assert (log.machine.feature_level, log.machine.fingerprint == before) == (3, False)
    assert log.err(Op.CREATE, create) == 0


ANN, EVE, SUPER = Id("digest", "ann:x"), Id("digest", "eve:x"), Id("super", "")
LIMITS_OF_A = f"{QUOTA}/a/zookeeper_limits"
WRITES: list[tuple[int, Record]] = [
    (Op.CREATE, CreateRequest(f"{QUOTA}/b", b"", OPEN, 0)),
    (Op.CREATE, CreateRequest(f"{QUOTA}/a/b", b"", OPEN, 0)),
    (Op.SET_DATA, SetDataRequest(LIMITS_OF_A, b"countHardLimit=0", -1)),
    (Op.SET_ACL, SetACLRequest(LIMITS_OF_A, [ACL(31, EVE)], -1)),
    (Op.DELETE, DeleteRequest(LIMITS_OF_A, -1)),
    (Op.SET_ACL, SetACLRequest(QUOTA, [ACL(31, EVE)], -1)),
]


def test_changing_enforced_quotas_needs_an_explicit_permission() -> None:
    log = enforcing()
    limited(log, "/a", "countHardLimit=9")
    log.apply(Op.SET_OPTIONS, b"\1\1\0\0\0\1\1", 0)
    assert log.machine.feature_level == 7

    def errors(*who: Id) -> list[int]:
        """What each write gives, on a copy of the state."""
        found = []
        for op, request in WRITES:
            copy = Applier(Machine.restore(log.machine.snapshot()), log.zxid)
            copy.identities = who
            found.append(copy.err(op, request))
            if op != Op.SET_ACL:
                results = copy.multi((op, request))
                assert found[-1] == 0 or results[0][2].err == found[-1]
        return found

    assert errors(EVE) == errors(Id("ip", "127.0.0.1")) == [E.NO_AUTH] * len(WRITES)
    assert errors(SUPER) == [0] * len(WRITES)
    log.identities = (SUPER,)
    log.ok(Op.SET_ACL, SetACLRequest(QUOTA, [ACL(31, Id("world", "anyone")), ACL(31, ANN)], -1))
    assert errors(ANN) == [0] * len(WRITES)
    assert errors(EVE) == [E.NO_AUTH] * len(WRITES)
    log.identities = (EVE,)
    log.create("/zookeeper/quotas")
    log.apply(Op.SET_OPTIONS, b"\1\0\0\0\0\1\1", 0)
    assert errors(EVE) == [0] * len(WRITES), "soft limits refuse nothing"


def test_up_to_feature_level_6_everybody_can_change_quotas() -> None:
    log = enforcing()
    log.apply(Op.SET_OPTIONS, b"\1\1\0\0\0\1", 0)
    assert log.machine.feature_level == 6
    limited(log, "/a", "countHardLimit=9")
    assert [log.err(op, request) for op, request in WRITES] == [0] * len(WRITES)


def test_each_time_that_a_limit_is_passed_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    log, warnings = Applier(), QuotaWarnings()
    log.create("/a", b"12")
    limited(log, "/a", "count=1,bytes=-1")

    def warned() -> int:
        warnings.check(log.machine.tree.quotas, 2000 * log.zxid)
        count = caplog.messages.count("a quota is exceeded")
        caplog.clear()
        return count

    assert warned() == 0
    log.create("/a/b")
    assert [warned(), warned()] == [1, 0]
    log.ok(Op.DELETE, DeleteRequest("/a/b", -1))
    assert warned() == 0
    log.create("/a/b")
    assert warned() == 1


PATHS = ["/a", "/a/b", "/a/b/c", "/z", "/z/b"]
LIMITS = [f"{QUOTA}{path}/zookeeper_limits" for path in ("/a", "/a/b", "/z")]


def operations() -> st.SearchStrategy[tuple[int, Record]]:
    path, data = st.sampled_from(PATHS + LIMITS), st.sampled_from([None, b"", b"1", b"1234"])
    return st.one_of(
        st.builds(lambda p, d: (int(Op.CREATE), CreateRequest(p, d, OPEN, 0)), path, data),
        st.builds(lambda p, d: (int(Op.SET_DATA), SetDataRequest(p, d, -1)), path, data),
        st.builds(lambda p: (int(Op.DELETE), DeleteRequest(p, -1)), path),
    )


@pytest.mark.slow
@given(st.lists(st.lists(operations(), min_size=1, max_size=3), max_size=30))
def test_the_usage_follows_every_change_and_rollback(multis: list[list[tuple[int, Any]]]) -> None:
    log = Applier()
    for path in ("/a", "/a/b", "/z"):
        log.create(QUOTA + path)
    for parts in multis:
        log.apply(Op.MULTI, encode_multi(parts))
    tree = log.machine.tree
    expected = {}
    for limits in LIMITS:
        path = limits[len(QUOTA) : -len("/zookeeper_limits")]
        below = [node.data or b"" for one, node in tree.nodes.items() if f"{one}/".startswith(f"{path}/")]
        if limits in tree.nodes:
            expected[path] = (len(below), sum(map(len, below)))
    assert {path: (quota.znodes, quota.size) for path, quota in tree.quotas.items()} == expected
    again = Machine.restore(log.machine.snapshot()).tree.quotas
    assert {path: (quota.znodes, quota.size) for path, quota in again.items()} == expected
