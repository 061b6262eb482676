"""Joined members whose addresses change, are names, or cannot work. They run in a virtual network."""

from __future__ import annotations

import logging
import shutil
import socket
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

from coord.config import Member
from coord.errors import ConfigError
from coord.operating.joining.advertised_address import (
    AddressUnknown,
    InvalidAddress,
    parse_advertised_address,
)
from coord.operating.joining.discovery import Discovery, non_member_info, parse_join_name
from tests.integration.joining.test_joining import HURRY, Machine, World
from tests.support.certificates import Authority
from tests.support.network import SERVICE_NAME, MultiHostNetwork, Ports
from tests.support.waiting import until
from tests.unit.server.members import configs_of, running_ensemble

pytestmark = pytest.mark.slow


class NetworkedMachine(Machine):
    """A machine in the virtual network. It has no `--advertise` until `advertise` is called."""

    def __init__(self, machine: Machine, network: MultiHostNetwork, number: int) -> None:
        place = machine.place
        super().__init__(machine.directory, f"{SERVICE_NAME}:{place.election_port}", place._replace(host=""))
        self.timings = HURRY._replace(
            poll_interval=0.2,
            probe_interval=0.5,
            dial_back_interval=0.5,
            replace_after=600,
            leaderless_name_timeout=600,
        )
        ports = Ports(place.client_address[1], place.peer_port, place.election_port)
        self.host = network.add_host(f"zk{number}.test", f"192.0.2.{number + 1}", ports)
        self.settings = {}

    @property
    def _config(self):
        return replace(super()._config, **self.settings)

    def advertise(self, host: str) -> None:
        self.place = self.place._replace(host=host)

    def start(self, nursery: trio.Nursery) -> None:
        with self.host.current():
            super().start(nursery)


class Site(World):
    """Machine 0 has the address 192.0.2.1 and the name zk0.test, and so on."""

    def __init__(self, directory, nursery, machines: int) -> None:
        super().__init__(directory, nursery, machines)
        self.network = MultiHostNetwork()
        self.machines = [
            NetworkedMachine(machine, self.network, at) for at, machine in enumerate(self.machines)
        ]

    def move(self, *addresses: str) -> None:
        for machine, address in zip(self.machines, addresses, strict=True):
            machine.host.addresses = [address]

    async def bootstrap(self, which: int, **options) -> str:
        with self.machines[which].host.current():
            return await super().bootstrap(which, **options)

    async def stop(self, *which: int) -> None:
        for at in which:
            await self.machines[at].stop()

    async def until_listed(self, *hosts: str) -> None:
        """Until every running member serves, with a configuration that has the machines at these hosts."""
        wanted = {
            machine.place.election_port: host for machine, host in zip(self.machines, hosts, strict=False)
        }

        def lists():
            running = [host.list.members.values() for host in self.machines if host.member]
            return [{line.election_port: line.host for line in lines} for lines in running]

        await until(
            lambda: all(found == wanted for found in lists()),
            lambda: f"{wanted}, not {lists()}",
            interval=0.1,
        )

    def use_certificates(self, directory) -> Authority:
        """Give each machine a certificate for its own name and the common one, and no IP address."""
        authority = Authority(directory)
        for at, machine in enumerate(self.machines):
            tls = authority.server_settings(f"zk{at}.test", SERVICE_NAME, client_hostname_verification=True)
            # On a busy machine, TLS handshakes stall the loop for longer than a short tick.
            machine.settings = {"quorum_tls": tls, "ssl_quorum": True, "tick_time_ms": 2000}
            machine.timings = machine.timings._replace(
                retry_interval=0.3, poll_interval=0.3, probe_interval=3, dial_back_interval=30
            )  # TLS is costly
            machine.advertise(f"zk{at}.test")
            machine.host.addresses = ["127.0.0.1"]  # connections really come from there
            machine.name = ",".join(f"{SERVICE_NAME}:{host.place.election_port}" for host in self.machines)
        self.network.update_dns()
        self.network.is_flat = True
        return authority


@pytest.fixture
def open_site(tmp_path, caplog):
    caplog.set_level(logging.INFO)

    @asynccontextmanager
    async def opened(machines: int):
        async with trio.open_nursery() as nursery:
            site = Site(tmp_path, nursery, machines)
            with site.network.installed():
                yield site
                await site.stop(*(at for at, host in enumerate(site.machines) if host.member))

    return opened


async def until_logged(caplog, text: str) -> None:
    await until(lambda: any(text in str(getattr(record, "fields", "")) for record in caplog.records), text)


@pytest.mark.parametrize("size", [2, pytest.param(3, marks=pytest.mark.nightly)])
async def test_all_members_restart_at_new_addresses_before_dns_has_them(open_site, size) -> None:
    new = [f"198.51.100.{at + 1}" for at in range(size)]
    async with open_site(size) as site:
        await site.form(*range(size))
        await site.stop(*range(size))
        site.move(*new)
        del site.network.records[SERVICE_NAME]
        site.start(*range(size))
        await until(lambda: all(host.others.rounds > 2 for host in site.machines))
        site.network.update_dns()
        await site.until_listed(*new)


