"""The client logs in with Kerberos, by the rules of docs/design/client.md. Each test has its own KDC."""

import os
import signal
import subprocess
import sys
import time
from contextlib import contextmanager
from math import inf

import pytest
import trio

import coord
from coord.client.connection import mover, tickets
from coord.client.connection.connector import Connector
from coord.console import endpoints
from coord.console.app import open_console
from coord.security.kerberos import KerberosAcceptor, import_gssapi
from coord.security.kerberos_client import KerberosClient, cached_credentials
from coord.security.sasl_settings import KerberosSettings, SaslFailed, SaslSettings
from coord.testing import embedded_ensemble, embedded_server
from recipes import Lock, LockLost
from tests.support.kerberos_realm import BOB, REALM, SERVER, kadmin, kerberos_realm
from tests.support.tools import require_module
from tests.support.waiting import time_limit, until
from tests.unit.console.http_client import browser

pytestmark = pytest.mark.kerberos

AUTH = [("kerberos", SERVER)]


@pytest.fixture(autouse=True)
def kdc(tmp_path):
    require_module("gssapi")
    with kerberos_realm(tmp_path) as process:
        yield process


@pytest.fixture
def sasl(kdc, tmp_path):
    kerberos = KerberosSettings(principal=SERVER, keytab=tmp_path / "server")
    return SaslSettings(kerberos=kerberos, required=True)


@pytest.fixture
async def server(sasl):
    async with embedded_server(sasl=sasl) as running:
        yield running


@pytest.fixture(params=["FILE", "MEMORY"])
def cache(request, kdc, tmp_path, monkeypatch):
    monkeypatch.setenv("KRB5CCNAME", f"{request.param}:{tmp_path}/tickets")


@pytest.fixture
def login_checks(monkeypatch):
    """The answers of `Connector.can_log_in`."""
    answers = []
    can_log_in = Connector.can_log_in

    async def record(*arguments):
        answers.append(await can_log_in(*arguments))
        return answers[-1]

    monkeypatch.setattr(Connector, "can_log_in", record)
    return answers


def connect(server, timeout=60, **options):
    return coord.connect(server.connect_string, auth=AUTH, timeout=timeout, **options)


async def user_of(zk):
    with time_limit("the client is logged in"):
        return next(who.id for who in await zk.who_am_i() if who.scheme == "sasl")


async def run_python(*arguments, status=0, **variables):
    command = [sys.executable, *arguments]
    environment = os.environ | variables
    ran = await trio.run_process(
        command, capture_stdout=True, stderr=subprocess.STDOUT, check=False, env=environment
    )
    assert ran.returncode == status, ran.stdout
    return ran.stdout.decode()


@contextmanager
def without_credentials(directory):
    """Destroy the tickets, and hide the client keytab until the block ends."""
    hidden = (directory / "bob").rename(directory / "hidden")
    (directory / "tickets").unlink(missing_ok=True)
    yield
    hidden.rename(directory / "bob")


@contextmanager
def suspended(process):
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def failed_logins(directory):
    return (directory / "log").read_text().count("PREAUTH_FAILED")


def make_keytab_stale():
    kadmin("modprinc", "+requires_preauth", BOB)
    kadmin("cpw", "-randkey", BOB)


def limit_tickets(seconds):
    """Let the next tickets last for `seconds`."""
    kadmin("modprinc", "-maxlife", f"{seconds} seconds", BOB)


async def outlive_ticket():
    """Cache a ticket, and wait until it has expired. Later tickets last as usual."""
    limit_tickets(2)
    KerberosClient("localhost", SERVER)
    expires_by = time.time() + 3
    limit_tickets(3600)
    await until(lambda: time.time() > expires_by)


def rotate_server_key(directory):
    """Replace the server's key, and return its new keytab, which the server does not have yet."""
    kadmin("ktadd", "-k", str(directory / "new"), SERVER)
    (directory / "tickets").unlink()
    return directory / "new"


