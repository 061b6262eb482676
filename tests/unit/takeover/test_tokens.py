"""A generated token fits exactly the members that would form one ensemble."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from coord.config import Config
from coord.operating.backups.new_ensemble import convert_migrated_state
from coord.operating.takeover.coord_files import TokenMismatch, check_token, new_token
from coord.state.machine import Machine
from coord.state.quotas import usage_data, within_hard_limits
from coord.zab.history import COUNTER_MAX, counter_of
from tests.unit.takeover.small_snapshots import STATS, member


def ensemble_id(machine: Machine, token: str) -> str:
    convert_migrated_state(machine, token, Config())
    return machine.ensemble


@pytest.mark.parametrize(
    ("path", "fields"),
    [
        (STATS, {"data": b"count=2,bytes=4"}),
        ("/zookeeper/config", {"data": b"server.1=zk1:2888:3888:participant\nversion=0", "mtime": 7}),
        ("/zookeeper/config", {"mzxid": 1 << 32}),
        ("/zookeeper/config", {"version": -1}),
    ],
)
def test_what_zookeeper_changes_without_a_transaction_does_not_count(
    tmp_path: Path, path: str, fields: dict[str, object]
) -> None:
    leader = member(tmp_path)
    follower = member(tmp_path, path, **fields)
    token = new_token(leader)
    check_token(token, follower)
    assert ensemble_id(follower, token) == ensemble_id(leader, token)


@pytest.mark.parametrize(
    ("path", "fields"),
    [
        *(("/jobs", {name: 2}) for name in ("mzxid", "ctime", "mtime", "cversion", "pzxid")),
        ("/jobs/zookeeper_stats", {"data": b"yours"}),
        (STATS, {"version": 1}),
        ("", {"zxid": 10}),
    ],
)
def test_a_member_that_would_form_another_ensemble_is_refused(
    tmp_path: Path, path: str, fields: dict[str, object]
) -> None:
    leader = member(tmp_path)
    follower = member(tmp_path, path, **fields)
    token = new_token(leader)
    assert re.fullmatch("[0-9a-f]{32}-[0-9a-f]{8}", token)
    with pytest.raises(TokenMismatch, match="copy the files from the machine that printed the token"):
        check_token(token, follower)
    check_token("a token that the operator has chosen", follower)
    assert ensemble_id(follower, token) != ensemble_id(leader, token)


def test_only_members_with_the_same_token_begin_at_the_same_zxid(tmp_path: Path) -> None:
    machines = [member(tmp_path) for _ in range(3)]
    for machine, token in zip(machines, ["a" * 16, "a" * 16, "b" * 16], strict=True):
        convert_migrated_state(machine, token, Config())
    one, same, other = machines
    assert (one.zxid, one.fingerprint) == (same.zxid, same.fingerprint)
    assert one.zxid != other.zxid
    assert COUNTER_MAX - counter_of(one.zxid) > 1 << 24, "a takeover appends entries to this epoch"


def test_a_member_that_an_earlier_version_has_migrated_is_refused(tmp_path: Path) -> None:
    """These values are from 0.16.0, which gives the same state another zxid."""
    machine = member(tmp_path)
    with pytest.raises(TokenMismatch, match="the same version of coord"):
        check_token("00000000000000000000000000000000-9db38fa7", machine)
    assert ensemble_id(machine, "a token that the operator has chosen") != "6d2db5234aa63eb8"


def test_a_quota_has_its_real_usage(tmp_path: Path) -> None:
    tree = member(tmp_path).tree
    assert usage_data(tree.quotas, STATS) == b"count=2,bytes=4"
    assert within_hard_limits(tree.quotas, "/jobs/a", 1, 0)
    assert not within_hard_limits(tree.quotas, "/jobs/a", 2, 0)
    assert tree.nodes["/jobs/zookeeper_stats"].data == b"mine"
