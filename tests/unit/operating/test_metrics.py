"""Tests the server's metrics, and their formats for `mntr` and Prometheus."""

from __future__ import annotations

import re
from dataclasses import fields

import pytest

import coord
from coord.operating.monitoring.four_letter_words import respond_to
from coord.operating.monitoring.metric_formats import (
    Metric,
    MetricKind,
    gauge,
    histogram_text,
    mntr_text,
    prometheus_text,
)
from coord.operating.monitoring.metrics import metrics_of, process_metrics_of
from coord.operating.monitoring.server_view import ServerView
from coord.replica.stats import Distribution, ServerStats
from coord.server.network.client_sockets import admit
from coord.testing import embedded_ensemble
from coord.wire.frames import pack_frame
from coord.wire.records import AuthPacket, ConnectRequest, CreateRequest, Op, PathWatchRequest, SetDataRequest
from coord.wire.server_status import parse_mntr
from tests.support.rawclient import OPEN
from tests.support.tools import require_module
from tests.support.waiting import until
from tests.unit.replica.member import FakeClient, Member


def distribution(*values: int) -> Distribution:
    found = Distribution()
    for value in values:
        found.add(value)
    return found


METRICS = (
    gauge("avg_latency", "mean", 2.0),
    gauge("znode_count", "znodes", 5),
    Metric("looking_count", MetricKind.COUNTER, "how often", {"": 1}),
    Metric("fsynctime", MetricKind.SUMMARY, "in ms", {"": distribution(1, 2, 2)}),
    Metric("readlatency", MetricKind.SUMMARY, "in ms", {"": distribution(1, 2, 3, 4)}, is_detailed=True),
    Metric("quota_count_usage_per_namespace", MetricKind.GAUGE, "znodes", {"app": 3, 'my "b"': 1}),
)


def test_mntr_has_zookeepers_lines() -> None:
    assert mntr_text({"version": "3.8.0"}, METRICS).splitlines() == [
        "zk_version\t3.8.0",
        "zk_avg_latency\t2.0",
        "zk_znode_count\t5",
        "zk_looking_count\t1",
        *("zk_avg_fsynctime\t1.6667", "zk_min_fsynctime\t1", "zk_max_fsynctime\t2"),
        *("zk_cnt_fsynctime\t3", "zk_sum_fsynctime\t5"),
        *("zk_avg_readlatency\t2.5", "zk_min_readlatency\t1", "zk_max_readlatency\t4"),
        *("zk_cnt_readlatency\t4", "zk_sum_readlatency\t10"),
        *("zk_p50_readlatency\t2", "zk_p95_readlatency\t4"),
        *("zk_p99_readlatency\t4", "zk_p999_readlatency\t4"),
        "zk_app_quota_count_usage_per_namespace\t3",
        "zk_my__b__quota_count_usage_per_namespace\t1",
    ]


def test_metrics_are_formatted_for_prometheus() -> None:
    text = prometheus_text(METRICS)
    assert text.startswith("# HELP avg_latency mean\n# TYPE avg_latency gauge\navg_latency 2.0\n")
    assert "# TYPE looking_count counter\nlooking_count 1\n" in text
    assert 'fsynctime{quantile="0.5"} 2\nfsynctime_count 3\nfsynctime_sum 5\n' in text
    assert 'readlatency{quantile="0.99"} 4\n' in text
    assert text.endswith(
        "# TYPE quota_count_usage_per_namespace gauge\n"
        'quota_count_usage_per_namespace{key="app"} 3\n'
        'quota_count_usage_per_namespace{key="my \\"b\\""} 1\n'
    )


def test_histogram_buckets_count_shorter_durations() -> None:
    text = histogram_text("t_seconds", "time", {"read": distribution(0, 4, 5, 20_000)})
    assert text.startswith("# HELP t_seconds time\n# TYPE t_seconds histogram\n")
    buckets = dict(re.findall(r'bucket\{kind="read",le="(.*?)"\} (\d+)', text))
    assert (buckets["0.001"], buckets["0.005"], buckets["0.01"], buckets["+Inf"]) == ("1", "2", "3", "4")
    assert text.endswith('t_seconds_count{kind="read"} 4\nt_seconds_sum{kind="read"} 20.009\n')


def test_the_process_is_measured() -> None:
    found = {metric.name: metric.values[""] for metric in process_metrics_of(ServerView(a_member().replica))}
    assert found["process_cpu_seconds_total"] > 0
    assert 0 < found["process_open_fds"] <= found["process_max_fds"]
    if "process_resident_memory_bytes" in found:
        assert 0 < found["process_resident_memory_bytes"] < found["process_memory_limit_bytes"]