async def reconnect_with_lock(server, zk):
    async with Lock(zk, "/lock"):
        server.drop_connections()
        await trio.sleep_forever()


# -- logging in ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("host", "name"),
    [("localhost", "zookeeper"), ("LOCALHOST", f"zookeeper/_HOST@{REALM}"), ("127.0.0.1", SERVER)],
)
async def test_the_value_names_the_server(server, host, name):
    async with coord.connect(f"{host}:{server.port}", auth=[("kerberos", name)]) as zk:
        assert await user_of(zk) == BOB


async def test_many_clients_start_at_once(server):
    users = []

    async def take_lock():
        async with connect(server, default_acl=coord.CREATOR_ACL) as zk, Lock(zk, "/lock"):
            users.append(await user_of(zk))

    async with trio.open_nursery() as nursery:
        for _ in range(30):
            nursery.start_soon(take_lock)
    assert users == [BOB] * 30


async def test_a_refused_first_login_is_final(server):
    kadmin("cpw", "-randkey", SERVER)
    with pytest.raises(coord.AuthFailed):
        async with connect(server):
            pass


async def test_a_server_without_kerberos_is_refused():
    async with embedded_server() as plain:
        with pytest.raises(coord.AuthFailed):
            async with connect(plain):
                pass


@pytest.mark.parametrize("damage", [lambda proof: b"", lambda proof: proof[:-1] + bytes([proof[-1] ^ 1])])
def test_the_server_must_prove_its_identity(sasl, damage):
    client = KerberosClient("localhost", "zookeeper")
    proof = KerberosAcceptor(sasl.kerberos).exchange().step(client.step(b""))
    with pytest.raises(SaslFailed):
        client.step(damage(proof))


def test_a_password_cannot_be_combined_with_kerberos():
    with pytest.raises(coord.BadArguments, match="only one"):
        coord.connect("localhost", auth=AUTH, sasl=("bob", "secret"))


async def test_threads_and_asyncio(server):
    program = f"""
import asyncio, coord.aio, coord.blocking
async def main():
    async with coord.aio.connect({server.connect_string!r}, auth={AUTH}) as zk:
        print(await zk.who_am_i())
asyncio.run(main())
print(coord.blocking.LazyClient({server.connect_string!r}, auth={AUTH}).who_am_i())
"""
    assert (await run_python("-c", program)).count(BOB) == 2


async def test_commands(server):
    command = "-m", "coord", "--server", server.connect_string, "--timeout", "60"
    auth = f"kerberos:{SERVER}"
    nested = sys.executable, *command, "whoami"
    assert BOB in await run_python(*command, "--auth", auth, "lock", "/lock", "--", *nested)
    await run_python(*command, "bench", "--clients", "2", "--requests", "20", COORD_AUTH=auth)


async def test_other_clients_import_nothing_for_kerberos():
    program = "import coord, sys; coord.connect('localhost', sasl=('bob', 'secret')); print(*sys.modules)"
    modules = set((await run_python("-c", program)).split())
    assert not modules & {"gssapi", tickets.__name__, KerberosClient.__module__}


# -- a refused ticket ---------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "options", [{"required": True}, {"allow_failed_clients": True}, {"allow_failed_clients": False}]
)
async def test_a_later_refusal_ends_only_the_session(sasl, tmp_path, caplog, options):
    settings = SaslSettings(kerberos=sasl.kerberos, **options)
    async with embedded_server(sasl=settings) as server, connect(server) as zk:
        first_session = zk.session.id
        keytab = rotate_server_key(tmp_path)
        with pytest.raises(LockLost), time_limit("the lock is lost"):
            await reconnect_with_lock(server, zk)
        assert zk.session.state.value is coord.SessionState.EXPIRED
        assert "the Kerberos login has failed" in caplog.text
        await until(lambda: "refused" in zk.session.outage)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(zk.create, "/waiting")
            await until(lambda: "still trying" in caplog.text)
            keytab.replace(tmp_path / "server")
        assert await user_of(zk) == BOB
        assert zk.session.id != first_session


