"""The order of contenders by their znode names (pitfalls 9, 11, 12, 13 and 21 in tests/known_bugs.md)."""

from __future__ import annotations

from functools import cmp_to_key
from random import Random
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.recipes.base.contender_names import (
    CURATOR,
    CURATOR_LATCH,
    KAZOO,
    ContenderName,
    Kind,
    Layout,
    ahead_of,
    at_front,
    downgraded_name,
    in_order,
    of_other_families,
    parse_contender,
    parse_contenders,
    select_neighbors,
    serial_distance,
)

HEX = "0123456789abcdef0123456789abcdef"
GUID = UUID(HEX)
DASHED = str(GUID)


def int32(number: int) -> int:
    return (number + 2**31) % 2**32 - 2**31


@pytest.mark.parametrize(
    ("name", "sequence", "kind", "family"),
    [
        (f"{HEX}__lock__0000000000", 0, Kind.EXCLUSIVE, "kazoo"),
        (f"{HEX}__lock__2147483647", 2**31 - 1, Kind.EXCLUSIVE, "kazoo"),
        # Pitfall 13: after the overflow, the server writes a sign, with nine or ten digits.
        (f"{HEX}__lock__-2147483648", -(2**31), Kind.EXCLUSIVE, "kazoo"),
        (f"{HEX}__lock__-000000001", -1, Kind.EXCLUSIVE, "kazoo"),
        (f"{HEX}__rlock__0000000012", 12, Kind.READ, "kazoo"),
        (f"_c_{DASHED}-lock-0000000007", 7, Kind.EXCLUSIVE, "curator mutex"),
        (f"_c_{DASHED}-lock-2000000000", 2_000_000_000, Kind.EXCLUSIVE, "curator mutex"),
        (f"_c_{DASHED}-lock--2000000000", -2_000_000_000, Kind.EXCLUSIVE, "curator mutex"),
        (f"_c_{DASHED}-lock--000000002", -2, Kind.EXCLUSIVE, "curator mutex"),
        (f"_c_{DASHED}-latch-0000000003", 3, Kind.EXCLUSIVE, "curator latch"),
        (f"_c_{DASHED}-__READ__0000000004", 4, Kind.READ, "curator read/write lock"),
        (f"_c_{DASHED}-__WRIT__0000000005", 5, Kind.WRITE, "curator read/write lock"),
        # Contenders of other libraries count, too.
        (f"lock-{HEX}-0000000006", 6, Kind.UNKNOWN, "unknown"),
        ("x-4711-0000000008", 8, Kind.UNKNOWN, "unknown"),
        ("x-4711-2000000000", 2_000_000_000, Kind.UNKNOWN, "unknown"),
        ("n_0000000009", 9, Kind.UNKNOWN, "unknown"),
        ("n_-000000009", -9, Kind.UNKNOWN, "unknown"),
        ("n_-2000000000", -2_000_000_000, Kind.UNKNOWN, "unknown"),
        ("0000000010", 10, Kind.UNKNOWN, "unknown"),
        ("-2000000000", -2_000_000_000, Kind.UNKNOWN, "unknown"),
    ],
)
def test_names_of_every_library_are_read(name: str, sequence: int, kind: Kind, family: str) -> None:
    assert parse_contender(name) == ContenderName(name, sequence, kind, family)


@pytest.mark.parametrize(
    "name", ["lease_holder", "ready", "", HEX, "job-7", "lock-", f"{HEX}__lock__", "n_123456789"]
)
def test_pitfall_21_children_without_a_number_are_ignored(name: str) -> None:
    assert parse_contender(name) is None


IN_LINE = [
    (layout, kind)
    for layout in (KAZOO, CURATOR, CURATOR_LATCH)
    for kind in layout.markers
    if kind is not Kind.PERMIT
]


@pytest.mark.sampled
@pytest.mark.parametrize(("layout", "kind"), IN_LINE)
@given(guid=st.uuids(), number=st.integers(-(2**31), 2**31 - 1))
def test_names_that_are_written_can_be_read(layout: Layout, kind: Kind, guid: UUID, number: int) -> None:
    contender = parse_contender(f"{layout.prefix(guid, kind)}{number:010d}")
    assert contender is not None
    assert (contender.sequence, contender.family) == (number, layout.family(kind))
    assert (contender.kind is Kind.READ) == (
        kind is Kind.READ
    )  # this decides which contenders wait for each other
    assert layout.guid(guid) in contender.name


