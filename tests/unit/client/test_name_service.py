"""The client reconnects while the name service fails."""

from __future__ import annotations

import socket
from math import inf
from random import Random
from types import SimpleNamespace

import dns.asyncresolver
import dns.exception
import pytest
import trio

from coord.client.client import Client
from coord.client.connection.connector import Connector
from coord.client.connection.host_provider import HostProvider
from coord.client.connection.hosts import parse_connect_string
from coord.client.protocol.requests import Chroot
from coord.client.protocol.session import Session
from tests.unit.client.scripted import ScriptedServer

OLD = "127.0.0.2"
NEW = "127.0.0.3"


class Network(trio.abc.HostnameResolver):
    """A stub name service for `zk.test` and its SRV record, and the servers at its addresses."""

    def __init__(self, server, hosts):
        self.server = server
        self.servers = {OLD: server}  # other addresses do not answer
        self.ip = OLD
        self.seconds = 0.0
        self.fails = False
        self._hosts = hosts

    def break_lookups(self, seconds):
        self.seconds = seconds
        self.fails = True

    async def getaddrinfo(self, *_):
        await trio.sleep(self.seconds)
        if self.fails:
            raise socket.gaierror(socket.EAI_AGAIN, "temporary failure")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (self.ip, 2181))]

    async def getnameinfo(self, *_):
        raise AssertionError("coord makes no reverse lookups, but trio's interface requires this method")

    async def resolve_srv(self, *_, **_options):
        await trio.sleep(self.seconds)
        if self.fails:
            raise dns.exception.Timeout
        return [SimpleNamespace(target="zk.test.", port=2181)]

    async def open_stream(self, address):
        if address.ip not in self.servers:
            await trio.sleep_forever()
        return await self.servers[address.ip].open_stream(address)

    def client(self):
        core = Session(12)
        addresses = HostProvider(parse_connect_string(self._hosts)[0], Random(1))
        connector = Connector(core, addresses, connect_timeout=10, open_stream=self.open_stream)
        return Client(connector, core, Chroot(""), patience=inf)


@pytest.fixture(params=["zk.test", "dns-srv://_zookeeper._tcp.zk.test"])
async def network(request, nursery, monkeypatch, autojump_clock):
    network = Network(ScriptedServer(nursery), request.param)
    trio.socket.set_custom_hostname_resolver(network)
    monkeypatch.setattr(dns.asyncresolver, "resolve", network.resolve_srv)
    return network


async def assert_resumes(zk, seconds):
    with trio.fail_after(seconds):
        await zk.get("/a")
    assert zk.session.generation == 1


@pytest.mark.parametrize("seconds", [0, 1000])
@pytest.mark.parametrize("downtime", [0, 1])
async def test_the_session_resumes_at_the_last_known_address(network, seconds, downtime):
    async with network.client() as zk:
        network.break_lookups(seconds)
        network.server.refusing = True
        await network.server.drop()
        await trio.sleep(downtime)
        network.server.refusing = False
        await assert_resumes(zk, 2)
        assert len(network.server.attempts) < 12


@pytest.mark.parametrize("seconds", [0, 20])
@pytest.mark.parametrize("foreign_server_zxid", [0, 1000])
async def test_another_ensemble_at_the_old_address_does_not_end_the_session(
    network, nursery, seconds, foreign_server_zxid
):
    foreign_server = ScriptedServer(nursery)
    foreign_server.last_zxids["zk.test"] = foreign_server_zxid
    async with network.client() as zk:
        await zk.get("/a")
        network.break_lookups(seconds)
        network.servers = {OLD: foreign_server, NEW: network.server}
        await network.server.drop()
        await trio.sleep(60)
        assert foreign_server.handshakes > 0
        assert not foreign_server.sessions
        network.ip = NEW
        network.seconds = 0
        network.fails = False
        await assert_resumes(zk, 30)


@pytest.mark.parametrize("seconds", [0, 0.3])
async def test_a_successful_lookup_wins_over_an_old_address_that_does_not_answer(network, seconds):
    async with network.client() as zk:
        network.servers = {NEW: network.server}
        network.ip = NEW
        network.seconds = seconds
        await network.server.drop()
        await assert_resumes(zk, 1)


@pytest.mark.parametrize("loses_data", [False, True])
async def test_slow_lookups_confirm_the_end_of_a_session(network, loses_data):
    async with network.client() as zk:
        await zk.get("/a")
        network.seconds = 1
        if loses_data:
            network.server.last_zxids["zk.test"] = 0
        else:
            network.server.sessions = {7}
        await network.server.drop()
        await trio.sleep(60)
        assert zk.session.generation == 2


async def test_no_session_is_opened_at_an_unconfirmed_address(network):
    network.server.refusing = True
    async with trio.open_nursery() as nursery:

        async def connect():
            async with network.client():
                assert not network.fails

        nursery.start_soon(connect)
        await trio.sleep(5)
        network.break_lookups(0)
        network.server.refusing = False
        await trio.sleep(60)
        assert network.server.handshakes == 0
        network.fails = False
    assert network.server.sessions == {1}
