"""`TreeCopy`: how read results change it, and the difference between two copies."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord import Node, Stat
from coord.recipes.caches.tree import Added, Change, Removed, TreeCopy, Updated, apply_changes, difference

NAMES = st.sampled_from(["a", "b", "a-b"])  # "/a-b" sorts between "/a" and "/a/b"
PATHS = st.lists(NAMES, max_size=3).map(lambda names: "/".join(["/r", *names]))
NODES = st.builds(
    lambda czxid, change: node(czxid, czxid + change), st.integers(1, 3), st.sampled_from([0, 0, 10])
)


def node(czxid: int, mzxid: int) -> Node:
    return Node(str(mzxid).encode(), Stat(czxid, mzxid, 0, 0, 0, 0, 0, 0, 0, 0, 0))


def rooted(nodes: dict[str, Node]) -> dict[str, Node]:
    """The znodes whose parents exist, too."""
    return {path: one for path, one in nodes.items() if all(above in nodes for above in above_of(path))}


def above_of(path: str) -> list[str]:
    parts = path.split("/")
    return ["/".join(parts[:end]) for end in range(2, len(parts))]


PICTURES = st.dictionaries(PATHS, NODES).map(rooted)


def check_order(changes: list[Change], nodes: dict[str, Node]) -> None:
    """Check that each change is possible: the result is a tree before and after it."""
    for change in changes:
        match change:
            case Added(path, _):
                assert path not in nodes
            case Updated(path, new, old):
                assert nodes[path] is old
                assert old.stat.czxid == new.stat.czxid
                assert old.stat.mzxid != new.stat.mzxid
            case Removed(path, old):
                assert nodes[path] is old
        apply_changes([change], nodes)
        assert rooted(nodes) == nodes


@pytest.mark.slow
@given(PICTURES, PICTURES)
def test_the_difference_leads_from_one_tree_to_the_other(old: dict[str, Node], new: dict[str, Node]) -> None:
    changes = difference(old, new)
    result = dict(old)
    check_order(changes, result)
    assert result == new
    assert len({(type(change), change.path) for change in changes}) == len(changes)
    assert difference(new, new) == []


@pytest.mark.slow
@given(st.lists(st.tuples(PATHS, NODES | st.none(), st.none() | st.sets(NAMES)), max_size=30))
def test_after_any_reads_it_is_still_a_tree(reads: list[tuple[str, Node | None, set[str] | None]]) -> None:
    tree = TreeCopy("/r")
    for path, found, names in reads:
        before = dict(tree.nodes)
        changes = tree.remove(path) if found is None else tree.update(path, found)
        if names is not None and path in tree.nodes:
            changes += tree.prune_children(path, names)
            assert set(tree.children(path)) <= names
        check_order(changes, before)
        assert before == tree.nodes
        for node_path in tree.nodes:
            assert tree.children(node_path) == sorted(
                other.rpartition("/")[2] for other in tree.nodes if other.rpartition("/")[0] == node_path
            )


def test_which_znodes_belong_to_it() -> None:
    whole, one, root = TreeCopy("/r"), TreeCopy("/r", 1), TreeCopy("/", 1)
    assert [whole.covers(path) for path in ("/r", "/r/a/b", "/ra", "/", "/q")] == [
        True,
        True,
        False,
        False,
        False,
    ]
    assert [one.covers(path) for path in ("/r", "/r/a", "/r/a/b")] == [True, True, False]
    assert [one.covers_children(path) for path in ("/r", "/r/a", "/q")] == [True, False, False]
    assert [root.covers(path) for path in ("/", "/a", "/a/b")] == [True, True, False]
    root.update("/", node(0, 0))
    root.update("/a", node(1, 1))
    assert root.children("/") == ["a"]
    assert root.remove("/") == [Removed("/a", node(1, 1)), Removed("/", node(0, 0))]


def test_children_are_known_until_the_stat_changes() -> None:
    def parent(children: int, pzxid: int) -> Stat:
        return node(1, 1).stat._replace(num_children=children, pzxid=pzxid)

    tree = TreeCopy("/r")
    tree.update("/r", Node(b"", parent(0, 1)))
    assert tree.knows_children("/r", parent(0, 1))
    tree.prune_children("/r", ["a"], 5)
    assert not tree.knows_children("/r", parent(1, 5))  # the children have not been listed
    tree.update("/r/a", node(5, 5))
    assert tree.knows_children("/r", parent(1, 5))
    assert not tree.knows_children("/r", parent(1, 7))  # one was deleted, and another one created
    assert not tree.knows_children("/r", parent(2, 5))
    tree.remove("/r")
    tree.update("/r", Node(b"", parent(1, 5)))
    assert not tree.knows_children("/r", parent(1, 5))


def test_sorted_lists_are_up_to_date() -> None:
    tree = TreeCopy("/r")
    for path in ("/r", "/r/b", "/r/a"):
        tree.update(path, node(1, 1))
        assert tree.paths() == sorted(tree.nodes)
    names = tree.children("/r")
    names.append("a caller's own")
    assert tree.children("/r") == ["a", "b"]
    tree.remove("/r/b")
    assert (tree.children("/r"), tree.paths()) == (["a"], ["/r", "/r/a"])
