"""Members reach each other at their last known addresses while name lookups fail or hang."""

from __future__ import annotations

import socket
from collections import Counter
from dataclasses import replace

import pytest
import trio

from coord.replica.members.peer_info import PeerInfo, PeerRejected
from coord.security.tls_settings import Store, StoreKind, TlsSettings
from coord.server.network.member_names import CONFIRMED_SECONDS, MemberNames, Resolver
from coord.server.network.member_sockets import connect_to_any, describe_connect_error
from coord.server.network.member_tls import MemberTls
from tests.support.certificates import Authority
from tests.unit.server.members import configs_of, running_ensemble


class NameService(trio.abc.HostnameResolver):
    def __init__(self) -> None:
        self.address = "127.0.0.1"
        self.cached = {}
        self.seconds = 0.0
        self.fails_for = set()
        self.lookups = Counter()
        trio.socket.set_custom_hostname_resolver(self)

    async def getaddrinfo(self, host, port, *_):
        self.lookups[host.decode()] += 1
        await trio.sleep(self.seconds)
        if host.decode() in self.fails_for:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        address = self.cached.get(host.decode(), self.address)
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, port or 0))]

    async def getnameinfo(self, *_):
        raise AssertionError("coord makes no reverse lookups, but trio's interface requires this method")


def named_configs(secret=None):
    configs = configs_of(3, secrets=dict.fromkeys((1, 2, 3), secret))
    members = {number: member._replace(host=f"zk-{number}") for number, member in configs[1].members.items()}
    return {number: replace(config, members=members) for number, config in configs.items()}


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [0, 600], ids=["fail", "hang"])
async def test_members_elect_a_leader_without_the_name_service(seconds, caplog):
    service = NameService()
    async with running_ensemble(named_configs(), "production") as ensemble:
        leader = await ensemble.leader()
        service.seconds = seconds
        service.fails_for = {"zk-1", "zk-2", "zk-3"}
        await ensemble.stop(leader.my_id)
        zxid = (await ensemble.leader()).propose(b"without the name service")
        await ensemble.until(lambda: ensemble.all_committed(zxid))
    assert "the lookup of a member's name failed" in caplog.text


SECRET = b"s" * 32


def prepare_restart(member, ensemble_id):
    """Prepare a stopped member, so that it starts without needing its own name."""
    member.info = PeerInfo(ensemble=ensemble_id, start="new")
    member.config = replace(member.config, quorum_listen_on_all_ips=True)


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [0, 600], ids=["fail", "hang"])
async def test_an_empty_server_at_an_old_address_learns_nothing_until_a_lookup_confirms_it(seconds, caplog):
    service = NameService()
    async with running_ensemble(named_configs(), "production") as ensemble:
        await ensemble.leader()
        foreign = ensemble.members[3]
        await ensemble.stop(3)
        service.seconds = seconds
        service.fails_for = {"zk-3"}
        others = {number: line._replace(host="127.0.0.9") for number, line in foreign.config.members.items()}
        foreign.config = replace(foreign.config, members=others)
        prepare_restart(foreign, "")
        await ensemble.start(3)

        def is_rejected_by_both():
            reasons = [ensemble.members[number].network.log.reasons.get(3, "") for number in (1, 2)]
            return all("no lookup confirms" in reason for reason in reasons)

        await ensemble.until(lambda: foreign.network.peer_infos or is_rejected_by_both())
        assert foreign.network.peer_infos == {}
        assert "rejected a connection" not in caplog.text
        if not seconds:
            service.fails_for = set()
            await ensemble.until(lambda: len(foreign.network.peer_infos) == 2)


@pytest.mark.slow
@pytest.mark.parametrize("failure", ["no record", "stale record"])
@pytest.mark.parametrize(
    ("secret", "ensemble_id"), [(SECRET, ""), (None, "production")], ids=["secret", "id"]
)
async def test_a_member_with_a_proof_is_reached_at_a_hint(failure, secret, ensemble_id):
    service = NameService()
    async with running_ensemble(named_configs(secret), ensemble_id) as ensemble:
        await ensemble.leader()
        await ensemble.stop(3)
        if failure == "no record":
            service.fails_for = {"zk-3"}
        else:
            service.cached = {"zk-3": "127.0.0.9"}
        member = ensemble.members[3]
        own_line = member.config.own_line._replace(host="127.0.0.1")
        member.config = replace(member.config, members={**member.config.members, 3: own_line})
        await ensemble.start(3)
        zxid = (await ensemble.leader()).propose(b"with all three")
        await ensemble.until(lambda: ensemble.all_committed(zxid))


