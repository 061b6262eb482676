"""Kafka's JSON: every version that Kafka's tools have written can be read, and they can read coord's."""

from __future__ import annotations

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.recipes.kafka.records import (
    BadRecord,
    BrokerInfo,
    Listener,
    PartitionState,
    ShutdownRequest,
    TopicPartition,
    TopicRecord,
    decode_broker,
    decode_controller,
    decode_epoch,
    decode_partitions,
    decode_reassignment,
    decode_shutdown,
    decode_state,
    decode_topic,
    encode_broker,
    encode_controller,
    encode_partitions,
    encode_reassignment,
    encode_shutdown,
    encode_state,
    encode_topic,
)

PLAIN = Listener("PLAINTEXT", "db1", 9092, "PLAINTEXT")


@pytest.mark.parametrize(
    ("record", "expected"),
    [
        (
            {"version": 1, "host": "db1", "port": 9092, "jmx_port": 9999, "timestamp": "2233345666"},
            BrokerInfo(7, [PLAIN], jmx_port=9999),
        ),
        (
            {
                "version": 2,
                "host": "db1",
                "port": 9092,
                "endpoints": ["PLAINTEXT://db1:9092", "SSL://db1:9093"],
            },
            BrokerInfo(7, [PLAIN, Listener("SSL", "db1", 9093, "SSL")]),
        ),
        (
            {"version": 3, "host": "db1", "port": 9092, "endpoints": ["PLAINTEXT://db1:9092"], "rack": "r2"},
            BrokerInfo(7, [PLAIN], rack="r2"),
        ),
        (
            {
                "version": 4,
                "host": None,
                "port": -1,
                "endpoints": ["CLIENT://db1:9092", "REPLICATION://[::1]:9093"],
                "listener_security_protocol_map": {"CLIENT": "SSL", "REPLICATION": "PLAINTEXT"},
            },
            BrokerInfo(7, [("CLIENT", "db1", 9092, "SSL"), ("REPLICATION", "::1", 9093, "PLAINTEXT")]),
        ),
        (
            {
                "version": 5,
                "endpoints": ["PLAINTEXT://:9092"],
                "listener_security_protocol_map": {"PLAINTEXT": "PLAINTEXT"},
                "features": {"feature1": {"min_version": 1, "max_version": 5, "other": 1}},
                "something_new": True,
            },
            BrokerInfo(7, [("PLAINTEXT", "", 9092)], features={"feature1": (1, 5)}),
        ),
    ],
    ids=lambda value: f"v{value['version']}" if isinstance(value, dict) else "",
)
def test_every_version_of_a_registration_is_read(record: dict[str, object], expected: BrokerInfo) -> None:
    assert decode_broker(7, json.dumps(record).encode()) == expected


def test_the_fields_for_old_readers_are_written() -> None:
    listeners = [("SECURE", "db1", 9093, "SSL"), ("OPEN", "db1", 9092, "PLAINTEXT")]
    record = json.loads(encode_broker(BrokerInfo(1, listeners), timestamp_ms=1234))
    assert record == {
        "version": 5,
        "host": "db1",
        "port": 9092,
        "jmx_port": -1,
        "timestamp": "1234",
        "endpoints": ["SECURE://db1:9093", "OPEN://db1:9092"],
        "listener_security_protocol_map": {"SECURE": "SSL", "OPEN": "PLAINTEXT"},
        "features": {},
    }


def test_without_a_plain_endpoint_host_is_null() -> None:
    record = json.loads(encode_broker(BrokerInfo(1, [("TLS", "db1", 9093, "SSL")], rack="a"), timestamp_ms=0))
    assert (record["host"], record["port"], record["rack"]) == (None, -1, "a")