def test_the_layouts_are_those_of_the_libraries() -> None:
    assert KAZOO.prefix(GUID) == KAZOO.prefix(GUID, Kind.WRITE) == f"{HEX}__lock__"
    assert KAZOO.prefix(GUID, Kind.READ) == f"{HEX}__rlock__"
    assert KAZOO.prefix(GUID, Kind.PERMIT) == HEX
    assert CURATOR.prefix(GUID) == f"_c_{DASHED}-lock-"
    assert CURATOR.prefix(GUID, Kind.READ) == f"_c_{DASHED}-__READ__"
    assert CURATOR.prefix(GUID, Kind.WRITE) == f"_c_{DASHED}-__WRIT__"
    assert CURATOR.prefix(GUID, Kind.PERMIT) == f"_c_{DASHED}-lease-"
    assert CURATOR_LATCH.prefix(GUID) == f"_c_{DASHED}-latch-"
    with pytest.raises(ValueError, match="curator-latch does not support read contenders"):
        CURATOR_LATCH.prefix(GUID, Kind.READ)


@pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=lambda layout: layout.name)
@given(guid=st.uuids(), number=st.integers(-(2**31), 2**31 - 1))
def test_pitfall_12_a_downgraded_reader_keeps_its_position(layout: Layout, guid: UUID, number: int) -> None:
    writer = parse_contender(f"{layout.prefix(GUID, Kind.WRITE)}{number:010d}")
    assert writer is not None
    reader = parse_contender(downgraded_name(layout, guid, writer.name))
    assert reader is not None
    assert (reader.sequence, reader.kind, reader.family) == (number, Kind.READ, writer.family)
    assert reader.name.startswith(layout.prefix(guid, Kind.READ))


def kazoo(number: int) -> str:
    return f"{HEX}__lock__{int32(number):010d}"


@given(start=st.integers(-(2**31), 2**31 - 1), steps=st.lists(st.integers(1, 2**20), min_size=1, max_size=20))
def test_pitfall_13_order_survives_the_overflow(start: int, steps: list[int]) -> None:
    numbers = [start]
    for step in steps:
        numbers.append(numbers[-1] + step)
    queue = parse_contenders(kazoo(number) for number in numbers)
    assert in_order(reversed(queue)) == queue
    for index, mine in enumerate(queue):
        assert ahead_of(mine, queue) == queue[:index][::-1]  # pitfall 9: the nearest first


def test_pitfall_13_text_order_would_be_wrong() -> None:
    older, younger = parse_contender(kazoo(2**31 - 1)), parse_contender(kazoo(2**31))
    assert older is not None
    assert younger is not None
    assert younger.name < older.name
    assert ahead_of(younger, [older, younger]) == [older]
    assert ahead_of(older, [older, younger]) == []


def test_pitfall_11_readers_wait_for_writers_only_and_only_for_earlier_ones() -> None:
    queue = parse_contenders(
        ["a__rlock__0000000001", "b__lock__0000000002", "c__rlock__0000000003", "d__lock__0000000004"]
    )
    read1, write2, read3, write4 = queue
    assert ahead_of(read1, queue) == []
    assert ahead_of(write2, queue) == [read1]
    assert ahead_of(read3, queue) == [write2]
    assert ahead_of(write4, queue) == [read3, write2, read1]


def test_pitfall_12_14_equal_numbers_are_left_to_the_caller() -> None:
    twin, mine, before = parse_contenders(
        ["a__lock__0000000005", "b__lock__0000000005", "c__lock__0000000004"]
    )
    assert ahead_of(mine, [before, mine, twin]) == [twin, before]
    assert ahead_of(twin, [before, mine, twin]) == [mine, before]


def test_families_that_do_not_exclude_each_other() -> None:
    names = {
        "kazoo": ["a__lock__0000000001", "a__rlock__0000000002"],
        "curator mutex": ["_c_x-lock-0000000003"],
        "curator latch": ["_c_x-latch-0000000004"],
        "curator read/write lock": ["_c_x-__READ__0000000005", "_c_x-__WRIT__0000000006"],
    }
    queue = parse_contenders(
        [name for group in names.values() for name in group] + ["n_0000000007", "lease_holder"]
    )
    for family, ours in names.items():
        incompatible = [contender.name for contender in of_other_families(family, queue)]
        assert set(incompatible) == {contender.name for contender in queue} - {*ours, "n_0000000007"}
        strict = [contender.name for contender in of_other_families(family, queue, strict=True)]
        assert set(strict) == {*incompatible, "n_0000000007"}
    assert {layout.family(kind) for layout, kind in IN_LINE} == set(names)