@pytest.mark.slow
async def test_a_new_ensemble_forms_with_a_slow_name_service():
    service = NameService()
    service.seconds = 0.7
    configs = {
        number: replace(config, quorum_listen_on_all_ips=True) for number, config in named_configs().items()
    }
    async with running_ensemble(configs) as ensemble:
        zxid = (await ensemble.leader()).propose(b"without an id")
        await ensemble.until(lambda: ensemble.all_committed(zxid))


async def test_a_slow_lookup_confirms_its_result_for_a_while(autojump_clock):
    service, names = NameService(), MemberNames(Resolver())
    service.seconds = 5
    assert (await names.addresses(2, "zk-2", "127.0.0.9")).confirmed == []
    await trio.sleep(5)
    service.seconds = 600
    found = await names.addresses(2, "zk-2", "127.0.0.9")
    assert (found.is_hint("127.0.0.1"), found.is_hint("127.0.0.9")) == (False, True)
    await trio.sleep(CONFIRMED_SECONDS)
    assert (await names.addresses(2, "zk-2", "127.0.0.9")).is_hint("127.0.0.1")


async def test_a_rejected_source_is_skipped_until_the_member_connects_again():
    NameService()
    names = MemberNames(Resolver())
    both = ["127.0.0.1", "127.0.0.9"]
    assert (await names.addresses(2, "zk-2", "127.0.0.9")).to_try == both
    names.record_rejection(2, "127.0.0.9", is_fallback=True)
    assert (await names.addresses(2, "zk-2", "127.0.0.9")).to_try == both[:1]
    names.record_incoming(2)
    names.record_rejection(2, "127.0.0.1")  # a proxy accepts connections for the former pod
    assert (await names.addresses(2, "zk-2", "127.0.0.9")).to_try == both[::-1]


async def test_a_source_that_leads_to_another_member_is_no_fallback():
    service, resolver = NameService(), Resolver()
    service.cached = {"zk-1": "127.0.0.9"}
    await resolver.look_up("zk-1")
    for neighbor, count in (("zk-1", 1), ("127.0.0.9", 1), ("127.0.0.8", 2)):
        found = await MemberNames(resolver).addresses(2, "zk-2", "127.0.0.9", neighbors=[neighbor])
        assert len(found.to_try) == count


async def test_a_member_that_has_only_connected_is_tried_at_its_source_address():
    service = NameService()
    service.fails_for = {"zk-2"}
    names = MemberNames(Resolver())
    assert (await names.addresses(2, "zk-2", "127.0.0.2")).to_try == ["127.0.0.2"]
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
    assert (await MemberNames(resolver).addresses(4, "zk-4", None)).to_try == ["127.0.0.1"]


async def test_a_successful_lookup_wins_even_if_it_is_slow(autojump_clock):
    service, names = NameService(), MemberNames(Resolver())
    names.record_success(2, "zk-2", "127.0.0.9")
    assert (await names.addresses(2, "zk-2", "127.0.0.9")).confirmed == ["127.0.0.1"]
    service.address = "127.0.0.2"
    service.seconds = 5
    assert (await names.addresses(2, "zk-2", None)).to_try == ["127.0.0.1", "127.0.0.9"]
    await trio.sleep(5)
    assert (await names.addresses(2, "zk-2", None)).to_try == ["127.0.0.2", "127.0.0.9"]


async def test_a_foreign_peer_at_an_old_address_does_not_hide_the_member():
    service, names = NameService(), MemberNames(Resolver())
    await names.addresses(2, "zk-2", None)
    service.fails_for = {"zk-2"}
    names.record_rejection(2, "127.0.0.1")
    assert (await names.addresses(2, "zk-2", "127.0.0.2")).to_try == ["127.0.0.2", "127.0.0.1"]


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


async def test_an_address_with_an_invalid_zone_is_unreachable():
    with pytest.raises(OSError, match="cannot connect"):
        await connect_to_any(["::1%eth0..10"], 1)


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