@pytest.mark.parametrize(
    ("listener", "protocol"),
    [
        (("SSL", "db1", 9093), "SSL"),
        (("SASL_SSL", "db1", 9093), "SASL_SSL"),
        (("sasl_plaintext", "db1", 9093), "SASL_PLAINTEXT"),
        (Listener("SSL", "db1", 9093), "SSL"),
        (("INTERNAL", "db1", 9093), "PLAINTEXT"),
        (("SSL", "db1", 9093, "SASL_SSL"), "SASL_SSL"),
    ],
)
def test_a_listener_name_implies_its_protocol(listener, protocol: str) -> None:
    info = BrokerInfo(1, [listener])
    data = encode_broker(info, timestamp_ms=0)
    record = json.loads(data)
    assert record["listener_security_protocol_map"][listener[0].upper()] == protocol  # as Kafka reads it
    assert record["port"] == (9093 if protocol == "PLAINTEXT" else -1)
    assert decode_broker(1, data) == info


def test_a_registration_that_is_now_refused_stays_readable() -> None:
    endpoints = ["SSL://0.0.0.0:0", "my listener://a b:99999"]
    protocols = {"SSL": "PLAINTEXT", "my listener": "TLS"}
    record = {"version": 5, "endpoints": endpoints, "listener_security_protocol_map": protocols}
    assert decode_broker(1, json.dumps(record).encode()).endpoints == (
        ("SSL", "0.0.0.0", 0, "PLAINTEXT"),
        ("my listener", "a b", 99999, "TLS"),
    )


names = st.from_regex(r"[A-Z][A-Z_0-9]{0,8}", fullmatch=True)
hosts = st.one_of(st.from_regex(r"[a-z0-9.-]{0,12}", fullmatch=True), st.just("::1"), st.just("fe80::2"))
protocols = st.sampled_from(["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])
listeners = st.lists(
    st.builds(Listener, names, hosts, st.integers(0, 65535), protocols), unique_by=lambda one: one.name
)
features = st.dictionaries(st.text(max_size=5), st.tuples(st.integers(0, 9), st.integers(0, 9)), max_size=3)


@pytest.mark.slow
@given(
    st.builds(
        BrokerInfo, st.integers(0, 9999), listeners, st.none() | st.text(), features, st.integers(-1, 65535)
    )
)
def test_a_registration_round_trips(info: BrokerInfo) -> None:
    assert info.id is not None
    assert decode_broker(info.id, encode_broker(info, timestamp_ms=5)) == info


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"x",
        b"[]",
        b"null",
        b"{}",
        b'{"version":1}',
        b'{"version":1e999}',
        b'{"version":2,"endpoints":["nonsense"]}',
        b'{"version":5,"endpoints":[1]}',
        b'{"version":5,"endpoints":[],"features":[1]}',
        b"\xff\xfe",
        b"[" * 100_000,
    ],
)
def test_a_damaged_registration_raises_bad_record(data: bytes) -> None:
    with pytest.raises(BadRecord, match="/brokers/ids/3"):
        decode_broker(3, data)


@pytest.mark.slow
@given(
    st.binary()
    | st.recursive(st.none() | st.integers() | st.text(), st.lists).map(lambda v: json.dumps(v).encode())
)
def test_garbage_raises_bad_record(data: bytes) -> None:
    for decode in (
        lambda: decode_broker(1, data),
        lambda: decode_topic("t", data),
        lambda: decode_state("t", 0, data),
        lambda: decode_controller(data),
        lambda: decode_epoch(data),
        lambda: decode_reassignment(data),
        lambda: decode_partitions("/admin/preferred_replica_election", data),
        lambda: decode_shutdown("/admin/controlled_shutdown/1-2", data),
    ):
        try:
            decode()
        except BadRecord:
            pass


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('{"version":1,"partitions":{"10":[2],"9":[1,2]}}', TopicRecord({9: (1, 2), 10: (2,)})),
        (
            '{"version":2,"partitions":{"0":[3,1]},"adding_replicas":{"0":[3]},"removing_replicas":{"0":[1]}}',
            TopicRecord({0: (3, 1)}, {0: (3,)}, {0: (1,)}),
        ),
        (
            '{"partitions":{"0":[1]},"topic_id":"ikAub9q6QcW9qUakngNwfQ","version":3}',
            TopicRecord({0: (1,)}, topic_id="ikAub9q6QcW9qUakngNwfQ"),
        ),
    ],
    ids=["v1", "v2", "v3"],
)
def test_every_version_of_a_topic_is_read(text: str, expected: TopicRecord) -> None:
    assert decode_topic("t", text.encode()) == expected
    assert list(decode_topic("t", text.encode()).replicas) == sorted(expected.replicas)