def test_prometheus_reads_it() -> None:
    parser = require_module("prometheus_client.parser")
    families = {
        family.name: family for family in parser.text_string_to_metric_families(prometheus_text(METRICS))
    }
    assert {metric.name: metric.kind.value for metric in METRICS} == {
        name: family.type for name, family in families.items()
    }
    assert [sample.labels for sample in families["quota_count_usage_per_namespace"].samples] == [
        {"key": "app"},
        {"key": 'my "b"'},
    ]


def a_member() -> Member:
    return Member(four_letter_whitelist=frozenset("*"))


def values_of(member: Member) -> dict[str, object]:
    return {metric.name: metric.values.get("") for metric in metrics_of(ServerView(member.replica))}


def test_all_that_is_measured_is_reported() -> None:
    measured = {field.name for field in fields(ServerStats)} - {"received", "sent", "latency", "proposals"}
    assert measured <= values_of(a_member()).keys()


def test_collectors_find_what_they_ask_for() -> None:
    """telegraf, Datadog, check_zookeeper, the exporters for Prometheus, and ZooKeeper's own alerts. collectd
    reads only the first 4096 bytes."""
    text = respond_to("mntr", ServerView(a_member().replica))
    asked_for = {
        *("zk_version", "zk_server_state", "zk_avg_latency", "zk_max_latency", "zk_min_latency"),
        *("zk_packets_received", "zk_packets_sent", "zk_num_alive_connections", "zk_outstanding_requests"),
        *("zk_znode_count", "zk_watch_count", "zk_ephemerals_count", "zk_approximate_data_size"),
        *("zk_open_file_descriptor_count", "zk_max_file_descriptor_count"),
    }
    assert asked_for <= parse_mntr(text[:4096]).keys()
    assert {"zk_cnt_election_time", "zk_sum_fsynctime", "zk_sum_snapshottime"} <= parse_mntr(text).keys()
    assert all(re.match(r"zk_\w[\w.-]*\s+[\w.-]+", line) for line in text.splitlines()), "telegraf's pattern"


def test_the_zabbix_template_finds_its_fields() -> None:
    """What its template "Zookeeper by HTTP" reads, and the usual boards for Prometheus."""
    numbers = parse_mntr(respond_to("mntr", ServerView(a_member().replica)))
    counters = ("diff_count", "snap_count", "revalidate_count", "connection_revalidate_count", "commit_count")
    more = ("unrecoverable_error_count", "digest_mismatches_count", "cnt_quorum_ack_latency")
    assert {f"zk_{name}" for name in (*counters, *more)} <= numbers.keys()


def test_clients_are_counted_by_where_they_come_from() -> None:
    member = a_member()
    for host in ("127.0.0.1", "::1", "::ffff:127.0.0.1", "10.0.0.7", "::ffff:10.0.0.7"):
        assert admit(member.replica, host, 1)
    now = values_of(member)
    assert (now["non_mtls_local_conn_count"], now["non_mtls_remote_conn_count"]) == (3, 2)


@pytest.mark.parametrize(
    ("names", "asked", "counted"),
    [
        (("blue",), b"blue", "success"),
        (("blue",), b"green", "fail"),
        ((), b"green", "skip"),
        (("blue",), b"", "skip"),
    ],
)
def test_clients_that_look_for_an_ensemble(names: tuple[str, ...], asked: bytes, counted: str) -> None:
    member = Member(ensemble_names=frozenset(names))
    before = values_of(member)
    member.open_client().send(Op.AUTH, AuthPacket(0, "ensemble", asked))
    now = values_of(member)
    changed = {name for name in now if name.startswith("ensemble_auth") and now[name] != before[name]}
    assert changed == {f"ensemble_auth_{counted}"}


def test_reads_and_writes_are_measured_apart() -> None:
    member = a_member()
    ann = member.open_client()
    before = values_of(member)
    member.replica.context.now_ms += 10
    ann.send(Op.SET_DATA, SetDataRequest("/zookeeper", b"x" * 1000, -1))
    ann.send(Op.GET_DATA, PathWatchRequest("/zookeeper", True))
    member.replica.context.now_ms += 5
    member.run_iteration()
    ann.send(Op.GET_DATA, PathWatchRequest("/zookeeper", False))
    now = values_of(member)
    reads, updates = now["readlatency"], now["updatelatency"]
    assert isinstance(reads, Distribution)
    assert isinstance(updates, Distribution)
    assert (updates.count, updates.total) == (1, 5)
    assert (reads.count, reads.total) == (2, 5), "the first has waited for the write"
    sent = sum(len(reply) + 20 for _, reply in ann.receive())
    assert now["response_bytes"] == sent > 2000
    assert isinstance(now["bytes_received_count"], int)
    assert isinstance(before["bytes_received_count"], int)
    assert 1000 < now["bytes_received_count"] - before["bytes_received_count"] < 1200
    assert now["commit_count"] == member.replica.totals.proposal_count


