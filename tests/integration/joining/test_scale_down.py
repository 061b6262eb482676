"""The preStop hook of the StatefulSet: its request to the Kubernetes API, and the members that it removes."""

from __future__ import annotations

import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import trio
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from coord.config import Member
from coord.operating.joining.joined_member import CannotLeave
from coord.operating.joining.stateful_set import ReplicaCountUnknown, scaled_down_to, surplus_members
from tests.integration.joining.stateful_set import serving_api
from tests.integration.joining.test_joining import HURRY, World
from tests.support.extent import nightly_only
from tests.support.servers import HOST
from tests.support.waiting import until

DOMAIN = "coord-members.default.svc"

# -- the Kubernetes API -------------------------------------------------------------------------------------


def ca_without_key_usage() -> trustme.CA:
    key = ec.generate_private_key(ec.SECP256R1())
    name, now = x509.Name.from_rfc4514_string("CN=cluster"), datetime.now(UTC)
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), 1, now - timedelta(1), now + timedelta(1))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return trustme.CA.from_pem(certificate.public_bytes(pem), private)


@pytest.fixture
def ask_api(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Return a function that asks a local API server as the pod coord-2, with Python 3.13's TLS defaults."""
    usual = ssl.create_default_context

    def strict(*arguments, **options) -> ssl.SSLContext:
        context = usual(*arguments, **options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", strict)
    monkeypatch.setattr(socket, "gethostname", lambda: "coord-2")
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", HOST)
    monkeypatch.setenv("no_proxy", HOST)
    cluster = ca_without_key_usage()
    cluster.cert_pem.write_to_path(tmp_path / "ca.crt")
    (tmp_path / "namespace").write_text("default")
    (tmp_path / "token").write_text("token")

    def ask(replicas: int, issuer: trustme.CA = cluster, host: str = HOST) -> int | None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        issuer.issue_cert(host).configure_cert(context)
        with serving_api((HOST, 0), context, "token", lambda: replicas) as port:
            monkeypatch.setenv("KUBERNETES_SERVICE_PORT_HTTPS", str(port))
            return scaled_down_to(tmp_path)

    return ask


@pytest.mark.parametrize(("replicas", "answer"), [(0, 0), (2, 2), (3, None)])
def test_a_ca_without_key_usage_is_accepted(ask_api, replicas: int, answer: int | None) -> None:
    assert ask_api(replicas) == answer


def test_the_chain_is_verified(ask_api) -> None:
    with pytest.raises(ReplicaCountUnknown, match="certificate verify failed"):
        ask_api(1, issuer=trustme.CA())


def test_the_host_is_verified(ask_api) -> None:
    with pytest.raises(ReplicaCountUnknown, match="mismatch"):
        ask_api(1, host="another.invalid")


# -- which members are removed ------------------------------------------------------------------------------


def membership(*hosts: str) -> dict[int, Member]:
    return {member: Member(host, 2888, 3888) for member, host in enumerate(hosts, start=1)}


@pytest.mark.parametrize(("replicas", "removed"), [(0, {1, 3, 4}), (1, {1, 3, 4}), (2, {1, 4}), (10, {4})])
def test_ordinals_decide_and_not_ids(replicas: int, removed: set[int]) -> None:
    present = membership(*(f"coord-{ordinal}.{DOMAIN}" for ordinal in (2, 0, 1, 10)))
    assert surplus_members(present, 4, replicas) == removed


def test_only_pods_of_the_same_stateful_set_are_removed() -> None:
    others = (f"other-3.{DOMAIN}", "coord-3.coord-members.shop.svc", "zk-3.example.org", "10.0.0.3")
    present = membership(f"coord-1.{DOMAIN}", "coord-2.coord-members", *others)
    assert surplus_members(present, 1, 1) == {1, 2}


@pytest.mark.parametrize(("replicas", "removed"), [(0, set()), (1, {2})])
def test_a_pod_that_advertises_an_ip_address_removes_only_itself(replicas: int, removed: set[int]) -> None:
    assert surplus_members(membership("10.0.0.1", "10.0.0.2", "10.0.0.3"), 2, replicas) == removed


# -- running members ----------------------------------------------------------------------------------------


class PodNames(trio.abc.HostnameResolver):
    async def getaddrinfo(self, host, *arguments):
        return socket.getaddrinfo(HOST, *arguments)

    async def getnameinfo(self, sockaddr, flags):
        raise NotImplementedError  # trio requires this method; these tests do not call it


@asynccontextmanager
async def pods(directory: Path, count: int) -> AsyncIterator[World]:
    trio.socket.set_custom_hostname_resolver(PodNames())
    async with trio.open_nursery() as nursery:
        world = World(directory, nursery, count)
        for ordinal, machine in enumerate(world.machines):
            machine.place = machine.place._replace(host=f"coord-{ordinal}.{DOMAIN}")
        yield world
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, nightly_only(4)])
async def test_after_scaling_to_zero_every_size_has_a_quorum(tmp_path: Path, count: int) -> None:
    """The last pod is dead, and the others are killed before their hooks run. Only pod 0 runs its hook."""
    async with pods(tmp_path, count) as world:
        await world.form(*reversed(range(count)))
        await world.machines[-1].stop()
        async with world.client(0) as zk:
            await zk.create("/last")
        await world.machines[0].member.scale_down(0)
        for machine in world.machines[:-1]:
            await machine.stop()
        for ordinal in range(count - 1):
            world.start(ordinal)
            await world.until_voting(*range(ordinal + 1))
        async with world.client(count - 2) as zk:
            assert await zk.exists("/last")


@pytest.mark.nightly
async def test_nobody_is_removed_while_the_pods_that_remain_lack_a_quorum(tmp_path: Path) -> None:
    async with pods(tmp_path, 3) as world:
        world.machines[1].timings = HURRY._replace(leave_timeout=0.5)
        await world.form(0, 1, 2)
        await world.machines[0].stop()
        with pytest.raises(CannotLeave):
            await world.machines[1].member.scale_down(0)
        world.start(0)
        await world.until_voting(0, 1, 2)


@pytest.mark.slow
async def test_a_pod_that_is_scaled_away_while_it_joins_gets_no_vote(tmp_path: Path) -> None:
    async with pods(tmp_path, 2) as world:
        await world.form(0)
        newcomer = world.machines[1]
        newcomer.timings = HURRY._replace(
            poll_interval=1.0
        )  # so the hook usually runs before the member adds itself
        world.start(1)
        await until(lambda: newcomer.list.members, "the new pod follows the leader")
        await newcomer.member.scale_down(1)
        await until(newcomer.member._removed.is_set, "the new pod ends")
        await world.until_voting(0)


@pytest.mark.slow
async def test_the_hook_of_a_removed_pod_returns_although_pod_0_has_ended(tmp_path: Path) -> None:
    async with pods(tmp_path, 2) as world:
        first, second = world.machines
        second.timings = HURRY._replace(leave_timeout=1.0)
        await world.form(0, 1)
        await first.member.scale_down(0)
        await until(lambda: len(second.list.members) == 1, "the second pod applies its removal")
        await first.stop()
        assert "coord-1" not in await second.member.scale_down(0)