@pytest.mark.nightly
async def test_running_members_swap_their_addresses(open_site) -> None:
    async with open_site(2) as site:
        await site.form(0, 1)
        site.move("192.0.2.2", "192.0.2.1")
        await site.until_listed("192.0.2.2", "192.0.2.1")


@pytest.mark.nightly
async def test_a_member_waits_for_the_one_whose_advertised_address_it_has_taken(open_site) -> None:
    async with open_site(3) as site:
        for at, machine in enumerate(site.machines):
            machine.advertise(f"zk{at}.test")
            machine.timings = machine.timings._replace(probe_interval=2, dial_back_interval=30)
        await site.form(0, 1, 2)
        await site.stop(1, 2)
        one, other = site.machines[1:]
        one.directory, other.directory = other.directory, one.directory
        # Each disk keeps its --join value. With a new address and a new value, it would count as a copy.
        one.name, other.name = other.name, one.name
        before = site.machines[0].member.server.replica.members.current
        site.start(1)
        await until(lambda: one.list.members)
        rounds = one.others.rounds
        await until(lambda: one.others.rounds > rounds + 8)
        assert one.list.voters == before.voters
        site.start(2)
        await until(lambda: other.list.members and other.list.members != before.members)
        await site.until_listed("zk0.test", "zk1.test", "zk2.test")


async def test_the_only_member_corrects_its_address_without_dns(open_site) -> None:
    async with open_site(1) as site:
        await site.form(0)
        await site.stop(0)
        site.move("198.51.100.1")
        del site.network.records[SERVICE_NAME]
        site.start(0)
        await site.until_listed("198.51.100.1")


async def test_a_host_name_for_loopback_is_not_advertised_to_other_machines(open_site) -> None:
    async with open_site(2) as site:
        for at, machine in enumerate(site.machines):
            machine.host.hosts_file[f"zk{at}.test"] = ["127.0.1.1"]
            machine.name = f"zk0.test:{machine.place.election_port},zk1.test:{machine.place.election_port}"
        del site.network.records["zk1.test"]
        site.start(0)
        await site.bootstrap(0, force=True)  # it knows of no other machine
        await site.until_listed("127.0.0.1")
        site.network.update_dns()
        site.start(1)
        await site.until_listed("192.0.2.1", "192.0.2.2")


async def test_a_member_leaves_a_local_address_that_the_others_cannot_reach(open_site) -> None:
    async with open_site(2) as site:
        await site.form(0, 1)
        site.machines[1].host.addresses.append("198.51.100.2")
        site.network.blocked.add("192.0.2.2")
        site.network.update_dns()
        await site.until_listed("192.0.2.1", "198.51.100.2")


async def test_a_listed_name_is_given_up_only_after_a_long_outage(open_site, caplog) -> None:
    async with open_site(2) as site:
        second = site.machines[1]
        second.advertise("zk1.test")
        second.host.hosts_file["zk1.test"] = ["127.0.1.1"]
        await site.form(0, 1)
        await site.stop(1)
        second.advertise("")
        site.start(1)
        await site.until_listed("192.0.2.1", "zk1.test")
        del site.network.records["zk1.test"]  # a DNS outage
        rounds = second.others.rounds
        await until(lambda: second.others.rounds > rounds + 4)
        assert "address has changed" not in caplog.text
        await site.stop(1)
        second.timings = second.timings._replace(replace_after=0.5, leaderless_name_timeout=0.5)
        site.start(1)
        await site.until_listed("192.0.2.1", "192.0.2.2")


async def test_advertise_may_be_a_nat_address_or_a_name_that_resolves_later(open_site, caplog) -> None:
    async with open_site(2) as site:
        first, second = site.machines
        site.network.forwarded["203.0.113.1"] = first.host
        first.advertise("203.0.113.1")
        second.advertise("pod.test")
        await site.form(0)
        site.start(1)
        await until_logged(caplog, "member 1 cannot reach it (Name or service not known)")
        site.network.records["pod.test"] = second.host.addresses
        await site.until_listed("203.0.113.1", "pod.test")


@pytest.mark.parametrize(
    ("host", "reason"),
    [
        ("localhost", "this is a loopback address, but 192.0.2.1 is another machine"),
        ("192.0.2.1", "another server answers at 192.0.2.1"),
    ],
)
async def test_a_new_server_ends_if_its_advertised_address_cannot_work(open_site, host, reason) -> None:
    async with open_site(2) as site:
        await site.form(0)
        second = site.machines[1]
        second.advertise(host)
        with (
            second.host.current(),
            pytest.RaisesGroup(
                pytest.RaisesExc(InvalidAddress, match=f"--advertise {host}, .*{reason}"),
                allow_unwrapped=True,
            ),
        ):
            await second.begin()
        async with site.client(0) as zk:
            assert "2" not in await zk.children("/zookeeper/disks")


