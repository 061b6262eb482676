"""The index that finds the quotas and recursive watches above a znode."""

from __future__ import annotations

import cProfile

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.state.acl import OPEN_UNSAFE
from coord.state.path_index import PathIndex
from coord.wire.paths import QUOTA, ancestors_of
from coord.wire.records import EventType, Op, SetDataRequest
from tests.unit.state.applier import SESSION, Applier, Caller

VALID = st.lists(st.sampled_from(["a", "ab", "b"]), max_size=4).map(lambda names: "/" + "/".join(names))
ANY = st.one_of(VALID, st.text(alphabet="a/?", max_size=4))


@pytest.mark.slow
@given(toggled=st.lists(ANY, max_size=30), asked=st.lists(VALID, min_size=1, max_size=4))
def test_the_index_finds_exactly_the_ancestors(toggled: list[str], asked: list[str]) -> None:
    index, paths = PathIndex(), set[str]()
    for changed in toggled:
        (index.remove if changed in paths else index.add)(changed)
        paths ^= {changed}
        for path in asked:
            assert index.covering(path) == sorted(paths & {path, *ancestors_of(path)})
    for path in paths:
        index.remove(path)
    assert not index._top.children, "no memory is left behind"


def calls_of_a_write(depth: int) -> int:
    """Count the calls for a setData below a quota and a recursive watch, beside many unrelated watches."""
    log, watcher, path = Applier(), Caller(), ""
    for _ in range(depth):
        log.create(path := f"{path}/a")
    log.create(f"{QUOTA}/a")
    log.create(f"{QUOTA}/a/zookeeper_limits", b"byteHardLimit=100")
    tree = log.machine.tree
    tree.quotas_enforced = True
    for watched in ("/a", *("/b" * length for length in range(1, depth + 10))):
        log.watches.add_persistent(watched, watcher, recursive=True)
    change = (EventType.DATA_CHANGED, path, tree.acls.intern(OPEN_UNSAFE))
    body = SetDataRequest(path, b"123", -1).encode()
    with cProfile.Profile(subcalls=False) as profile:
        log.machine.apply(log.zxid + 1, 0, SESSION, Op.SET_DATA, (), body)
        receivers = log.watches.fire(change)
    assert (list(receivers), tree.quotas["/a"].size) == ([watcher], 3)
    return sum(function.callcount for function in profile.getstats())


def test_a_deep_path_does_not_look_up_each_of_its_ancestors() -> None:
    """Each lookup would copy and hash a prefix of the path, which is quadratic in its depth."""
    assert calls_of_a_write(200) < calls_of_a_write(2) + 100
