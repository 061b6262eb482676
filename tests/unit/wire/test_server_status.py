"""Parsing of `srvr` and `mntr`: responses from coord and Apache ZooKeeper, partial ones, and garbage."""

from __future__ import annotations

import re

from hypothesis import given
from hypothesis import strategies as st

from coord.wire.server_status import ServerStatus, parse_mntr, parse_status

SRVR = """Zookeeper version: 3.8.0-5a02a05eddb59aee6ac762f7ea82e92a68eb9c0f, built on 2022-02-25 08:49 UTC
Latency min/avg/max: 0/1.25/17
Received: 120
Sent: 121
Connections: 3
Outstanding: 2
Zxid: 0x500000007
Mode: leader
Node count: 42
Proposal sizes last/min/max: 32/32/96
"""
MNTR = """zk_version\t3.8.0-5a02a05eddb59aee6ac762f7ea82e92a68eb9c0f, built on 2022-02-25 08:49 UTC
zk_server_state\tleader
zk_avg_latency\t1.25
zk_max_latency\t17
zk_min_latency\t0
zk_packets_received\t120
zk_packets_sent\t121
zk_num_alive_connections\t3
zk_outstanding_requests\t2
zk_uptime\t65000
zk_znode_count\t42
zk_watch_count\t5
zk_global_sessions\t4
zk_jvm_pause_time_ms{quantile="0.5"}\tNaN
"""
DENIED = "mntr is not executed because it is not in the whitelist.\n"
NOT_SERVING = "This ZooKeeper instance is not currently serving requests\n"


def test_every_reported_value_is_parsed() -> None:
    status = parse_status(SRVR, MNTR)
    assert status == ServerStatus(
        "leader",
        zxid=0x500000007,
        latency=(0, 1.25, 17),
        connections=3,
        sessions=4,
        outstanding=2,
        znodes=42,
        watches=5,
        received=120,
        sent=121,
        uptime_ms=65000,
        version="3.8.0-5a02a05eddb59aee6ac762f7ea82e92a68eb9c0f, built on 2022-02-25 08:49 UTC",
    )
    assert status.epoch == 5


def test_one_answer_is_enough() -> None:
    denied = parse_status(SRVR, DENIED)
    assert (denied.mode, denied.znodes, denied.sessions, denied.watches) == ("leader", 42, None, None)
    only_mntr = parse_status("srvr is not executed because it is not in the whitelist.\n", MNTR)
    assert (only_mntr.mode, only_mntr.latency, only_mntr.zxid) == ("leader", (0, 1.25, 17), None)


def test_unreachable_and_waiting_servers() -> None:
    silent = parse_status("", error="Connection refused")
    assert (silent.mode, silent.reason) == ("silent", "Connection refused")
    waiting = parse_status(NOT_SERVING, NOT_SERVING)  # as Apache ZooKeeper answers
    assert (waiting.mode, waiting.reason) == (
        "waiting",
        "it has no leader, or is still synchronizing with it",
    )
    more = "zk_quorum_size\t3\nzk_ensemble_id\t5f0c\nzk_waiting_reason\tno quorum; …\n"
    told = parse_status(NOT_SERVING, NOT_SERVING + more)
    assert told == ServerStatus("waiting", reason="no quorum; …", ensemble="5f0c", voters=3)
    read_only = "READ-ONLY mode; serving only read-only clients\n" + SRVR.replace("leader", "read-only")
    assert parse_status(read_only).mode == "read-only"


def test_how_many_voters_may_fail() -> None:
    """coord's leader says it. For Apache ZooKeeper's, it follows from what it says."""

    def spare(voters: int, followers: int) -> int | None:
        return parse_status(
            SRVR, f"zk_quorum_size\t{voters}\nzk_synced_followers\t{followers}\n"
        ).spare_voters

    assert [spare(3, 2), spare(3, 1), spare(4, 3), spare(5, 3), spare(1, 0)] == [1, 0, 1, 1, 0]
    assert (
        parse_status(SRVR, "zk_quorum_size\t9\nzk_synced_followers\t8\nzk_spare_voters\t2\n").spare_voters
        == 2
    )
    assert parse_status(SRVR, MNTR).spare_voters is None


def test_values_of_mntr_by_name() -> None:
    assert parse_mntr(MNTR)["zk_watch_count"] == "5"
    assert parse_mntr(DENIED) == {}


@given(st.text(), st.text())
def test_garbage_is_no_error(srvr: str, mntr: str) -> None:
    parse_status(srvr, mntr)


@given(st.text(alphabet="0123456789abcxn/.-e"), st.sampled_from(["Zxid", "Received", "Latency min/avg/max"]))
def test_garbage_in_a_field_is_no_error(value: str, name: str) -> None:
    assert parse_status(f"Mode: leader\n{name}: {value}\n").mode == "leader"


@given(st.text(alphabet="0123456789,x. -\x1b"))
def test_only_numbers_are_reported_as_members_without_a_vote(value: str) -> None:
    reason = parse_status(f"{NOT_SERVING}Members without a vote: {value}\n").reason
    assert re.fullmatch(r"it has no leader, [a-z ]+(; members? [-\d, ]+ ha(s|ve) no vote)?", reason)


def test_values_that_no_server_would_send_are_dropped() -> None:
    status = parse_status(
        f"Mode: le\x1b[2Jader{'!' * 5000}\nZxid: 0x{'f' * 9000}\nLatency min/avg/max: nan/inf/1e999\n",
        "zk_version\t\x1b[31m3.8\nzk_uptime\t99999999999999999999999\nzk_znode_count\t42\n",
    )
    assert status.mode.startswith("le[2Jader!")
    assert len(status.mode) < 200
    assert (status.zxid, status.latency, status.uptime_ms, status.version) == (None, None, None, "[31m3.8")


def test_a_hung_disk_is_the_reason_even_without_mntr() -> None:
    line, reason = "Disk unresponsive seconds: 12\n", "its disk has not responded for 12 s"
    serving = parse_status(SRVR + line)
    assert (serving.is_serving, serving.reason) == (True, reason)
    waiting = parse_status("This ZooKeeper instance is not currently serving requests\n" + line)
    assert (waiting.is_serving, waiting.reason) == (False, reason)
