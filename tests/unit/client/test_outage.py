"""What is logged while no server can be reached, and names that resolve slowly or never."""

from __future__ import annotations

import logging
import re
from itertools import pairwise
from random import Random
from typing import Any

import pytest
import trio
from trio.testing import MockClock

import coord
from coord.client.connection.host_provider import LOOKUP_TIMEOUT_SECONDS, HostProvider
from coord.client.connection.hosts import Address, Host
from coord.client.connection.outage import (
    LOGGED_FAILURES_MAX,
    ROUNDS_BEHIND_MIN,
    WARNING_INTERVAL_MAX,
    Outage,
)
from coord.client.connection.probes import find_read_write_server
from coord.testing import embedded_server
from tests.support.resolvers import Resolver
from tests.unit.client.scripted import client_of, open_scripted
from tests.unit.client.test_paths_and_hosts import take

ONE = Address(Host("a", 2181), "192.0.2.1")
TWO = Address(Host("::1", 2181), "::1")
THREE = Address(Host("c", 2181), "")


def hosts(*names: str) -> list[Host]:
    return [Host(name, 2181) for name in names]


def seed(first: str, names: tuple[str, ...]) -> Random:
    """Return a random generator with which `HostProvider` tries `first` before the others."""
    orders = {number: HostProvider(hosts(*names), Random(number)).hosts for number in range(100)}
    return Random(next(number for number, order in orders.items() if order[0].name == first))


# -- words ----------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_the_first_warning_comes_at_once_and_later_ones_less_often() -> None:
    outage = Outage()
    said: list[tuple[int, str]] = []
    for second in range(100_000):
        outage.record_failure(ONE, "refused")
        if text := outage.end_round(second):
            said.append((second, text))
    assert said[0] == (0, "a:2181 (192.0.2.1): refused; still trying")
    assert said[1] == (60, "a:2181 (192.0.2.1): refused; still trying after 60 s")
    gaps = [later - sooner for (sooner, _), (later, _) in pairwise(said)]
    assert gaps == sorted(gaps)
    assert gaps[-1] == WARNING_INTERVAL_MAX
    outage.reset()
    assert not outage.end_round(100_000), "nothing has failed"
    outage.record_failure(TWO, "late")
    assert outage.end_round(100_001) == "[::1]:2181: late; still trying"


def test_the_delay_of_the_first_warning_counts_from_the_disconnection() -> None:
    outage = Outage()
    outage.record_disconnection(100)
    outage.record_failure(TWO, "late")
    assert outage.end_round(105) == "[::1]:2181: late; still trying"


def test_a_reason_is_logged_once_with_all_its_servers() -> None:
    outage = Outage()
    for address, why in ((ONE, "refused"), (TWO, "late"), (THREE, "refused")):
        outage.record_failure(address, why)
    assert outage.end_round(0) == "a:2181 (192.0.2.1), c:2181: refused; [::1]:2181: late; still trying"


async def test_a_name_that_cannot_be_resolved_is_skipped() -> None:
    resolver = Resolver()
    known = Host("127.0.0.1", 2181)
    assert {a.host for a in await take(HostProvider([*hosts("unknown"), known], Random(1)), 2)} == {known}
    assert "unknown" in resolver.asked


async def test_a_lookup_for_which_no_thread_starts_has_only_failed() -> None:
    class WithoutThreads(Resolver):
        async def getaddrinfo(self, host: Any, *_: object) -> Any:
            raise RuntimeError("can't start new thread")

    WithoutThreads()
    known = Host("127.0.0.1", 2181)
    assert {a.host for a in await take(HostProvider([*hosts("name"), known], Random(1)), 2)} == {known}