async def test_threads_and_asyncio_outlive_a_refusal(server, tmp_path):
    program = f"""
import asyncio, coord.aio, coord.blocking
async def main():
    async with coord.aio.connect({server.connect_string!r}, auth={AUTH}) as zk:
        with coord.blocking.connect({server.connect_string!r}, auth={AUTH}) as other:
            open({str(tmp_path / "ready")!r}, "w").close()
            while not all("refused" in client.session.outage for client in (zk, other)):
                await asyncio.sleep(0.01)
            open({str(tmp_path / "refused")!r}, "w").close()
            print(await zk.who_am_i(), other.who_am_i())
asyncio.run(main())
"""

    async def refuse_for_a_while():
        await until((tmp_path / "ready").exists)
        keytab = rotate_server_key(tmp_path)
        server.drop_connections()
        await until((tmp_path / "refused").exists)
        keytab.replace(tmp_path / "server")

    with time_limit("both clients are logged in again"):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(refuse_for_a_while)
            assert (await run_python("-c", program)).count(BOB) == 2


@pytest.mark.parametrize("user", [BOB, f"second@{REALM}"])
async def test_a_refused_ticket_in_a_memory_cache_is_replaced(server, tmp_path, monkeypatch, user):
    monkeypatch.setenv("KRB5CCNAME", f"MEMORY:{tmp_path}")
    kadmin("addprinc", "-randkey", f"second@{REALM}")
    kadmin("ktadd", "-k", str(tmp_path / "bob"), f"second@{REALM}")
    gssapi = import_gssapi()
    name = gssapi.Name(user, gssapi.NameType.kerberos_principal)
    assert gssapi.Credentials(name=name, usage="initiate").lifetime
    async with connect(server) as zk:
        kadmin("ktadd", "-k", str(tmp_path / "new"), SERVER)
        (tmp_path / "new").replace(tmp_path / "server")
        with pytest.raises(LockLost), time_limit("the lock is lost"):
            await reconnect_with_lock(server, zk)
        with time_limit("the client is logged in again"):
            assert await user_of(zk) == user


async def test_other_refused_credentials_stay_final(server):
    async with connect(server) as zk:
        with pytest.raises(coord.AuthFailed):
            await zk.add_auth("unknown", "secret")
        assert zk.session.state.value is coord.SessionState.AUTH_FAILED


async def test_a_ticket_may_expire_during_the_handshake(sasl):
    limit_tickets(2)
    client = KerberosClient("localhost", SERVER)
    expires_by = time.time() + 3
    exchange = KerberosAcceptor(sasl.kerberos).exchange()
    await until(lambda: time.time() > expires_by)
    token = b""
    while (response := client.step(token)) is not None:
        token = exchange.step(response) or b""
    assert exchange.user == BOB


# -- without a ticket ---------------------------------------------------------------------------------


async def test_a_client_without_a_ticket_lets_its_session_expire(server, tmp_path):
    async with connect(server, timeout=4) as zk:
        session = zk.session.id
        with without_credentials(tmp_path):
            server.drop_connections()
            await until(lambda: session not in server.sessions())
            assert not server.sessions()


async def test_a_timely_ticket_saves_the_lock(server, tmp_path):
    async with connect(server) as zk, Lock(zk, "/lock"):
        with without_credentials(tmp_path):
            server.drop_connections()
            await until(lambda: f"no Kerberos ticket for {SERVER}: No Kerberos cred" in zk.session.outage)
        assert await user_of(zk) == BOB


async def test_a_silent_kdc_fails_only_the_attempts(server, kdc, tmp_path):
    async with connect(server, connect_timeout=1) as zk, Lock(zk, "/lock"):
        (tmp_path / "tickets").unlink()
        with suspended(kdc):
            server.drop_connections()
            await until(lambda: "no Kerberos ticket in time" in zk.session.outage)
        assert await user_of(zk) == BOB


