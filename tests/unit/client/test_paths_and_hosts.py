"""Connection strings, chroots, and the paths a client refuses to send."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
import trio
import trio.testing

from coord import connect
from coord.client.connection.host_provider import PAUSE_SECONDS_MAX, HostProvider
from coord.client.connection.hosts import Address, Host, parse_connect_string
from coord.client.protocol.requests import Chroot, check_path
from coord.errors import BadArguments
from tests.unit.client.home import provide_home_directory


@pytest.mark.parametrize(
    ("text", "hosts", "chroot"),
    [
        ("a:1", [("a", 1)], ""),
        ("a", [("a", 2181)], ""),
        ("a:1,b:2/app", [("a", 1), ("b", 2)], "/app"),
        (" a:1 , b/", [("a", 1), ("b", 2181)], ""),
        ("a.b.", [("a.b.", 2181)], ""),
        ("a:1/app \n", [("a", 1)], "/app"),
        ("a:1/one,two", [("a", 1)], "/one,two"),
        ("a:1/one,two/three", [("a", 1)], "/one,two/three"),
        ("[::1]:5/x/y", [("::1", 5)], "/x/y"),
        ("[fe80::1%eth0]", [("fe80::1%eth0", 2181)], ""),
    ],
)
def test_connect_strings_are_parsed(text: str, hosts: list[tuple[str, int]], chroot: str) -> None:
    assert parse_connect_string(text) == ([Host(*host) for host in hosts], chroot)


@pytest.mark.parametrize("hosts", ["a:1,b:2/app", b"a:1,b:2/app", ["a:1", "b:2/app"], ("a:1,b:2/app",)])
def test_hosts_may_be_text_bytes_or_a_list(hosts: Any) -> None:
    assert connect(hosts).hosts == "a:1,b:2/app"


@pytest.mark.parametrize(
    ("hosts", "expected"),
    [
        ("b:2,c:3", "b:2,c:3/app"),
        ("b:2/ ", "b:2/app"),
        ("local:", "local:#/app"),
        ("local:#", "local:#/app"),
        pytest.param("local:/data", "local:/data#/app", marks=pytest.mark.posix("the path has no drive")),
    ],
)
def test_set_hosts_keeps_the_chroot(monkeypatch, tmp_path, hosts: str, expected: str) -> None:
    provide_home_directory(monkeypatch, tmp_path)
    zk = connect("a:1/app")
    zk.set_hosts(hosts)
    assert zk.hosts == expected


@pytest.mark.parametrize("hosts", [None, 2181, [None], [b"a:1"], [], b"\xff:1"])
def test_other_types_of_hosts_are_rejected(hosts: Any) -> None:
    with pytest.raises(BadArguments, match=r"hosts must be a string|connection string"):
        connect(hosts)


@pytest.mark.parametrize(
    "text",
    [
        "",
        ",",
        "/app",
        "a:0",
        "a:65536",
        "a:b",
        "::1:2181",
        "a b:1",
        "[x",
        "a:1:2",
        "a..b",
        ".a:1",
        "a..",
        "a:1/app,b:1",
        "a:1/app,b:1/app",
        "a/x/y/, b/x/y",
        "a:1/app,b:1/other",
        ".",
    ],
)
def test_connect_strings_refused(text: str) -> None:
    with pytest.raises(BadArguments, match="connection string"):
        parse_connect_string(text)


@pytest.mark.parametrize(
    "path", ["/", "/a", "/a/b", "/a b", "/ä", "/.a", "/a..b", "/\u00a0", "/zookeeper/config"]
)
def test_valid_paths_are_accepted(path: str) -> None:
    check_path(path, "get")


@pytest.mark.parametrize(
    "path",
    [
        "",
        "a",
        "/a/",
        "//",
        "/a//b",
        "/.",
        "/a/..",
        "/a/./b",
        "/\x00",
        "/\x1f",
        "/\x7f",
        "/\ud800",
        "/\uf000",
        "/\uffff",
        "/\U0001f600",
    ],
)
def test_invalid_paths_are_refused(path: str) -> None:
    with pytest.raises(BadArguments) as caught:
        check_path(path, "get")
    assert (caught.value.path, caught.value.operation) == (path, "get")


def test_a_sequential_path_may_end_in_a_slash() -> None:
    check_path("/a/", "create", sequential=True)
    with pytest.raises(BadArguments):
        check_path("/a//", "create", sequential=True)


@pytest.mark.parametrize(
    ("chroot", "caller", "server"),
    [
        ("", "/", "/"),
        ("/", "/a", "/a"),
        ("/app", "/", "/app"),
        ("/app", "/a/b", "/app/a/b"),
        ("/x/y", "/z", "/x/y/z"),
    ],
)
def test_chroot_both_ways(chroot: str, caller: str, server: str) -> None:
    assert Chroot(chroot).to_server_path(caller) == server
    assert Chroot(chroot).to_client_path(server) == caller


def test_a_neighbour_of_the_chroot_is_not_below_it() -> None:
    assert Chroot("/app").to_client_path("/apple") == "/apple"


HOSTS = [Host(f"127.0.0.{i}", 2181) for i in range(1, 6)]


async def take(addresses: HostProvider, count: int) -> list[Address]:
    """Return the next `count` addresses, over several rounds if necessary."""
    taken: list[Address] = []
    async with trio.open_nursery() as nursery:
        while len(taken) < count:
            if (address := await addresses.next(nursery)) is not None:
                taken.append(address)
        nursery.cancel_scope.cancel()
    return taken


async def test_every_host_is_tried_before_the_first_backoff(autojump_clock: trio.testing.MockClock) -> None:
    addresses = HostProvider(HOSTS, Random(1))
    began = trio.current_time()
    first = await take(addresses, 5)
    assert {a.host for a in first} == set(HOSTS)
    assert trio.current_time() == began
    second = await take(addresses, 5)
    assert second == first
    assert 0 < trio.current_time() - began <= 0.05


async def test_pauses_grow_to_a_bound_and_differ(autojump_clock: trio.testing.MockClock) -> None:
    pauses = []
    for seed in range(2):
        addresses = HostProvider(HOSTS[:1], Random(seed))
        await take(addresses, 1)
        began = trio.current_time()
        for _ in range(30):
            await take(addresses, 1)
            pauses.append(trio.current_time() - began)
            began = trio.current_time()
    assert max(pauses) <= PAUSE_SECONDS_MAX
    assert min(pauses[20:30]) >= PAUSE_SECONDS_MAX / 2
    assert len(set(pauses)) == len(pauses)


async def test_after_a_connection_the_other_hosts_come_next(autojump_clock: trio.testing.MockClock) -> None:
    addresses = HostProvider(HOSTS, Random(1))
    (lucky,) = await take(addresses, 1)
    addresses.succeeded()
    began = trio.current_time()
    assert lucky not in await take(addresses, 4)
    assert trio.current_time() - began <= 0.05


def test_clients_spread_over_the_hosts() -> None:
    first = {HostProvider(HOSTS, Random(seed)).hosts[0] for seed in range(50)}
    assert first == set(HOSTS)
