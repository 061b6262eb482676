"""Tests the routes and access checks of the HTTP ports, and that the server survives their failures."""

from __future__ import annotations

import json
import socket
import ssl
import sys
import threading
from collections.abc import Mapping
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection, IncompleteRead
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import httpx2
import pytest
import trio
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from starlette.requests import Request as Asked

import coord
from coord.config import Config
from coord.config.settings import AdminSettings, MetricsSettings
from coord.errors import how_to_install
from coord.operating.admin.app import admin_app, metrics_app
from coord.operating.admin.commands import COMMANDS
from coord.operating.admin.origins import why_changes_are_refused, why_refused
from coord.operating.admin.ports import run_admin_ports
from coord.operating.admin.snapshot import SnapshotCommand, reaches_client_port
from coord.operating.hooks import backups_of, server_with_hooks, view_of
from coord.operating.monitoring.certificate_monitor import CertificateMonitor
from coord.security.certificates import subject_of
from coord.security.tls_settings import ClientAuth, TlsSettings
from tests.support.certificates import Authority
from tests.support.servers import HOST, free_port
from tests.support.waiting import WAIT_SECONDS, until
from tests.unit.operating.admin_ports import ADMIN, opened
from tests.unit.operating.fake_view import FakeView


async def test_commands_metrics_and_probes(caplog: pytest.LogCaptureFixture) -> None:
    view = FakeView(watched_paths={"/a": [7]})
    async with opened(caplog, Config(admin_enable_server=True, admin=ADMIN), view) as port:
        listed = await port.get("/commands")
        assert listed.text.startswith('<a href="/commands/configuration">configuration</a>\n<br/>\n')
        watches = await port.get("/commands/wchp?x=1")
        assert watches.headers["content-type"] == "application/json"
        assert json.loads(watches.text)["path_to_session_ids"] == {"/a": [7]}
        assert '"error" : null\n' in watches.text
        mask = json.loads((await port.get("/commands/stmk?traceMask=5&traceMask=6")).text)
        assert mask["tracemask"] == 5
        assert "znode_count 8\n" in (await port.get("/metrics")).text
        only = (await port.get("/metrics?name[]=znode_count&name[]=fsynctime_sum")).text
        assert [line.split()[2] for line in only.splitlines() if line.startswith("# TYPE")] == [
            "znode_count",
            "fsynctime",
        ]
        assert (await port.get("/live"))[:2] == (200, "ok\n")
        assert (await port.get("/ready"))[:2] == (200, "ok\n")
        view.is_draining = True
        assert (await port.get("/ready"))[:2] == (503, "the server is shutting down\n")
        assert (await port.get("/nothing")).status == 404


@pytest.mark.parametrize("lifetimes", [(1, 3, 2), (1, 3, 3)])
async def test_the_metrics_show_the_latest_crl_of_a_ca(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, lifetimes: tuple[int, ...]
) -> None:
    authority = Authority(tmp_path)
    now = datetime.now(UTC).replace(microsecond=0)
    for days in lifetimes:
        authority.revoke(begins=now, ends=now + timedelta(days=days))
    config = Config(secure_client_port=0, tls=authority.server_settings(check_revoked=True))
    view = FakeView(certificates=CertificateMonitor(config).in_use())
    expected = {
        "crl_expiration_timestamp_seconds": now.timestamp() + 3 * 86400,
        "crl_lifetime_seconds": 3 * 86400,
    }
    async with opened(caplog, Config(admin_enable_server=True, admin=ADMIN), view) as port:
        for name, value in expected.items():
            _, _, sample = (await port.get(f"/metrics?name[]={name}")).text.splitlines()
            assert sample.startswith(f'{name}{{file="{authority.file}",subject="')
            assert sample.endswith(f'used_for="clients"}} {value:.0f}')
            assert sample in (await port.get("/metrics")).text


async def test_without_a_server_the_port_says_so(caplog: pytest.LogCaptureFixture) -> None:
    async with opened(caplog, Config(admin_enable_server=True, admin=ADMIN), None) as port:
        assert (await port.get("/live")).status == 200
        assert (await port.get("/ready")).status == 503
        assert (await port.get("/metrics")).status == 503
        assert "not currently serving" in (await port.get("/commands/stat")).text


async def test_a_fault_is_logged_and_the_port_stays_open(caplog: pytest.LogCaptureFixture) -> None:
    view = FakeView()
    del view.stats
    async with opened(caplog, Config(admin_enable_server=True, admin=ADMIN), view) as port:
        assert (await port.get("/metrics")).status == 500
        await until(lambda: "AttributeError" in caplog.text)  # it is logged after the answer
        assert (await port.get("/live")).status == 200


