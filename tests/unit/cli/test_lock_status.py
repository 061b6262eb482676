"""Determining the holders and waiters of a lock from the names of its znodes."""

from __future__ import annotations

from dataclasses import replace

import pytest

from coord import Stat
from coord.internal.formatting import format_age
from coord.tools.locks.contenders import ContenderStatus, lock_paths, ordered_queue

GUID = "c04e2b1c5b0d4a7d8f6e1a2b3c4d5e6f"
DASHES = "c04e2b1c-5b0d-4a7d-8f6e-1a2b3c4d5e6f"


def holders(*names: str) -> list[str]:
    return [place.name for place, first in ordered_queue(names) if first]


def test_a_lock_is_held_by_the_first_contender() -> None:
    first, second = f"{GUID}__lock__0000000003", f"{GUID}__lock__0000000010"
    assert lock_paths("/a", [second, first]).queue == "/a"
    assert holders(second, first) == [first]
    assert holders(f"_c_{DASHES}-lock-0000000001", f"_c_{DASHES}-lock-0000000002") == [
        f"_c_{DASHES}-lock-0000000001"
    ]
    assert holders("no-number", "config") == []


def test_readers_hold_together() -> None:
    readers = [f"{GUID}__rlock__000000000{n}" for n in (1, 2)]
    writer = f"{GUID}__lock__0000000003"
    assert holders(writer, *readers) == readers
    assert holders(f"_c_{DASHES}-__WRIT__0000000001", f"_c_{DASHES}-__READ__0000000002") == [
        f"_c_{DASHES}-__WRIT__0000000001"
    ]


@pytest.mark.parametrize("guid", ["0" * 8, "f" * 8])
def test_a_reader_with_the_number_of_a_writer_holds_with_it(guid: str) -> None:
    writer = f"_c_{DASHES}-__WRIT__0000000001"
    own_reader = f"_c_{guid}{DASHES[8:]}-__READ__0000000001"
    other_reader = f"_c_{DASHES}-__READ__0000000002"
    assert set(holders(other_reader, own_reader, writer)) == {writer, own_reader}
    assert holders(other_reader, own_reader) == [own_reader, other_reader]


def test_the_highest_number_is_shared_by_chance() -> None:
    writer = f"_c_{DASHES}-__WRIT__2147483647"
    assert holders(writer, f"_c_ffffffff{DASHES[8:]}-__READ__2147483647") == [writer]


def test_semaphores_keep_permits_apart_from_the_queue() -> None:
    kazoo = lock_paths("/s", [GUID, "other"])
    assert (kazoo.queue, kazoo.permits) == ("/s-__lock__", "/s")
    assert (kazoo.is_permit(GUID), kazoo.is_permit("other")) == (True, False)
    curator = lock_paths("/s", ["leases", "locks"])
    assert (curator.queue, curator.permits) == ("/s/locks", "/s/leases")
    assert curator.is_permit(f"_c_{DASHES}-lease-0000000001")


def test_a_contender_is_described_by_what_is_known() -> None:
    stat = Stat(*[0] * 11)._replace(ephemeral_owner=0x1F)
    unknown = ContenderStatus(True, "exclusive", "/a/znode", b"", stat)
    assert unknown.description == "session 0x1f"
    assert unknown.line(0, ("holds", "waits")).endswith("  session 0x1f  znode")
    assert unknown.json()["owner"] is None
    hostile = replace(unknown, data=b"a\nb", owner="c\x1b[2J")
    assert hostile.description == "a·b (c·[2J, session 0x1f)"
    assert hostile.line(0, ("holds", "waits")).endswith("  a·b  owner c·[2J")


def test_ages_have_two_units_at_most_and_are_never_negative() -> None:
    seconds = (-5, 0, 59, 60, 3599, 3600, 86399, 86400, 90000)
    assert [format_age(age * 1000) for age in seconds] == [
        *("0s", "0s", "59s", "1m00s", "59m59s", "1h00m", "23h59m", "1d00h", "1d01h")
    ]
