"""Behind sidecars, a member is tried at the address that it has stated, while its name is outdated."""

from __future__ import annotations

import sys
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial

import pytest
import trio

from coord.replica.members.peer_info import PeerInfo, PeerRejected
from coord.server.network.handshake import Identity, IdRequest, Purpose, accept_handshake, initiate_handshake
from coord.server.network.member_names import MemberNames, Resolver, source_behind_sidecar
from tests.support.waiting import until
from tests.unit.server.members import configs_of, running_ensemble
from tests.unit.server.test_name_outage import NameService

OWN = "127.0.0.1"
STATED = "127.0.0.8"
CACHED = "127.0.0.9"
needs_loopback_addresses = pytest.mark.skipif(
    sys.platform == "darwin", reason="macOS has only one IPv4 loopback address"
)


class Pods:
    """Plays member 2, which has moved from `CACHED` to `STATED`. A sidecar accepts connections to both."""

    def __init__(self, port):
        self.port = port
        self.ensemble = "production"
        self.failures = 0  # how many connections to the new pod its sidecar still closes
        self.attempts = []
        self.id_requests = 0
        self.handshakes = []

    def info(self):
        return PeerInfo(ensemble=self.ensemble, source=STATED)

    async def serve(self, address, stream):
        self.attempts.append(address)
        if address == CACHED:
            return
        if self.failures:
            self.failures -= 1
            return
        with suppress(PeerRejected):
            try:
                accepted = await accept_handshake(stream, Identity(2, None), Purpose.ELECTION, {1}, self.info)
            except IdRequest:
                self.id_requests += 1
                return
            self.handshakes.append(accepted.peer_info)
            await trio.sleep_forever()

    @asynccontextmanager
    async def connected(self, port):
        """Connect to member 1 from a loopback address, as its sidecar does."""
        async with await trio.open_tcp_stream(OWN, port) as stream:
            await initiate_handshake(stream, Identity(2, None), Purpose.ELECTION, 1, self.info)
            yield


@asynccontextmanager
async def member_beside_pods(nursery, *, has_same_port=True):
    NameService().cached = {"zk-2": CACHED}
    config = configs_of(2)[1]
    own = config.members[1]
    other = (own if has_same_port else config.members[2])._replace(host="zk-2")
    pods = Pods(other.election_port)
    for address in (CACHED, STATED, *([] if has_same_port else [OWN])):
        await nursery.start(partial(trio.serve_tcp, partial(pods.serve, address), pods.port, host=address))
    async with running_ensemble({1: replace(config, members={1: own, 2: other})}, "production"):
        yield pods, own.election_port


@needs_loopback_addresses
@pytest.mark.parametrize("failures", [0, 2])
async def test_a_replaced_pod_is_reached_at_its_stated_address(failures, nursery):
    async with member_beside_pods(nursery) as (pods, port):
        pods.failures = failures
        async with pods.connected(port):
            await until(lambda: pods.handshakes)
    assert pods.id_requests == 1
    assert pods.handshakes[0].source == OWN


@needs_loopback_addresses
async def test_a_server_at_the_stated_address_must_prove_its_ensemble(nursery):
    async with member_beside_pods(nursery) as (pods, port):
        pods.ensemble = ""
        async with pods.connected(port):
            await until(lambda: pods.id_requests >= 2)
    assert pods.handshakes == []


@needs_loopback_addresses
async def test_a_member_with_another_port_is_still_tried_on_this_machine(nursery):
    """A rootless container states a private address, but its published port is on this machine."""
    async with member_beside_pods(nursery, has_same_port=False) as (pods, port), pods.connected(port):
        await until(lambda: pods.handshakes)
    assert STATED not in pods.attempts


@pytest.mark.parametrize(
    ("remote", "stated", "expected"),
    [
        ("127.0.0.6", "10.0.0.2", "10.0.0.2"),
        ("::1", "2001:db8::2", "2001:db8::2"),
        ("10.0.0.1", "10.0.0.2", "10.0.0.2"),  # a sidecar that connects from the pod's address
        ("192.0.2.7", "10.0.0.2", None),  # NAT
        ("?", "10.0.0.2", None),
        ("127.0.0.6", "", None),  # an older version
        *[
            ("127.0.0.6", odd, None)
            for odd in ("zk-2", "0.0.0.0", "::", "2001:DB8::2", "fe80::2%eth0\n", "::ffff:a00:2")
        ],
    ],
)
def test_only_a_plain_address_replaces_one_of_this_machine(remote, stated, expected):
    assert source_behind_sidecar(stated, remote=remote, local="10.0.0.1") == expected


async def test_two_outdated_addresses_do_not_take_all_turns():
    class DualStack(NameService):
        async def getaddrinfo(self, *arguments):
            (entry,) = await super().getaddrinfo(*arguments)
            return [entry, (*entry[:4], (CACHED, 0))]

    DualStack()
    names = MemberNames(Resolver())
    tried = []
    for _ in range(9):
        tried.append((await names.addresses(2, "zk-2", STATED)).to_try[0])
        names.record_rejection(2, tried[-1], is_fallback=tried[-1] == STATED)
    assert tried[:3] == [OWN, CACHED, STATED]
    assert set(tried[-4:]) == {OWN, CACHED, STATED}