class SickDisk(FakeView):
    """A server whose disk answers nothing until `recovers` is set."""

    recovers = threading.Event()

    def __getattribute__(self, name: str) -> Any:
        if name == "disk_bytes":
            SickDisk.recovers.wait()
        return super().__getattribute__(name)


async def test_a_hanging_disk_blocks_no_other_request(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("coord.operating.admin.app.SLOW_SECONDS", 0.1)
    async with opened(caplog, Config(admin_enable_server=True, admin=ADMIN), SickDisk()) as port:
        for _ in range(3):  # more than there are threads
            assert "timed out" in (await port.get("/commands/dirs")).text
        assert json.loads((await port.get("/commands/mntr")).text)["error"] is None
        SickDisk.recovers.set()


async def test_the_port_speaks_https_with_certificates(
    caplog: pytest.LogCaptureFixture, tmp_path: Path
) -> None:
    authority = Authority(tmp_path)
    tls = authority.server_settings(HOST, client_auth=ClientAuth.NONE)
    admin = AdminSettings(port=0, tls=tls)
    async with opened(caplog, Config(admin_enable_server=True, admin=admin), FakeView()) as port:
        assert (await port.get("/live")).status == 200
        context = ssl.create_default_context(cafile=authority.file)
        url = f"https://{port.address}/live"
        reply = await trio.to_thread.run_sync(lambda: urlopen(url, context=context).read())
        assert reply == b"ok\n"


async def test_cross_origin_requests_are_refused(caplog: pytest.LogCaptureFixture) -> None:
    async with opened(caplog, Config(admin_enable_server=True, admin=ADMIN), FakeView()) as port:
        assert (await port.get("/metrics", Host="evil.example:8080")).status == 403
        assert (await port.get("/commands/srst", **{"Sec-Fetch-Site": "cross-site"})).status == 403
        assert (await port.get("/commands/srst")).status == 200


@pytest.mark.parametrize(
    ("headers", "changes", "refused"),
    [
        ({"host": "localhost:8080"}, True, False),
        ({"host": "[::1]:8080"}, True, False),
        ({"host": "127.0.0.1.evil.example"}, False, True),
        ({}, True, False),
        ({"host": "localhost", "origin": "http://localhost"}, True, False),
        ({"host": "localhost", "origin": "http://localhost:3000"}, True, True),
        ({"host": "localhost", "origin": "null"}, True, True),
        ({"host": "localhost", "origin": "https://grafana.example"}, False, False),
        ({"host": "localhost", "sec-fetch-site": "same-site"}, True, True),
    ],
)
def test_requests_from_foreign_origins_are_refused(
    headers: dict[str, str], changes: bool, refused: bool
) -> None:
    found = why_refused(headers, only_local=True) or (changes and why_changes_are_refused(headers))
    assert bool(found) == refused


PROMETHEUS = {
    "user-agent": "Prometheus/3.5.0",
    "accept": "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.1",
    "accept-encoding": "gzip",
    "x-prometheus-scrape-timeout-seconds": "10",
}


@pytest.mark.parametrize(
    ("host", "refused"),
    [
        ("evil.example:8080", True),
        ("evil.zk1.example.org", True),
        ("10.0.0.7:8080", False),
        ("[fd00::7]:8080", False),
        ("localhost:8080", False),
        ("ZK1.example.org:8080", False),
        ("zk1:8080", False),  # nobody can own a name without a dot
        ("", True),
    ],
)
def test_a_port_for_all_machines_is_closed_to_browsers_under_foreign_names(host: str, refused: bool) -> None:
    """An attacker's domain may resolve to this machine, which would let their pages read the responses."""
    for sent in (
        {"user-agent": "Mozilla/5.0"},
        {"referer": f"http://{host}/"},
        {"accept-language": "de"},
        {"sec-fetch-site": "none"},
    ):
        found = why_refused({"host": host, **sent}, only_local=False, names=["zk1.example.org"])
        assert bool(found) == refused
    assert not why_refused({"host": host, **PROMETHEUS}, only_local=False)


async def test_browsers_under_foreign_names_read_nothing() -> None:
    names = ["zk1.example.org"]
    apps = admin_app(ADMIN, FakeView, only_local=False, names=names), metrics_app(FakeView, names)
    for app, path in (apps[0], "/commands/connections"), (apps[0], "/metrics"), (apps[1], "/metrics"):
        transport = httpx2.ASGITransport(app)
        async with httpx2.AsyncClient(transport=transport, base_url="http://evil.example:8080") as program:
            assert (await program.get(path)).status_code == 200
            browser = {"user-agent": "Mozilla/5.0"}
            assert (await program.get(path, headers=browser)).status_code == 403
            own = {**browser, "host": "zk1.example.org:8080"}
            assert (await program.get(path, headers=own)).status_code == 200


PRIVATE_COMMANDS = {
    "connections": "cons",
    "connection_stat_reset": "crst",
    "dump": "dump",
    "set_trace_mask": "stmk",
    "stat_reset": "srst",
    "stats": "stat",
    "watches": "wchc",
    "watches_by_path": "wchp",
}
OTHER_HOST = "192.0.2.7"


def caller_at(address: str, config: Config) -> httpx2.AsyncClient:
    """Return a client that calls the application directly, and that seems to be at `address`."""
    app = admin_app(ADMIN, lambda: FakeView(config), only_local=False)
    transport = httpx2.ASGITransport(app, client=(address, 50000))
    return httpx2.AsyncClient(transport=transport, base_url="http://zk1:8080")


@pytest.mark.parametrize(("name", "word"), PRIVATE_COMMANDS.items())
async def test_another_host_needs_the_word_of_a_private_command(name: str, word: str) -> None:
    other_words = frozenset(PRIVATE_COMMANDS.values()) - {word}
    for url in f"/commands/{name}", f"/commands/{word}":
        async with caller_at(OTHER_HOST, Config(four_letter_whitelist=other_words)) as caller:
            refusal = await caller.get(url)
            assert refusal.status_code == 403
            assert refusal.json().keys() == {"command", "error"}
            assert f"add {word} to 4lw.commands.whitelist" in refusal.json()["error"]
        for allowed in word, "*":
            async with caller_at(OTHER_HOST, Config(four_letter_whitelist=frozenset({allowed}))) as caller:
                assert (await caller.get(url)).status_code == 200


async def test_another_host_may_use_the_probes_the_metrics_and_all_other_commands() -> None:
    names = {command.names[0] for command in COMMANDS.values()} - PRIVATE_COMMANDS.keys()
    async with caller_at(OTHER_HOST, Config()) as caller:
        for url in "/live", "/ready", "/metrics", *(f"/commands/{name}" for name in names):
            assert (await caller.get(url)).status_code == 200, url


@pytest.mark.parametrize("address", ["127.0.0.1", "::1"])
async def test_a_local_caller_may_use_private_commands_unless_it_is_a_proxy(address: str) -> None:
    async with caller_at(address, Config()) as caller:
        for name in PRIVATE_COMMANDS:
            assert (await caller.get(f"/commands/{name}")).status_code == 200
        forwarded = await caller.get("/commands/dump", headers={"x-forwarded-for": OTHER_HOST})
        assert forwarded.status_code == 403


@pytest.mark.parametrize(("client_auth", "status"), [(ClientAuth.NEED, 200), (ClientAuth.NONE, 403)])
async def test_a_verified_certificate_permits_private_commands(
    caplog: pytest.LogCaptureFixture, tmp_path: Path, client_auth: ClientAuth, status: int
) -> None:
    authority = Authority(tmp_path)
    tls = authority.server_settings(HOST, client_auth=client_auth)
    config = Config(admin_enable_server=True, admin=AdminSettings(port=0, tls=tls, https_only=True))
    context = ssl.create_default_context(cafile=authority.file)
    context.load_cert_chain(authority.issue(common_name="ann"))
    async with (
        opened(caplog, config, FakeView(config)) as port,
        httpx2.AsyncClient(verify=context, trust_env=False, timeout=WAIT_SECONDS) as caller,
    ):
        forwarded = {"x-forwarded-for": OTHER_HOST}
        reply = await caller.get(f"https://{port.address}/commands/dump", headers=forwarded)
        assert reply.status_code == status


async def test_the_console_is_opened_for_its_first_visitor(caplog: pytest.LogCaptureFixture) -> None:
    config = Config(client_port=free_port(), client_port_address=HOST, admin_enable_server=True, admin=ADMIN)
    async with trio.open_nursery() as nursery:
        await nursery.start(server_with_hooks(config).run)
        async with opened(caplog, config, FakeView()) as port:
            assert "session opened" not in caplog.text
            assert "<title>coord</title>" in (await port.get("/")).text
            assert (await port.get("/console/api/children?path=/", Host="evil.example")).status == 403
            children = json.loads((await port.get("/console/api/children?path=/")).text)["children"]
            assert [child["name"] for child in children] == ["zookeeper"]
        nursery.cancel_scope.cancel()


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere, the loopback interface has one address")
async def test_the_console_rejects_remote_visitors(caplog: pytest.LogCaptureFixture) -> None:
    """The server would treat a remote visitor's requests as local ones."""

    def status(address: str, source: str, headers: Mapping[str, str]) -> int:
        host, _, number = address.partition(":")
        with closing(HTTPConnection(host, int(number), source_address=(source, 0))) as visitor:
            visitor.request("GET", "/console/api/znode?path=/", headers=dict(headers))
            return visitor.getresponse().status

    config = Config(client_port=free_port(), client_port_address=HOST, admin_enable_server=True, admin=ADMIN)
    async with trio.open_nursery() as nursery:
        await nursery.start(server_with_hooks(config).run)
        async with opened(caplog, config, FakeView()) as port:
            proxy = {"X-Forwarded-For": "10.0.0.7"}
            for source, headers, expected in ((HOST, {}, 200), ("127.0.0.2", {}, 403), (HOST, proxy, 403)):
                found = await trio.to_thread.run_sync(status, port.address, source, headers)
                assert found == expected
        nursery.cancel_scope.cancel()


async def test_a_snapshot_is_for_those_who_may_read_everything(caplog: pytest.LogCaptureFixture) -> None:
    digest = "super:xQJmxLMiHGwaqBvst5y6rkB6HQs="
    config = Config(client_port=0, client_port_address=HOST, super_digest=digest, admin_enable_server=True)
    async with trio.open_nursery() as nursery:
        server = await nursery.start(server_with_hooks(config).run)
        config = replace(config, admin=ADMIN)
        async with opened(caplog, config, view_of(server), server=server) as port:
            assert (await port.get("/commands/snapshot")).status == 401
            assert (await port.get("/commands/snap", Authorization="kerberos x")).status == 401
            found = await port.get("/commands/snapshot", Authorization="ip")
            assert found.status == 200
            assert found.headers["last_zxid"] == f"0x{server.replica.machine.zxid:x}"
            assert found.text.startswith("coord backup 1 ")
            async with coord.connect(f"{HOST}:{server.port}", auth=[("digest", "ann:secret")]) as zk:
                await zk.create("/secret", acl=coord.CREATOR_ACL)
            assert (await port.get("/commands/snapshot", Authorization="digest ben:x")).status == 403
            assert (await port.get("/commands/snapshot", Authorization="digest super:admin")).status == 200
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_connection_can_fetch_several_snapshots(caplog: pytest.LogCaptureFixture) -> None:
    def fetch(address: str) -> None:
        with closing(HTTPConnection(address, timeout=WAIT_SECONDS)) as visitor:
            visitor.connect()
            first = visitor.sock
            for _ in range(3):
                visitor.request("GET", "/commands/snapshot", headers={"Authorization": "ip"})
                reply = visitor.getresponse()
                assert (reply.status, reply.read()[:15]) == (200, b"coord backup 1 ")
                assert visitor.sock is first

    config = Config(client_port=0, client_port_address=HOST, admin_enable_server=True)
    often = replace(config, admin=AdminSettings(port=0, interval_ms=0))
    async with trio.open_nursery() as nursery:
        server = await nursery.start(server_with_hooks(config).run)
        backups_of(server).may_fork = True
        async with opened(caplog, often, view_of(server), server=server) as port:
            await trio.to_thread.run_sync(fetch, port.address)
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_failed_snapshot_is_incomplete_and_logged_without_a_traceback(
    caplog: pytest.LogCaptureFixture,
) -> None:
    def fetch(address: str) -> None:
        with closing(HTTPConnection(address, timeout=WAIT_SECONDS)) as visitor:
            visitor.request("GET", "/commands/snapshot", headers={"Authorization": "ip"})
            with pytest.raises(IncompleteRead):
                visitor.getresponse().read()

    config = Config(client_port=0, client_port_address=HOST, admin_enable_server=True)
    async with trio.open_nursery() as nursery:
        server = await nursery.start(server_with_hooks(config).run)
        assert server.replica.machine.digest
        server.replica.machine.tree.nodes["/"].data = b"flipped"
        async with opened(caplog, replace(config, admin=ADMIN), view_of(server), server=server) as port:
            await trio.to_thread.run_sync(fetch, port.address)
        nursery.cancel_scope.cancel()
    assert "backup aborted" in caplog.messages
    assert not any(record.exc_info for record in caplog.records)


async def test_the_next_snapshot_can_start_after_the_last_chunk(nursery: trio.Nursery) -> None:
    """A client may ask for it at once."""
    server = await nursery.start(server_with_hooks(Config(client_port=0, client_port_address=HOST)).run)
    backups = backups_of(server)
    backups.may_fork = True
    scope = {
        "type": "http",
        "client": (HOST, 5),
        "server": (HOST, 8080),
        "headers": [(b"authorization", b"ip")],
        "query_string": b"",
    }
    in_progress = []

    async def send(message: Mapping[str, Any]) -> None:
        await trio.lowlevel.checkpoint()
        in_progress.append(backups.in_progress)

    reply = await SnapshotCommand(ADMIN, lambda: server).handle(Asked(scope))
    await reply(scope, trio.sleep_forever, send)
    assert (in_progress[0], in_progress[-1]) == (True, False)


async def test_a_proxied_request_has_no_ip_identity(caplog: pytest.LogCaptureFixture) -> None:
    config = Config(client_port=0, client_port_address=HOST, admin_enable_server=True)
    async with trio.open_nursery() as nursery:
        server = await nursery.start(server_with_hooks(config).run)
        async with opened(caplog, replace(config, admin=ADMIN), view_of(server), server=server) as port:
            async with coord.connect(f"{HOST}:{server.port}") as zk:
                await zk.create("/here", acl=[coord.ACL(coord.Perms.ALL, coord.Id("ip", HOST))])
            proxy = {"Authorization": "ip", "X-Forwarded-For": HOST}
            assert (await port.get("/commands/snapshot", **proxy)).status == 403
            assert (await port.get("/commands/snapshot", Authorization="IP")).status == 200
        nursery.cancel_scope.cancel()


async def test_enforced_authentication_applies_to_snapshots(caplog: pytest.LogCaptureFixture) -> None:
    digest = "super:xQJmxLMiHGwaqBvst5y6rkB6HQs="
    for schemes, statuses in (("digest", [401, 200, 200]), ("sasl", [401, 401, 200])):
        config = Config(
            client_port=0,
            client_port_address=HOST,
            super_digest=digest,
            enforced_schemes=frozenset({schemes}),
            admin_enable_server=True,
        )
        async with trio.open_nursery() as nursery:
            server = await nursery.start(server_with_hooks(config).run)
            async with opened(caplog, replace(config, admin=ADMIN), view_of(server), server=server) as port:
                for proof, status in zip(("ip", "digest ann:x", "digest super:admin"), statuses, strict=True):
                    assert (await port.get("/commands/snapshot", Authorization=proof)).status == status
            nursery.cancel_scope.cancel()
        caplog.clear()


@pytest.mark.parametrize(
    ("settings", "place", "has_certificate", "may"),
    [
        ({}, "10.0.0.9", False, True),
        ({"client_port_address": "127.0.0.1"}, "10.0.0.9", False, False),
        ({"client_port_address": "127.0.0.1"}, "127.0.0.1", False, True),
        ({"client_port_address": "127.0.0.1"}, "10.0.0.1", False, True),  # this machine, by its other address
        ({"client_port_address": "10.0.0.1"}, "10.0.0.9", False, True),
        ({"client_port_address": "10.1.0.1"}, "10.0.0.9", False, False),
        ({"client_port": -1, "secure_client_port": 0}, "127.0.0.1", False, False),
        ({"client_port": -1, "secure_client_port": 0}, "10.0.0.9", True, True),
        ({"client_port_address": "127.0.0.1", "secure_client_port": 0}, "10.0.0.9", False, False),
    ],
)
async def test_a_snapshot_is_for_those_who_could_connect(
    settings: dict[str, Any], place: str, has_certificate: bool, may: bool
) -> None:
    config = Config(**{"tls": TlsSettings(), **settings})
    scope: dict[str, Any] = {"client": (place, 5), "server": ("10.0.0.1", 8080), "headers": []}
    assert await reaches_client_port(config, scope, has_certificate=has_certificate) == may


async def test_required_client_certificates_apply_to_snapshots(
    caplog: pytest.LogCaptureFixture, tmp_path: Path
) -> None:
    config = Config(
        client_port=-1,
        secure_client_port=0,
        secure_client_port_address=HOST,
        tls=Authority(tmp_path).server_settings(HOST),
        super_digest="super:xQJmxLMiHGwaqBvst5y6rkB6HQs=",
        admin_enable_server=True,
    )
    async with trio.open_nursery() as nursery:
        server = await nursery.start(server_with_hooks(config).run)
        async with opened(caplog, replace(config, admin=ADMIN), view_of(server), server=server) as port:
            for proof, status in ("ip", 403), ("digest ann:x", 403), ("digest super:admin", 200):
                assert (await port.get("/commands/snapshot", Authorization=proof)).status == status
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("same_authority", "status"), [(True, 200), (False, 401)])
async def test_a_certificate_authenticates_a_snapshot_request(
    caplog: pytest.LogCaptureFixture, tmp_path: Path, same_authority: bool, status: int
) -> None:
    """This requires a CA that the client port trusts. The admin port itself trusts the members' CA."""
    members = Authority(tmp_path, "members")
    ann = members.issue(common_name="ann")
    subject = subject_of(x509.load_pem_x509_certificate(ann.read_bytes()).public_bytes(Encoding.DER))
    clients = members if same_authority else Authority(tmp_path, "clients")
    admin = AdminSettings(port=0, tls=members.server_settings(HOST), https_only=True)
    config = Config(
        client_port=0, client_port_address=HOST, tls=clients.server_settings(HOST), x509_super_user=subject
    )
    context = ssl.create_default_context(cafile=members.file)
    context.load_cert_chain(ann)

    def ask(address: str, scheme: str) -> int:
        request = Request(f"https://{address}/commands/snapshot", headers={"Authorization": scheme})
        try:
            with urlopen(request, context=context) as reply:
                return int(reply.status)
        except HTTPError as refusal:
            with refusal:
                return refusal.code

    async with trio.open_nursery() as nursery:
        server = await nursery.start(server_with_hooks(config).run)
        async with coord.connect(f"{HOST}:{server.port}", auth=[("digest", "ben:secret")]) as zk:
            await zk.create("/secret", acl=coord.CREATOR_ACL)
        config = replace(config, admin_enable_server=True, admin=admin)
        async with opened(caplog, config, view_of(server), server=server) as port:
            assert await trio.to_thread.run_sync(ask, port.address, "ip") == 403
            assert await trio.to_thread.run_sync(ask, port.address, "x509") == status
        nursery.cancel_scope.cancel()


