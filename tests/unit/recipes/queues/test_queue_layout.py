"""The stored format of queues: the order of entries, and valid and invalid framing in Curator's layout."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.recipes.queues.layout import INT32_MAX, front_entries, queue_layout, unclaimed_entries
from recipes import CURATOR, KAZOO, BadEntry

kazoo = queue_layout(KAZOO, "/q", None)
curator = queue_layout(CURATOR, "/q", "/locks")


def test_each_layout_has_its_own_paths() -> None:
    assert (kazoo.entries, kazoo.taken) == ("/q/entries", "/q/taken")
    assert (curator.entries, curator.taken) == ("/q", "/locks")
    assert queue_layout(CURATOR, "/q/", None).taken is None


@given(st.lists(st.integers(-INT32_MAX - 1, INT32_MAX), unique=True))
def test_curators_names_are_sorted_by_priority(priorities: list[int]) -> None:
    names = {curator.prefix(priority) + "0000000000": priority for priority in priorities}
    assert [names[name] for name in unclaimed_entries(names, [])] == sorted(priorities)


@given(st.lists(st.tuples(st.integers(0, 999), st.integers(0, INT32_MAX)), unique=True))
def test_kazoos_names_are_sorted_by_priority_and_number(places: list[tuple[int, int]]) -> None:
    names = {f"{kazoo.prefix(priority)}{number:010d}": (priority, number) for priority, number in places}
    assert [names[name] for name in unclaimed_entries(names, [])] == sorted(places)


def test_taken_entries_are_left_out() -> None:
    names = ["entry-100-0000000002", "entry-100-0000000001", "entry-1-0000000003", "other", "entry-100-17"]
    assert unclaimed_entries(names, ["entry-100-0000000001", "entry-000-0000000000"]) == [
        "entry-100-0000000002"
    ]
    delayed = "queue-|000001F4|0000000001"
    odd = ["queue--2147483648", "queue-0000000001", "queue-18000000A0000000001", delayed, "queue-g0000000001"]
    assert unclaimed_entries(odd, []) == odd[:3]


def test_the_first_entries_have_one_priority() -> None:
    waiting = ["entry-001-0000000005", "entry-001-0000000007", "entry-002-0000000001"]
    assert [front_entries(waiting, count) for count in (1, 2, 64)] == [waiting[:1], waiting[:2], waiting[:2]]


def test_numbers_after_an_overflow_do_not_split_a_priority():
    waiting = [
        "entry-001--000000005",
        "entry-001--2147483648",
        "entry-001-2147483647",
        "entry-002--000000001",
    ]
    assert front_entries(waiting, 64) == waiting[:3]


@given(st.binary())
def test_framed_data_are_unframed(data: bytes) -> None:
    assert curator.unpack(curator.pack(data)) == (data,)
    assert kazoo.unpack(kazoo.pack(data)) == (data,)


def test_an_invalid_frame_raises_bad_entry() -> None:
    whole = bytes.fromhex("00010001 01 00000001 61 01 00000000 02")
    assert curator.unpack(whole) == (b"a", b"")
    for size in range(len(whole)):
        with pytest.raises(BadEntry):
            curator.unpack(whole[:size])
    for broken in ("00010002 02", "00010001 03", "00010001 01 ffffffff 02"):
        with pytest.raises(BadEntry):
            curator.unpack(bytes.fromhex(broken))


@given(st.binary(max_size=40))
def test_garbage_raises_bad_entry(data: bytes) -> None:
    try:
        curator.unpack(b"\x00\x01\x00\x01" + data)
    except BadEntry:
        pass


def test_a_queue_may_be_at_the_root() -> None:
    """With a chroot, this is a common path."""
    for entries in (queue_layout(KAZOO, "/", None), queue_layout(CURATOR, "/", "/")):
        for path in (
            entries.entries,
            entries.delayed,
            entries.taken,
            entries.dead_letters,
            entries.idle_queues,
        ):
            assert path is not None
            assert path.startswith("/")
            assert "//" not in path