def test_the_holders_of_a_queue() -> None:
    def holders(*names: str) -> list[str]:
        return [contender.name for contender in at_front(parse_contenders(names))]

    assert holders() == []
    assert holders("b__lock__0000000002", "a__rlock__0000000003") == ["b__lock__0000000002"]
    assert holders("b__rlock__0000000004", "c__lock__0000000005", "d__rlock__0000000003") == [
        "d__rlock__0000000003",
        "b__rlock__0000000004",
    ]


@given(st.lists(st.sampled_from(["__lock__", "__rlock__"]), max_size=8), st.integers(-(2**31), 2**31 - 1))
def test_holders_are_the_contenders_that_wait_for_nobody(markers: list[str], start: int) -> None:
    queue = parse_contenders(f"a{marker}{int32(start + index):010d}" for index, marker in enumerate(markers))
    assert at_front(reversed(queue)) == [contender for contender in queue if not ahead_of(contender, queue)]


@given(a=st.integers(-(2**31), 2**31 - 1), distance=st.integers(-(2**31) + 1, 2**31 - 1))
def test_serial_distance_survives_the_wraparound(a: int, distance: int) -> None:
    b = int32(a + distance)
    assert serial_distance(a, b) == distance
    assert serial_distance(b, a) == -distance


@given(st.lists(st.integers(0, 2**30), min_size=1, unique=True), st.integers(-(2**31), 2**31 - 1))
def test_all_contenders_agree_on_the_order(offsets: list[int], start: int) -> None:
    queue = parse_contenders(kazoo(start + offset) for offset in offsets)

    def compare(a: ContenderName, b: ContenderName) -> int:
        return serial_distance(b.sequence, a.sequence)

    by_distance = sorted(queue, key=cmp_to_key(compare))
    assert in_order(queue) == by_distance
    assert [len(ahead_of(contender, queue)) for contender in by_distance] == list(range(len(queue)))


@pytest.mark.slow
@given(st.text())
def test_any_name_can_be_parsed(name: str) -> None:
    contender = parse_contender(name)
    assert contender is None or -(2**31) * 5 < contender.sequence < 10**10


def test_an_empty_queue() -> None:
    assert in_order([]) == []


@pytest.mark.sampled
@pytest.mark.parametrize("start", [0, 2 * 10**9 - 20, 2**31 - 20, -20])
@pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=lambda layout: layout.name)
def test_a_shortened_listing_leads_to_the_same_decisions(layout, start):
    random = Random(start)
    own_forms = [layout.prefix(UUID(int=n), kind) for n in range(50) for kind in (Kind.READ, Kind.WRITE)]
    other_forms = [f"preferred-{HEX}__lock__", CURATOR_LATCH.prefix(GUID), "order-"]
    numbers = [serial_distance(0, start + random.randrange(60)) for _ in range(len(own_forms) + 3)]
    names = [f"{form}{number:010d}" for form, number in zip(own_forms + other_forms, numbers, strict=True)]
    others = {*names[-3:], "settings"}
    names.append("settings")
    random.shuffle(names)
    queue = parse_contenders(names)
    for mine in queue:
        selected = select_neighbors(names, layout, mine.name)
        assert others | {mine.name} <= set(selected)
        assert len(set(selected)) == len(selected) <= (25 if start == 0 else len(names))
        expected, got = ahead_of(mine, queue), ahead_of(mine, parse_contenders(selected))
        equal = sum(other.sequence == mine.sequence for other in expected)
        assert got[:equal] == expected[:equal]
        assert [other.sequence for other in got[: equal + 1]] == [c.sequence for c in expected[: equal + 1]]
    ends = parse_contenders(select_neighbors(names, layout, ""))
    assert in_order(ends)[0].sequence == in_order(queue)[0].sequence


def test_a_listing_of_one_kind_is_shortened_to_its_ends_and_neighbors():
    names = [f"{KAZOO.prefix(UUID(int=1000 - number))}{number:010d}" for number in range(100)]
    assert select_neighbors(sorted(names), KAZOO, names[50]) == [*names[:2], *names[49:51], names[-1]]