async def test_prometheus_has_a_port_of_its_own(caplog: pytest.LogCaptureFixture) -> None:
    config = Config(metrics=MetricsSettings(address="127.0.0.1", port=0))
    async with opened(caplog, config, FakeView()) as port:
        assert "znode_count 8\n" in (await port.get("/metrics")).text
        assert (await port.get("/commands/stat")).status == 404


async def test_a_port_that_is_taken_is_opened_when_it_is_free(
    caplog: pytest.LogCaptureFixture, autojump_clock: Any
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        config = Config(admin_enable_server=True, admin=AdminSettings(port=other.getsockname()[1]))
        async with opened(caplog, config, FakeView(), says="cannot be opened yet"):
            await trio.sleep(100)
            assert caplog.text.count("cannot be opened yet") == 1
            other.close()
            await until(lambda: "listening for HTTP" in caplog.text, interval=1)


@pytest.mark.parametrize(
    ("missing", "user"),
    [
        ("starlette.applications", "coord.operating.admin.app"),
        ("hypercorn.app_wrappers", "coord.web.http_server"),
    ],
)
async def test_without_the_extra_there_is_a_warning(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch, missing: str, user: str
) -> None:
    monkeypatch.setitem(sys.modules, missing, None)
    monkeypatch.delitem(sys.modules, user, raising=False)
    await run_admin_ports(Config(admin_enable_server=True, admin=ADMIN), FakeView)
    assert [record.message for record in caplog.records] == [
        f"the HTTP port is disabled: {how_to_install('admin')}"
    ]


async def test_without_certificates_there_is_no_https(caplog: pytest.LogCaptureFixture) -> None:
    admin = AdminSettings(port=0, problem="zoo.cfg:3: ssl.quorum.clientAuth: expected need, want, none")
    await run_admin_ports(Config(admin_enable_server=True, admin=admin), FakeView)
    assert "the admin port is disabled because HTTPS cannot be set up: zoo.cfg:3" in caplog.text