def test_old_readers_find_the_partitions_of_a_topic() -> None:
    """Version 1 reads only `partitions`. Version 2 is from before topic ids."""
    record = json.loads(encode_topic(TopicRecord({1: (2, 3), 0: (1, 2)}, topic_id="x")))
    assert (record["version"], record["partitions"]) == (3, {"0": [1, 2], "1": [2, 3]})
    record = json.loads(encode_topic(TopicRecord({0: (3, 1)}, {0: (3,)}, {0: (1,)})))
    assert record == {
        "version": 2,
        "partitions": {"0": [3, 1]},
        "adding_replicas": {"0": [3]},
        "removing_replicas": {"0": [1]},
    }


replicas = st.lists(st.integers(0, 99), min_size=1, max_size=4, unique=True).map(tuple)
by_number = st.dictionaries(st.integers(0, 12), replicas, max_size=4)


@pytest.mark.slow
@given(st.builds(TopicRecord, by_number, by_number, by_number, st.none() | st.text()))
def test_a_topic_round_trips(record: TopicRecord) -> None:
    assert decode_topic("t", encode_topic(record)) == record


def test_admin_requests_round_trip() -> None:
    some = [TopicPartition("b", 1), TopicPartition("a", 2)]
    data = encode_reassignment({some[0]: [3, 4], some[1]: (1,)})
    assert json.loads(data)["partitions"][0] == {"topic": "a", "partition": 2, "replicas": [1]}
    assert decode_reassignment(data) == {some[0]: (3, 4), some[1]: (1,)}
    assert decode_partitions("/x", encode_partitions(some)) == frozenset(some)
    for leave in (ShutdownRequest(1, 2**40), ShutdownRequest(1, 2**40, granted_by=3)):
        assert decode_shutdown("/x", encode_shutdown(leave)) == leave
    assert json.loads(encode_shutdown(ShutdownRequest(1, 7))) == {
        "version": 1,
        "brokerid": 1,
        "broker_epoch": 7,
    }


def test_a_partition_state_round_trips() -> None:
    state = PartitionState(2, 7, 3, (2, 1))
    data = encode_state(state)
    assert json.loads(data) == {
        "version": 1,
        "leader": 2,
        "leader_epoch": 7,
        "controller_epoch": 3,
        "isr": [2, 1],
    }
    assert decode_state("t", 0, data) == state


def test_controller_records_have_kafkas_format() -> None:
    assert json.loads(encode_controller(4, timestamp_ms=12)) == {
        "version": 1,
        "brokerid": 4,
        "timestamp": "12",
    }
    assert decode_controller(b'{"version":2,"brokerid":4,"timestamp":"1","kraftControllerEpoch":-1}') == 4
    assert decode_epoch(b"17") == 17


def test_records_match_those_of_kafka_3_9() -> None:
    """Records in the form that its brokers, with a plain and a secured port, and its controller write."""
    broker = {
        "features": {},
        "listener_security_protocol_map": {"PLAINTEXT": "PLAINTEXT", "SASL_PLAINTEXT": "SASL_PLAINTEXT"},
        "endpoints": ["PLAINTEXT://db1:9092", "SASL_PLAINTEXT://db1:9093"],
        "rack": "a",
        "jmx_port": -1,
        "port": 9092,
        "host": "db1",
        "version": 5,
        "timestamp": "1797765510538",
    }
    info = decode_broker(1, json.dumps(broker).encode())
    assert json.loads(encode_broker(info, timestamp_ms=1797765510538)) == broker
    topic = {
        "partitions": {"0": [2, 1, 3], "1": [3, 2, 1]},
        "topic_id": "_Cp_SGbTQHOpbsUzdvKCoQ",
        "adding_replicas": {},
        "removing_replicas": {},
        "version": 3,
    }
    assert json.loads(encode_topic(decode_topic("t", json.dumps(topic).encode()))) == topic
    state = {"controller_epoch": 1, "leader": 2, "version": 1, "leader_epoch": 0, "isr": [2, 1, 3]}
    assert json.loads(encode_state(decode_state("t", 0, json.dumps(state).encode()))) == state