async def test_a_valid_ticket_needs_no_kdc(kdc, cache):
    limit_tickets(25)  # with a keytab, the library would renew such a ticket at each use
    login = tickets.Tickets(SERVER)
    await login.prepare("localhost")
    with suspended(kdc), trio.fail_after(10):
        await login.prepare("localhost")


async def test_the_keytab_renews_a_ticket_before_it_expires(cache, monkeypatch):
    monkeypatch.setattr(tickets, "SLOW_KDC_SECONDS", inf)
    limit_tickets(25)
    login = tickets.Tickets(SERVER)
    await login.prepare("localhost")
    limit_tickets(3600)
    await login.prepare("localhost")
    assert cached_credentials().lifetime > 25


async def test_a_first_login_waits_for_its_renewal(kdc):
    limit_tickets(25)
    await tickets.Tickets(SERVER).prepare("localhost")
    with suspended(kdc), trio.move_on_after(5 * tickets.SLOW_KDC_SECONDS) as waiting:
        await tickets.Tickets(SERVER).prepare("localhost")
    assert waiting.cancelled_caught


async def test_the_keytab_renews_an_expired_ticket(server, cache):
    await outlive_ticket()
    async with connect(server, start_timeout=30) as zk:
        assert await user_of(zk) == BOB


async def test_the_console_shows_why_a_ticket_is_missing(server, tmp_path, monkeypatch):
    monkeypatch.setattr(endpoints, "REQUEST_TIMEOUT_SECONDS", 2)
    async with open_console(server.connect_string, auth=tuple(AUTH)) as app, browser(app) as page:
        with without_credentials(tmp_path):
            answer = await page.get("api/children?path=/")
        assert "no Kerberos ticket for" in answer.json()["error"]["message"]


async def test_a_silent_kdc_costs_one_thread(kdc):
    login = tickets.Tickets(SERVER)
    threads = set(sys._current_frames())
    with suspended(kdc):
        for _ in range(len(threads) + 10):  # trio reuses idle threads first
            with pytest.raises(trio.TooSlowError), trio.fail_after(0.01):
                await login.prepare("localhost")
        assert len(set(sys._current_frames()) - threads) <= 1
    await login.prepare("localhost")


@pytest.mark.parametrize("unknown", ["127.0.0.1", "localhost"])
async def test_a_move_needs_tickets_for_both_servers(sasl, tmp_path, monkeypatch, login_checks, unknown):
    monkeypatch.setattr(mover, "STABLE_SECONDS", 0.1)
    monkeypatch.setattr(mover, "PAUSE_SECONDS_MAX", 0.2)
    kadmin("addprinc", "-randkey", "zookeeper/127.0.0.1")
    async with embedded_ensemble(sasl=sasl) as ensemble:
        near, far = (member for member in ensemble.members if not member.leads)
        await near.stop()
        hosts = [f"127.0.0.1:{near.port}", f"localhost:{far.port}"]
        auth = [("kerberos", "zookeeper/_HOST")]
        async with coord.connect(hosts, prefer=hosts[0], auth=auth, timeout=60) as zk, Lock(zk, "/lock"):
            kadmin("delprinc", "-force", f"zookeeper/{unknown}")
            (tmp_path / "tickets").unlink()
            await near.start()
            await until(lambda: len(login_checks) >= 2)
            assert not any(login_checks)
            assert zk.session.server == hosts[1]


async def test_a_client_moves_once_it_has_a_ticket(sasl, tmp_path, monkeypatch, login_checks):
    monkeypatch.setattr(mover, "STABLE_SECONDS", 0.1)
    monkeypatch.setattr(mover, "PAUSE_SECONDS_MAX", 0.2)
    async with embedded_ensemble(sasl=sasl) as ensemble:
        near = next(member for member in ensemble.members if not member.leads)
        await near.stop()
        async with connect(ensemble, prefer=near.connect_string) as zk, Lock(zk, "/lock"):
            with without_credentials(tmp_path):
                await near.start()
                await until(lambda: login_checks)
                assert await user_of(zk) == BOB
            await until(lambda: zk.session.server == near.connect_string)


