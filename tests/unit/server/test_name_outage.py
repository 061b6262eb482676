"""Members reach each other at their last known addresses while name lookups fail or hang."""

from __future__ import annotations

import socket
from collections import Counter
from dataclasses import replace

import pytest
import trio

from coord.replica.members.peer_info import PeerRejected
from coord.security.tls_settings import Store, StoreKind, TlsSettings
from coord.server.network.member_names import MemberNames, Resolver
from coord.server.network.member_sockets import connect_to_any, describe_connect_error
from coord.server.network.member_tls import MemberTls
from tests.support.certificates import Authority
from tests.unit.server.members import configs_of, running_ensemble


class NameService(trio.abc.HostnameResolver):
    def __init__(self) -> None:
        self.address = "127.0.0.1"
        self.seconds = 0.0
        self.fails_for = set()
        self.lookups = Counter()
        trio.socket.set_custom_hostname_resolver(self)

    async def getaddrinfo(self, host, port, *_):
        self.lookups[host.decode()] += 1
        await trio.sleep(self.seconds)
        if host.decode() in self.fails_for:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (self.address, port or 0))]

    async def getnameinfo(self, *_):
        raise AssertionError("coord makes no reverse lookups, but trio's interface requires this method")


def named_configs():
    configs = configs_of(3)
    members = {number: member._replace(host=f"zk-{number}") for number, member in configs[1].members.items()}
    return {number: replace(config, members=members) for number, config in configs.items()}


@pytest.mark.parametrize("seconds", [0, 600], ids=["fail", "hang"])
async def test_members_elect_a_leader_without_the_name_service(seconds, caplog):
    service = NameService()
    async with running_ensemble(named_configs()) as ensemble:
        leader = await ensemble.leader()
        service.seconds = seconds
        service.fails_for = {"zk-1", "zk-2", "zk-3"}
        await ensemble.stop(leader.my_id)
        zxid = (await ensemble.leader()).propose(b"without the name service")
        await ensemble.until(lambda: ensemble.all_committed(zxid))
    assert "the lookup of a member's name failed" in caplog.text


async def test_a_member_that_has_only_connected_is_tried_at_its_source_address():
    service = NameService()
    service.fails_for = {"zk-2"}
    names = MemberNames(Resolver())
    assert await names.addresses(2, "zk-2", "127.0.0.2") == ["127.0.0.2"]
    with pytest.raises(OSError, match="the lookup of zk-2 failed: Temporary failure"):
        await names.addresses(2, "zk-2", None)


async def test_a_member_that_was_never_needed_is_resolved_in_advance(autojump_clock):
    service = NameService()
    resolver = Resolver()
    hosts = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(resolver.look_up_in_advance, lambda: hosts)
        await trio.sleep(5)
        hosts.append("zk-4")
        await trio.sleep(60)
        nursery.cancel_scope.cancel()
    assert service.lookups == {"zk-4": 1}
    service.fails_for = {"zk-4"}
    assert await MemberNames(resolver).addresses(4, "zk-4", None) == ["127.0.0.1"]


async def test_a_successful_lookup_wins_even_if_it_is_slow(autojump_clock):
    service, names = NameService(), MemberNames(Resolver())
    names.record_success(2, "zk-2", "127.0.0.9")
    assert await names.addresses(2, "zk-2", "127.0.0.9") == ["127.0.0.1"]
    service.address = "127.0.0.2"
    service.seconds = 5
    assert await names.addresses(2, "zk-2", None) == ["127.0.0.1", "127.0.0.9"]
    await trio.sleep(5)
    assert await names.addresses(2, "zk-2", None) == ["127.0.0.2", "127.0.0.9"]


async def test_a_foreign_peer_at_an_old_address_does_not_hide_the_member():
    service, names = NameService(), MemberNames(Resolver())
    await names.addresses(2, "zk-2", None)
    service.fails_for = {"zk-2"}
    names.record_rejection(2, "127.0.0.1")
    assert await names.addresses(2, "zk-2", "127.0.0.2") == ["127.0.0.2", "127.0.0.1"]


async def test_attempts_share_a_lookup_that_hangs(autojump_clock):
    service, names = NameService(), MemberNames(Resolver())
    service.seconds = 600
    for _ in range(100):
        await names.addresses(2, "zk-2", "127.0.0.2")
    assert service.lookups == {"zk-2": 1}
    assert trio.current_time() < 1


async def test_each_address_is_tried_until_one_answers():
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    port = listener.socket.getsockname()[1]
    async with listener, await connect_to_any(["127.0.0.2", "127.0.0.1"], port) as stream:
        assert stream.socket.getpeername() == ("127.0.0.1", port)
    with pytest.raises(OSError, match="cannot connect") as raised:
        await connect_to_any(["127.0.0.2", "127.0.0.1"], port)
    assert describe_connect_error(raised.value) == "Connection refused"


async def test_a_certificate_for_an_address_is_checked_against_the_last_lookup(tmp_path):
    service, authority = NameService(), Authority(tmp_path)
    settings = TlsSettings(
        key_store=Store(authority.issue("127.0.0.1"), StoreKind.PEM),
        trust_store=Store(authority.file, StoreKind.PEM),
        client_hostname_verification=True,
    )
    tls = MemberTls(replace(configs_of(1)[1], quorum_tls=settings, ssl_quorum=True), trio.current_time)
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    opened = await trio.open_tcp_stream(*listener.socket.getsockname())
    async with listener, opened, await listener.accept() as accepted, trio.open_nursery() as nursery:
        nursery.start_soon(tls.connect, opened, "127.0.0.1")
        stream = await tls.accept(accepted)
        await tls.check_host(stream, "127.0.0.1", ["zk-2"])
        service.fails_for = {"zk-2"}
        await tls.check_host(stream, "127.0.0.1", ["zk-2"])
        service.fails_for = set()
        service.address = "127.0.0.2"
        with pytest.raises(PeerRejected, match="zk-2 does not resolve to that address"):
            await tls.check_host(stream, "127.0.0.1", ["zk-2"])
