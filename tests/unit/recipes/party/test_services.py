"""The JSON of service instances, compared with that of Curator's x-discovery."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest

from coord.recipes.party.discovery import BadInstance, decode_instance, encode_instance
from recipes import ServiceInstance

REGISTERED = datetime(2023, 11, 14, 22, 13, 20, 123_000, UTC)
OURS = ServiceInstance("web", "10.0.0.8", 8081, id="id-1", registered_at=REGISTERED)


def curators(payload: str, rest: str = '"serviceType":"DYNAMIC","uriSpec":null') -> bytes:
    """what curator-x-discovery 5.4.0 writes for such an instance, except for the payload and the rest"""
    return (
        '{"name":"web","id":"id-1","address":"10.0.0.8","port":8081,"sslPort":null,"payload":'
        + payload
        + ',"registrationTimeUTC":1700000000123,'
        + rest
        + "}"
    ).encode()


@pytest.mark.parametrize(
    ("payload", "value"),
    [
        ("null", None),
        ('"text"', "text"),
        ("7", 7),
        (
            '{"@class":"java.util.LinkedHashMap","load":0.5}',
            {"@class": "java.util.LinkedHashMap", "load": 0.5},
        ),
        ('["java.util.Arrays$ArrayList",["a"]]', ["java.util.Arrays$ArrayList", ["a"]]),
    ],
)
def test_payloads_written_by_curator_are_read(payload: str, value: object) -> None:
    assert decode_instance(curators(payload)) == replace(OURS, payload=value)


def test_a_static_service_that_is_disabled_is_read() -> None:
    rest = '"serviceType":"STATIC","uriSpec":{"parts":[{"value":"scheme","variable":true}]},"enabled":false'
    assert decode_instance(curators("null", rest)) == replace(OURS, enabled=False)


def test_the_fields_are_those_that_curator_writes() -> None:
    """They are in its order, without any that an old version would refuse."""
    assert encode_instance(OURS).replace(b'": ', b'":').replace(b", ", b",") == curators("null")
    assert json.loads(encode_instance(replace(OURS, enabled=False)))["enabled"] is False


def test_encoded_instances_are_decoded() -> None:
    one = ServiceInstance("web", payload={"load": 0.5, "zones": ["a", None]}, ssl_port=443, enabled=False)
    assert decode_instance(encode_instance(one)) == one


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"payload": [1, 2]}, BadInstance),  # Curator's readers would fail for the whole service
        ({"payload": {1, 2}}, TypeError),
        ({"payload": float("nan")}, ValueError),
        ({"port": "8080"}, BadInstance),
        ({"port": 2**31}, BadInstance),
        ({"address": b"10.0.0.7"}, TypeError),
    ],
)
def test_instances_that_others_could_not_read_are_refused(
    changes: dict[str, Any], error: type[Exception]
) -> None:
    with pytest.raises(error):
        encode_instance(replace(OURS, **changes))


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"", "not JSON"),
        (b"\xff\xfe\xfd", "not JSON"),
        (b"10.0.0.7:8080", "not JSON"),
        (b"[" * 100_000, "not JSON"),
        (b"[1]", "list"),
        (b"{}", "name must be str, got None"),
        (b'{"name":"web","id":7}', "id must be str, got 7"),
        (b'{"name":"web","id":"1","port":true}', "port must be int, got True"),
        (b'{"name":"web","id":"1","registrationTimeUTC":99999999999999999999}', "registrationTimeUTC"),
    ],
)
def test_invalid_data_raise_bad_instance(data: bytes, reason: str) -> None:
    with pytest.raises(BadInstance, match=reason):
        decode_instance(data)