async def test_a_reader_leaves_a_read_only_server_only_with_a_ticket(sasl, tmp_path, login_checks):
    async with embedded_ensemble(sasl=sasl, read_only_mode_enabled=True) as ensemble:
        isolated, *others = ensemble.members
        ensemble.partition(isolated)
        for member in others:
            await member.stop()
        async with connect(ensemble, read_only=True) as zk:
            with without_credentials(tmp_path):
                for member in others:
                    await member.start()
                await until(lambda: login_checks)
                assert await user_of(zk) == BOB
                assert zk.session.state.value is coord.SessionState.CONNECTED_READ_ONLY
            await until(lambda: zk.session.state.value is coord.SessionState.CONNECTED)


# -- a stale keytab -----------------------------------------------------------------------------------


async def test_a_refusal_starts_the_pause_even_if_it_arrives_late(kdc, tmp_path, monkeypatch):
    monkeypatch.setattr(tickets, "REFUSAL_SECONDS_FIRST", 600)
    make_keytab_stale()
    login = tickets.Tickets(SERVER)
    with suspended(kdc), pytest.raises(trio.TooSlowError), trio.fail_after(0.2):
        await login.prepare("localhost")
    for host in "localhost", "127.0.0.1", "localhost":
        with pytest.raises(coord.ConnectionLost, match="replace the client keytab"):
            await login.prepare(host)
    assert failed_logins(tmp_path) == 1


async def test_an_expired_ticket_does_not_prevent_the_pause(cache, tmp_path, monkeypatch):
    monkeypatch.setattr(tickets, "REFUSAL_SECONDS_FIRST", 600)
    await outlive_ticket()
    make_keytab_stale()
    login = tickets.Tickets(SERVER)
    for _ in range(5):
        with pytest.raises(coord.ConnectionLost, match=r"expired.*replace the client keytab"):
            await login.prepare("localhost")
    assert failed_logins(tmp_path) <= 2


@pytest.mark.parametrize("has_stale_keytab", [False, True])
async def test_kinit_takes_effect_at_once(tmp_path, monkeypatch, has_stale_keytab):
    monkeypatch.setattr(tickets, "REFUSAL_SECONDS_FIRST", 600)
    await outlive_ticket()
    make_keytab_stale()
    if not has_stale_keytab:
        (tmp_path / "bob").unlink()
    login = tickets.Tickets(SERVER)
    with pytest.raises(coord.ConnectionLost, match="expired"):
        await login.prepare("localhost")
    kadmin("ktadd", "-k", str(tmp_path / "new"), BOB)
    await trio.run_process(["kinit", "-kt", tmp_path / "new", BOB])
    await login.prepare("localhost")


async def test_a_new_keytab_is_used_after_the_pause(server, tmp_path, monkeypatch):
    monkeypatch.setattr(tickets, "REFUSAL_SECONDS_FIRST", 0.5)
    async with connect(server) as zk, Lock(zk, "/lock"):
        make_keytab_stale()
        (tmp_path / "tickets").unlink()
        server.drop_connections()
        await until(lambda: "replace the client keytab" in zk.session.outage)
        kadmin("ktadd", "-k", str(tmp_path / "bob"), BOB)
        assert await user_of(zk) == BOB


# -- the cleanup process ------------------------------------------------------------------------------


@pytest.mark.parametrize("variables", [{"KRB5CCNAME": "MEMORY:app"}, {"KRB5_CLIENT_KTNAME": "/missing"}])
async def test_the_cleanup_process_logs_in(sasl, variables):
    async with embedded_server(sasl=sasl, max_session_timeout=3600) as server, connect(server) as zk:
        program = f"""
import os, coord.blocking
options = dict(auth={AUTH}, timeout=3600, end_with_process="always")
with coord.blocking.connect({server.connect_string!r}, **options) as zk:
    zk.create("/crashed", ephemeral=True)
    os.kill(os.getpid(), 9)
"""
        await run_python("-c", program, status=-signal.SIGKILL, **variables)
        await until(lambda: server.sessions() == (zk.session.id,))
