"""Tests which reconfiguration a joined member requests, and which id it gets."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.config import Member
from coord.config.membership import Membership
from coord.errors import CoordError
from coord.operating.joining.member_disk import free_id
from coord.operating.joining.reconcile import (
    AddressTaken,
    MembershipChange,
    next_change,
    replaces_immediately,
)


def at(host: str, role: str = "participant") -> Member:
    return Member(host, 2888, 3888, role, ("", 2181))


def members(**hosts: str) -> Membership:
    return Membership({int(key[1:]): at(host) for key, host in hosts.items()})


def line(member: int, host: str) -> str:
    return f"server.{member}={host}:2888:3888:participant;0.0.0.0:2181"


THREE = members(m1="a", m2="b", m3="c")


@pytest.mark.parametrize(
    ("me", "host", "away", "places", "wanted"),
    [
        pytest.param(3, "c", {}, {}, None, id="a member that is as it should be"),
        pytest.param(4, "d", {}, {}, MembershipChange(line(4, "d")), id="a newcomer"),
        pytest.param(4, "d", {2: False}, {}, None, id="a newcomer waits for a voter that is away"),
        pytest.param(4, "d", {2: True}, {}, MembershipChange(line(4, "d"), "2"), id="and then replaces it"),
        pytest.param(4, "d", {2: True, 3: False}, {}, MembershipChange(line(4, "d"), "2"), id="one of two"),
        pytest.param(4, "b", {2: False}, {}, None, id="a new disk at an old place"),
        pytest.param(
            4, "b", {2: True, 1: True}, {}, MembershipChange(line(4, "b"), "2"), id="replaces that one"
        ),
        pytest.param(3, "d", {}, {}, MembershipChange(line(3, "d")), id="a member that has moved"),
        pytest.param(3, "b", {}, {}, None, id="to where another one was, who may have moved, too"),
        pytest.param(
            *(3, "b", {}, {2: at("c")}, MembershipChange(f"{line(2, 'c')},{line(3, 'b')}")),
            id="both lines change",
        ),
    ],
)
def test_the_next_membership_change_is_planned(
    me: int, host: str, away: dict[int, bool], places: dict[int, Member], wanted: MembershipChange | None
) -> None:
    assert next_change(me, at(host), THREE, away, places) == wanted


def test_two_servers_at_one_address_are_reported() -> None:
    with pytest.raises(AddressTaken, match=r"member 2 has the same address, b; .* --advertise"):
        next_change(4, at("b"), THREE, {}, {2: at("b")})


def test_only_a_new_server_takes_over_from_the_member_at_its_address() -> None:
    assert replaces_immediately(4, at("b"), 2, THREE)
    assert not replaces_immediately(4, at("d"), 2, THREE)
    assert not replaces_immediately(3, at("b"), 2, THREE)


def test_an_observer_gets_a_vote() -> None:
    present = Membership({**THREE.members, 4: at("d", "observer")})
    assert next_change(4, at("d"), present, {}, {}) == MembershipChange(line(4, "d"))


@pytest.mark.slow
@given(
    hosts=st.lists(st.sampled_from("abcdefg"), min_size=1, max_size=5, unique=True),
    now=st.permutations("abcdefg"),
    away=st.dictionaries(st.integers(1, 7), st.booleans()),
)
def test_all_members_converge_and_no_other_is_removed(
    hosts: list[str], now: list[str], away: dict[int, bool]
) -> None:
    """Members 1 to 7 are at the addresses `now`. Some are configured with old addresses, and some are
    absent."""
    present = Membership({member_id: at(host) for member_id, host in enumerate(hosts, start=1)})
    here = {member_id: at(host) for member_id, host in enumerate(now, start=1) if member_id not in away}
    for _ in range(20):
        changes = {me: next_change(me, place, present, away, here) for me, place in here.items()}
        me = next((me for me, change in changes.items() if change is not None), None)
        if me is None:
            break
        change = changes[me]
        assert change is not None
        leaving = {int(member_id) for member_id in change.leaving.split(",") if member_id}
        assert all(away[member_id] for member_id in leaving)
        joining = Membership.from_text(change.joining).members
        left = {
            member_id: member for member_id, member in present.members.items() if member_id not in leaving
        }
        present = Membership({**left, **joining})
        assert list(present.problems()) == []
    assert me is None, "it never ends"
    if not away:
        assert {member_id: member.host for member_id, member in present.members.items()} == dict(
            enumerate(now, start=1)
        )


def test_an_id_is_new() -> None:
    assert free_id({1, 2, 4}, 255) == 3
    with pytest.raises(CoordError, match="all ids from 1 to 2 belong to disks"):
        free_id({1, 2}, 2)
