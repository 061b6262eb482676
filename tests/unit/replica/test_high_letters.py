"""A member refuses a name with a letter above U+FFFF, which `apply` would accept for a multi's siblings."""

from __future__ import annotations

import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.errors import ErrorCode
from coord.replica.clients.request_limits import may_have_high_letter
from coord.state.machine import Machine
from coord.wire.log_entry import Batch
from coord.wire.paths import is_valid_name
from coord.wire.records import (
    CreateRequest,
    CreateSessionRequest,
    Op,
    PathRequest,
    SetDataRequest,
    encode_multi,
    encode_multi_failure,
)
from tests.unit.replica.member import Member
from tests.unit.storage.log_contents import OPEN

OLD_LETTER = "\U00020bb7"
NEW_LETTER = "\U00031350"
"""Python knows this letter from 3.12 on."""
EMOJI = "\U0001f600"


def creates(*names: str, data: bytes = b"") -> bytes:
    return encode_multi([(Op.CREATE, CreateRequest(f"/{name}", data, OPEN, 0)) for name in names])


def names_in(machine: Machine) -> set[str]:
    return {path[1:] for path in machine.tree.nodes if not path.startswith("/zookeeper")} - {""}


@pytest.mark.parametrize("letter", [OLD_LETTER, NEW_LETTER, EMOJI], ids=ascii)
@pytest.mark.parametrize(
    ("size", "settings", "follows_sync"),
    [
        pytest.param(0, {}, False, id="small"),
        pytest.param(100_000, {}, False, id="large"),
        pytest.param(0, {}, True, id="behind a barrier"),
        pytest.param(0, {"digest_enabled": False}, False, id="with inspected ACLs"),
        pytest.param(0, {"local_sessions_enabled": True}, False, id="in a local session"),
    ],
)
def test_the_transaction_fails_as_in_zookeeper(letter, size, settings, follows_sync) -> None:
    member = Member(**settings)
    ann = member.open_client()
    if follows_sync:
        ann.send(Op.SET_DATA, SetDataRequest("/", b"", -1))
        ann.send(Op.SYNC, PathRequest("/"))
    ann.send_body(Op.MULTI, creates("a", f"x{letter}", letter, data=bytes(size)))
    member.run_iteration()
    member.run_iteration()
    _, reply = ann.receive()[-1]
    assert reply == encode_multi_failure([0, ErrorCode.BAD_ARGUMENTS, ErrorCode.RUNTIME_INCONSISTENCY])
    assert not names_in(member.replica.machine)
    assert not names_in(Member(log=member.log).replica.machine)


@given(st.lists(st.text(["a", "\u7530", OLD_LETTER, NEW_LETTER], min_size=1), min_size=1, unique=True))
def test_exactly_the_valid_names_are_accepted_whatever_the_data(names: list[str]) -> None:
    member = Member()
    member.open_client().send_body(Op.MULTI, creates(*names, data=f"/{OLD_LETTER}".encode()))
    member.run_iteration()
    expected = set(names) if all(map(is_valid_name, names)) else set()
    assert names_in(member.replica.machine) == expected


def test_an_entry_of_an_older_release_keeps_its_result() -> None:
    machine = Machine()
    requests = [
        (Op.CREATE_SESSION, CreateSessionRequest(4000).encode()),
        (Op.MULTI, creates("a", OLD_LETTER)),
    ]
    machine.replay(Batch(1, 0, [(7, 0, op, (), body) for op, body in requests]))
    assert names_in(machine) == {"a", OLD_LETTER}


@pytest.mark.slow
def test_every_letter_above_ffff_causes_an_inspection() -> None:
    letters = filter(str.isalnum, map(chr, range(0x10000, sys.maxunicode + 1)))
    assert all(may_have_high_letter(letter.encode()) for letter in letters)


def test_ordinary_binary_data_causes_no_inspection() -> None:
    assert not may_have_high_letter(creates("a", "b", data=bytes(range(256))))