@pytest.mark.slow
async def test_a_client_warns_that_no_server_can_be_reached_and_why(
    caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    async with open_scripted() as server:
        server.refusing = True
        with trio.move_on_after(600):
            await client_of(server, hosts=2).__aenter__()
        assert [record.levelname for record in caplog.records] == ["WARNING"] * 4, (
            "after 0, 1, 3 and 7 minutes"
        )
        first = caplog.records[0].getMessage()
        assert first.startswith("no connection to 127.0.0.")
        assert ": connection refused; still trying; to start a server, run `coord serve`" in first
        assert "127.0.0.1:2181" in first
        assert "127.0.0.2:2181" in first


@pytest.mark.parametrize(("seconds", "warnings"), [(0.2, 0), (5, 1)])
async def test_a_client_that_was_connected_warns_only_of_a_longer_outage(
    seconds: float, warnings: int, caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    async with open_scripted() as server, client_of(server, hosts=2) as zk:
        for _ in range(2):
            caplog.clear()
            server.refusing = True
            await server.drop()
            await trio.sleep(seconds)
            assert "connection refused" in zk.session.outage
            server.refusing = False
            await zk.sync("/")
            assert caplog.text.count("still trying") == warnings
            assert "coord serve" not in caplog.text


@pytest.mark.parametrize(
    ("reasons", "has_advice"),
    [
        ({"127.0.0.1": "connection refused", "::1": "cannot assign requested address"}, True),
        ({"::1": "[Errno 111] Connection refused"}, True),
        ({"127.0.0.1": "the server refused the TLS connection: handshake failure"}, False),
        ({"127.0.0.1": "the server aborted the TLS handshake", "::1": "connection refused"}, False),
        ({"127.0.0.1": "connection refused", "192.0.2.1": "connection refused"}, False),
    ],
)
def test_only_a_missing_local_server_gets_advice(reasons: dict[str, str], has_advice: bool) -> None:
    outage = Outage()
    for ip, why in reasons.items():
        outage.record_failure(ONE._replace(ip=ip), why)
    assert ("coord serve" in outage.end_round(0)) == has_advice


@pytest.mark.parametrize(
    ("why", "has_advice"),
    [
        ("the server closed the connection", True),
        ("[Errno 104] Connection reset by peer", True),
        ("TLS failed: the connection broke", True),
        ("the server aborted the TLS handshake; is this a TLS port?", True),
        ("[Errno 111] Connection refused", False),
        ("the server's certificate was rejected: certificate has expired", False),
    ],
)
def test_a_server_that_closes_new_connections_may_have_too_many(why: str, has_advice: bool) -> None:
    outage = Outage()
    outage.record_failure(ONE, why)
    warning = outage.end_round(0)
    assert ("maxClientCnxns" in warning and "agree on TLS" in warning) == has_advice


async def test_an_unreachable_server_is_logged_once_per_reason(
    caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    caplog.set_level(logging.INFO)
    Resolver()
    async with open_scripted() as server:
        server.refusing = True
        with trio.move_on_after(50):
            await client_of(server, hosts=2).__aenter__()
        with trio.move_on_after(50):
            await coord.connect("nobody").__aenter__()
    one, two, both, name, summary = (record.getMessage() for record in caplog.records)
    assert {one, two} == {f"no connection to 127.0.0.{host}:2181: connection refused" for host in (1, 2)}
    assert "connection refused; still trying" in both
    assert name.startswith("host not resolved: nobody")
    assert summary.startswith("no connection to nobody:2181")


def test_the_lines_of_an_outage_are_bounded() -> None:
    outage = Outage()
    assert (
        sum(outage.record_failure(ONE, f"reason {number}") for number in range(1000)) == LOGGED_FAILURES_MAX
    )
    outage.reset()
    assert outage.record_failure(ONE, "reason 1")


async def test_nothing_is_logged_if_the_first_round_finds_a_server(
    caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    async with open_scripted() as server, client_of(server, hosts=3) as zk:
        await server.drop()
        await zk.get("/a")
        assert caplog.records == []


# -- data that are lost ---------------------------------------------------------------------------------


def rounds_until_lost(
    outage: Outage, zxids: dict[Address, int], *also_tried: Address, seconds: int = 10
) -> int | None:
    """Run a round per second, with the newest zxids that servers report; the client has seen 5. Return the
    second at which the data counts as lost, or None."""
    for second in range(100):
        for address in (*zxids, *also_tried):
            outage.record_failure(address, "closed")
        outage.compare_zxids(zxids, seen=5)
        outage.end_round(second)
        if outage.is_data_lost(second, seconds):
            return second
    return None


def test_data_are_lost_only_when_every_server_says_so_for_long_enough() -> None:
    assert rounds_until_lost(Outage(), {ONE: 4, TWO: 0}) == 10
    assert rounds_until_lost(Outage(), {ONE: 4, TWO: 0}, seconds=0) == ROUNDS_BEHIND_MIN - 1
    assert rounds_until_lost(Outage(), {ONE: 4, TWO: 5}) is None
    assert rounds_until_lost(Outage(), {ONE: 4}, TWO) is None, "it is not heard"
    assert rounds_until_lost(Outage(), {ONE: 4}, THREE) is None, "it is not resolved"


def test_a_server_that_does_not_answer_once_restarts_the_count() -> None:
    outage = Outage()
    assert rounds_until_lost(outage, {ONE: 4}, seconds=100) is None
    outage.record_failure(ONE, "closed")
    outage.compare_zxids({}, seen=5)
    outage.end_round(100)
    assert not outage.is_data_lost(100, 10)
    assert rounds_until_lost(outage, {ONE: 4}) == 10


def test_a_host_may_serve_only_one_address_family() -> None:
    host = Host("localhost", 2181)
    v4, v6, other = Address(host, "127.0.0.1"), Address(host, "::1"), Address(host, "127.0.0.2")
    assert rounds_until_lost(Outage(), {v4: 4}, v6) == 10
    assert rounds_until_lost(Outage(), {v4: 4}, v6, other) is None


@pytest.mark.slow
async def test_a_client_continues_when_its_servers_have_lost_their_data(
    caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    """Calls that wait for the old session fail. The reason is logged before the session is given up."""
    async with embedded_server() as old, coord.connect(old.connect_string, timeout=8) as zk:
        for number in range(5):
            await zk.create(f"/{number}")
        await old.kill()
        old.release()
        async with embedded_server(port=old.port):
            began = trio.current_time()
            with pytest.raises(coord.SessionExpired):
                await zk.set("/4", b"")
            assert 8 <= trio.current_time() - began < 12
            assert await zk.children("/") == ["zookeeper"]
            assert zk.session.generation == 2
    said = [record.getMessage() for record in caplog.records if record.name == "coord.client"]
    found = re.search(r": its data ends at zxid 0x\d+, but this client has seen (0x\d+); still", said[-3])
    assert found is not None
    assert (
        said[-2]
        == f"no server has the data that this client has seen (zxid {found[1]}): continuing with older data"
    )
    assert said[-1] == "session ended: EXPIRED"


@pytest.mark.slow
@pytest.mark.parametrize("other", ["has it", "has no quorum", "is down"])
async def test_a_client_waits_for_a_server_that_may_have_the_data_it_has_seen(
    other: str, autojump_clock: MockClock
) -> None:
    async with open_scripted() as server, client_of(server, hosts=2) as zk:
        await zk.get("/a")
        first, second = "127.0.0.1", "127.0.0.2"
        server.last_zxids = {first: 0, second: 100 if other == "has it" else 0}
        server.closes_at_handshake = other == "has it"
        server.read_only = {second} if other == "has no quorum" else set()
        server.down = {second} if other == "is down" else set()
        await server.drop()
        await trio.sleep(100)
        assert zk.session.generation == 1
        server.last_zxids, server.read_only, server.down, server.closes_at_handshake = {}, set(), set(), False
        await zk.get("/a")
        assert zk.session.generation == 1


async def test_a_server_that_lags_behind_is_waited_for(autojump_clock: MockClock) -> None:
    async with open_scripted() as server, client_of(server) as zk:
        await zk.get("/a")
        server.last_zxids = {"127.0.0.1": 0}
        await server.drop()
        await trio.sleep(zk.session.timeout - 1)
        server.last_zxids = {}
        await zk.get("/a")
        assert (zk.session.generation, zk.session.last_zxid) == (1, 2)


# -- names ----------------------------------------------------------------------------------------------


async def test_a_slow_lookup_does_not_delay_other_hosts(autojump_clock: MockClock) -> None:
    names = ("slow", "127.0.0.1", "quick")
    Resolver(slow=20, quick=0.01)
    addresses = HostProvider(hosts(*names), seed("slow", names))
    began = trio.current_time()
    async with trio.open_nursery() as nursery:
        first = [await addresses.next(nursery) for _ in range(2)]
        assert {address and address.host.name for address in first} == {"127.0.0.1", "quick"}
        assert trio.current_time() - began < 0.2
        tried = 2
        while (address := await addresses.next(nursery)) is None or address.host.name != "slow":
            tried += address is not None
        assert trio.current_time() - began == pytest.approx(20, abs=0.01), "it has its turn at once"
        assert tried > 10, "the others were tried again meanwhile"
        nursery.cancel_scope.cancel()


async def test_a_name_that_resolves_in_time_keeps_its_position(autojump_clock: MockClock) -> None:
    names = ("quick", "127.0.0.1")
    Resolver(quick=0.05)
    assert (await take(HostProvider(hosts(*names), seed("quick", names)), 1))[0].host.name == "quick"


async def test_a_name_has_one_lookup_at_a_time(autojump_clock: MockClock) -> None:
    resolver = Resolver(hanging=1000)
    addresses = HostProvider(hosts("hanging", "127.0.0.1"), Random(1))
    async with trio.open_nursery() as nursery:
        for _ in range(50):
            if await addresses.next(nursery):
                assert resolver.asking <= 1
                addresses.succeeded()
        nursery.cancel_scope.cancel()
    assert resolver.asked == ["hanging"]


async def test_names_that_do_not_resolve_are_logged_with_the_other_reasons(
    caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    Resolver(slow=1000)
    with pytest.raises(trio.TooSlowError):
        await coord.connect("slow,nobody", start_timeout=30).__aenter__()
    first, second = (record.getMessage() for record in caplog.records)
    assert "host not resolved: nobody" in first
    assert "nobody:2181: cannot resolve the host name: " in second
    assert "slow:2181: the host name is not resolved yet" in second


async def test_a_round_ends_if_no_name_resolves(autojump_clock: MockClock) -> None:
    Resolver(slow=1000)
    addresses = HostProvider(hosts("slow"), Random(1))
    async with trio.open_nursery() as nursery:
        assert await addresses.next(nursery) is None
        assert trio.current_time() == pytest.approx(LOOKUP_TIMEOUT_SECONDS, abs=0.1)
        assert [why for _, why in addresses.unresolved()] == ["the host name is not resolved yet"]
        nursery.cancel_scope.cancel()


async def test_a_slow_name_does_not_hide_the_server_with_a_quorum(autojump_clock: MockClock) -> None:
    Resolver(slow=1000)
    async with open_scripted() as server:
        began = trio.current_time()
        addresses = HostProvider(hosts("slow", "127.0.0.2"), Random(1))
        assert (await find_read_write_server(addresses, server.open_stream, 1)).ip == "127.0.0.2"
        assert trio.current_time() - began < 1
