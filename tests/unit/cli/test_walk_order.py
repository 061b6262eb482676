"""The order in which a subtree is listed."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.tools.subtrees.walk_order import WalkOrder

Nested = dict[str, "Nested"]
names = st.sampled_from(["a", "b", "c", "d"])
trees: st.SearchStrategy[Nested] = st.recursive(
    st.just({}), lambda inner: st.dictionaries(names, inner), max_leaves=40
)


def lookup(tree: Nested, path: str) -> Nested:
    for name in filter(None, path.split("/")):
        tree = tree[name]
    return tree


def all_paths(tree: Nested, prefix: str) -> list[str]:
    paths = [f"{prefix}/{name}" for name in sorted(tree)]
    for name in sorted(tree):
        paths += all_paths(tree[name], f"{prefix}/{name}")
    return paths


@pytest.mark.slow
@given(trees, st.integers(1, 5), st.integers(1, 5))
def test_every_znode_once_and_in_zkclis_order(tree: Nested, ask: int, take: int) -> None:
    descent, walked = WalkOrder("/"), list[str]()
    while True:
        if some := descent.take(take):
            assert len(some) <= take
            walked += some
            continue
        wanted = descent.paths_to_list(ask)
        assert len(wanted) <= ask
        if not wanted:
            break
        for path in wanted:
            descent.set_children(path, list(lookup(tree, path)))
    assert walked == ["/", *all_paths(tree, "")]


def test_a_deleted_znode_has_no_children() -> None:
    descent = WalkOrder("/a")
    assert descent.take(10) == []
    descent.set_children("/a", ["y", "x"])
    assert descent.take(10) == ["/a", "/a/x", "/a/y"]
    assert descent.paths_to_list(10) == ["/a/x", "/a/y"]
    descent.set_children("/a/x", None)
    descent.set_children("/a/y", [])
    assert descent.take(10) == []
    assert descent.paths_to_list(10) == []