async def test_a_member_keeps_its_line_if_its_new_advertised_address_does_not_work(open_site, caplog) -> None:
    async with open_site(2) as site:
        await site.form(0, 1)
        await site.stop(1)
        second = site.machines[1]
        second.advertise("203.0.113.9")
        site.start(1)
        await until_logged(caplog, "member 1 cannot reach it (No route to host)")
        await until(lambda: second.list.members)
        rounds = second.others.rounds
        await until(lambda: second.others.rounds > rounds + 2)
        await site.until_listed("192.0.2.1", "192.0.2.2")


async def test_a_server_that_restarts_before_it_is_listed_joins(open_site) -> None:
    async with open_site(2) as site:
        second = site.machines[1]
        usual, second.timings = (
            second.timings,
            second.timings._replace(poll_interval=600),
        )  # it never asks for a vote
        await site.form(0)
        site.start(1)
        await until(lambda: second.list.members and second.member.server.replica.peer.status().may_vote)
        await site.stop(1)
        second.timings = usual
        site.start(1)
        await site.until_listed("192.0.2.1", "192.0.2.2")


async def test_a_static_member_listens_on_the_new_address_of_its_name() -> None:
    with socket.socket() as sock:
        try:
            sock.bind(("127.0.0.2", 0))
        except OSError:
            pytest.skip("this system has only one loopback address")
    network, configs = MultiHostNetwork(), configs_of(2)
    named = {member: line._replace(host=SERVICE_NAME) for member, line in configs[1].members.items()}
    network.records[SERVICE_NAME] = ["127.0.0.1"]
    with network.installed():
        async with running_ensemble(
            {member: replace(configs[member], members=named) for member in named}
        ) as ensemble:
            await ensemble.leader()
            await ensemble.stop(2)
            network.records[SERVICE_NAME] = ["127.0.0.2"]
            await ensemble.start(2)
            await ensemble.leader()


async def test_a_member_joins_and_leaves_with_certificates_for_names(open_site, tmp_path) -> None:
    async with open_site(2) as site:
        site.use_certificates(tmp_path)
        await site.form(0, 1)
        await site.machines[1].member.leave()
        await site.until_voting(0)


@pytest.mark.nightly
async def test_a_member_is_replaced_with_certificates_for_names(open_site, tmp_path) -> None:
    async with open_site(3) as site:
        site.use_certificates(tmp_path)
        await site.form(0, 1, 2)
        await site.stop(1)
        shutil.rmtree(site.machines[1].directory)
        site.start(1)
        await until(lambda: 4 in site.machines[1].list.voters)
        await site.until_voting(0, 1, 2)


async def test_a_certificate_must_be_for_the_host_that_its_server_claims(open_site, tmp_path) -> None:
    async with open_site(2) as site:
        site.use_certificates(tmp_path)
        first, second = site.machines
        await site.form(0)

        async def refusal(claimed: str) -> str:
            others = Discovery(second._config, parse_join_name(f"{SERVICE_NAME}:{first.place.election_port}"))
            others.advertised = Member(claimed, 2888, 3888)
            return "".join((await others.probe(lambda: non_member_info("0123"))).rejected.values())

        assert await refusal("zk1.test") == ""
        assert "certificate is not valid for zk0.test" in await refusal("zk0.test")
        site.network.records["zk1.test"] = ["192.0.2.9"]
        assert "zk1.test does not resolve to that address" in await refusal("zk1.test")


async def test_nobody_bootstraps_at_an_address_that_its_certificate_lacks(open_site, tmp_path) -> None:
    async with open_site(1) as site:
        site.use_certificates(tmp_path)
        site.machines[0].advertise("")
        site.start(0)
        with pytest.raises(AddressUnknown, match=r"127\.0\.0\.1.*certificate.*Use --advertise"):
            await site.bootstrap(0)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("0.0.0.0", "wildcard"),
        ("[::]:2888:3888", "wildcard"),
        ("224.0.0.1", "multicast"),
        ("fe80::1", "needs a zone"),
        ("zk1:2888:2888", "must differ"),
        *((text, "neither") for text in ("0", "10.0.0.256", "zk..test", "a,b", "$(POD_NAME).zk", "abc:2888")),
    ],
)
async def test_advertise_values_that_never_work(text, reason) -> None:
    with pytest.raises(ConfigError, match=f"--advertise: expected .*{reason}"):
        parse_advertised_address(text)


@pytest.mark.parametrize(
    "host", ["10.0.0.7", "127.0.0.1", "2001:db8::7", "zk_1", "coord-0.coord-members.", "123456789012", "1.zk"]
)
async def test_advertise_values_that_may_work(host) -> None:
    assert parse_advertised_address(host) == Member(host, 2888, 3888)
