"""`coord raise-tokens`, and the exact strings that ``--json`` has beside 64-bit numbers."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from coord.blocking import Lock, connect
from coord.limits import RAISED_TOKEN_MAX
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import wait_until
from tests.unit.replica.token_floor import HIGH, SETTINGS

RAISE = "--auth digest:super:secret raise-tokens --above"


@pytest.fixture
def server() -> Iterator[str]:
    """A raise cannot be undone, so each test has its own server."""
    with ThreadedServer(**SETTINGS) as running:
        yield running.address


def test_the_command_says_what_remains_to_be_done(run) -> None:
    ran = run(f"{RAISE} 0x500000123")
    assert (ran.code, ran.out) == (
        0,
        f"fencing tokens: above {6 << 32 | 1}, with 2,147,483,641 epochs left\n",
    )
    assert "restart those programs" in ran.err
    assert "2^53" not in ran.err
    assert "exceed 2^53" in run(f"{RAISE} {HIGH}").err


def test_a_refusal_says_how_to_become_the_superuser(refused) -> None:
    code, message = refused("raise-tokens --above 5")
    assert code == 4
    assert "superDigest" in message


@pytest.mark.parametrize(
    ("text", "reason"),
    [("1e18", "expected a fencing token such as"), (RAISED_TOKEN_MAX + 1, "only 16,777,215 epochs")],
)
def test_an_invalid_token_is_a_usage_error(run, text: object, reason: str) -> None:
    ran = run(f"{RAISE} {text}")
    assert ran.code == 2
    assert reason in ran.err


def numbers_in(value: object) -> Iterator[tuple[str, int, object]]:
    """Yield the name of each number that a float may round, the number, and the string beside it."""
    if isinstance(value, list):
        for item in value:
            yield from numbers_in(item)
    elif isinstance(value, dict):
        for name, item in value.items():
            if isinstance(item, int) and abs(item) > 1 << 53:
                yield name, item, value.get(f"{name}_str")
            yield from numbers_in(item)


@pytest.mark.slow
def test_json_has_a_string_beside_each_large_number(run, server: str) -> None:
    outputs = [run(f"--json {RAISE} {HIGH}").out]
    with connect(server) as zk, Lock(zk, "/lock") as grant:
        outputs += [
            run(f"--json {line}").out for line in ("locks /", f"stat {grant.path}", "top --once", "tree /")
        ]
        has_ended = threading.Event()
        with ThreadPoolExecutor() as pool:
            pool.submit(wait_until, lambda: zk.set("/lock", b"") and has_ended.is_set())
            outputs.append(run("--json watch --count 1 /lock").out)
            has_ended.set()
    found = [number for line in "".join(outputs).splitlines() for number in numbers_in(json.loads(line))]
    assert [(name, text) for name, number, text in found if text != str(number)] == []
    assert {name for name, _, _ in found} >= {"above", "token", "cZxid", "mZxid", "pZxid", "zxid", "mzxid"}