def test_connections_and_their_events_are_counted() -> None:
    member = a_member()
    ann, ben = FakeClient(member), member.open_client()
    ann.send_connect()
    member.run_iteration()
    session = ann.connect_reply()
    ann.send(Op.GET_DATA, PathWatchRequest("/zookeeper", True))
    ben.send(Op.SET_DATA, SetDataRequest("/zookeeper", b"", -1))
    member.run_iteration()
    totals = member.replica.stats
    assert totals.watch_bytes == 32 + len("/zookeeper")
    assert (totals.node_changed_watch_count.count, totals.node_changed_watch_count.total) == (1, 1)
    assert totals.connection_drop_count == 0
    ann.transport.close("the client is gone")
    ben.send(Op.CLOSE_SESSION)
    member.run_iteration()
    assert totals.connection_drop_count == 1
    member.open_client().connection.close("")  # as at the end of a TLS connection
    member.run_iteration()
    assert totals.connection_drop_count == 2
    FakeClient(member).send_connect(session.session_id, session.password)
    assert (totals.connection_request_count, totals.connection_revalidate_count) == (4, 1)


def test_rejected_connections_are_counted() -> None:
    member = Member(max_client_cnxns=2, max_cnxns=3)
    accepted = []
    for host in "::1", "::1", "::1", "::2", "::3":
        admitted = admit(member.replica, host, 1)
        accepted.append(admitted is not None)
        if admitted is not None:
            connect_request = ConnectRequest(0, 0, 5000, 0, bytes(16), False)
            admitted[0].receive(pack_frame(connect_request.encode()))
    assert accepted == [True, True, False, True, False]
    assert member.replica.totals.connection_rejected == 2


def test_quotas_are_added_up_by_namespace() -> None:
    member = a_member()
    ann = member.open_client()
    for path, data in (
        ("/app", b"12"),
        ("/app/b", b"345"),
        ("/zookeeper/quota/app", b""),
        ("/zookeeper/quota/app/b", b""),
        ("/zookeeper/quota/app/zookeeper_limits", b"count=10,bytes=-1"),
        ("/zookeeper/quota/app/b/zookeeper_limits", b"count=5,bytes=7=;byteHardLimit=9;countHardLimit=-1"),
    ):
        ann.send(Op.CREATE, CreateRequest(path, data, OPEN, 0))
    member.run_iteration()
    metrics = {metric.name: metric.values for metric in metrics_of(ServerView(member.replica))}
    assert metrics["quota_count_limit_per_namespace"] == {"app": 15}
    assert metrics["quota_bytes_limit_per_namespace"] == {"app": 8}
    assert metrics["quota_count_usage_per_namespace"] == {"app": 3}
    assert metrics["quota_bytes_usage_per_namespace"] == {"app": 8}


def test_digests_are_noted_at_the_end_of_each_second() -> None:
    member = a_member()
    ann = member.open_client()
    noted = member.replica.digest_check.digests
    noted.clear()
    for data in (b"1", b"2", b"3"):
        member.replica.context.wall_ms += 600
        ann.send(Op.SET_DATA, SetDataRequest("/zookeeper", data, -1))
        member.run_iteration()
    zxid, digest = noted[-1]
    assert zxid < member.replica.machine.zxid
    assert digest != member.replica.machine.digest


@pytest.mark.slow
async def test_followers_count_what_their_leader_sends() -> None:
    async with embedded_ensemble() as ensemble, coord.connect(ensemble.connect_string) as zk:
        for _ in range(10):
            await zk.create("/a-", sequential=True)
        for member in set(ensemble.members) - {ensemble.leader}:
            assert member.server is not None
            totals = member.server.replica.totals
            await until(lambda totals=totals: totals.learner_commit_received_count >= 10)
            assert totals.learner_proposal_received_count >= 10


def test_connections_without_a_session_are_counted() -> None:
    member = a_member()
    member.open_client()
    FakeClient(member)  # and says nothing
    while not member.replica.totals.sessionless_connections_expired:
        member.replica.expiry_tick()
    assert member.replica.totals.sessionless_connections_expired == 1
