"""The cleanup process reaches every server that the program could reach, also after a failure."""

from __future__ import annotations

import shutil
import signal
import socket

import pytest
import trio

from coord import TlsSettings, blocking
from tests.integration.cleanup.programs import LONG_SESSIONS, TIMEOUT, stop
from tests.support.certificates import Authority
from tests.support.ensemble.processes import EnsembleProcesses
from tests.support.servers import HOST, Implementation, ServerProcess, free_port
from tests.support.waiting import WAIT_SECONDS, until, wait_until

pytestmark = pytest.mark.slow

FLAVORS = [Implementation.COORD, pytest.param(Implementation.ZOOKEEPER, marks=pytest.mark.java)]


def kill_and_check(programs, holder, hosts, **options):
    with blocking.connect(hosts, **options) as zk:
        assert zk.exists("/a")
        holder.kill()
        programs.wait_for_cleanup()
        assert not zk.exists("/a")


@pytest.mark.parametrize("flavor", FLAVORS)
def test_a_server_that_is_down_at_the_crash_closes_the_session_later(flavor, programs, tmp_path):
    with ServerProcess(tmp_path / "server", LONG_SESSIONS, implementation=flavor) as server:
        holder = programs.start(server.hosts, "hold('/a'); hold('/kept', end_with_process=False)")
        server.kill()
        holder.kill()
        server.start()
        programs.wait_for_cleanup()
        with blocking.connect(server.hosts) as zk:
            assert sorted(zk.children("/")) == ["kept", "zookeeper"]


def test_it_retries_if_a_connection_gets_no_answer(programs, tmp_path):
    """Apache ZooKeeper neither answers nor closes a connection that arrives while it starts."""
    with ServerProcess(tmp_path / "server", LONG_SESSIONS) as server:
        holder = programs.start(server.hosts, "hold('/a')")
        server.kill()
        holder.kill()
        with socket.create_server((HOST, server.port)) as listener:
            listener.settimeout(WAIT_SECONDS)
            unanswered, _ = listener.accept()
        with unanswered:
            server.start()
            programs.wait_for_cleanup()
        with blocking.connect(server.hosts) as zk:
            assert not zk.exists("/a")


def test_without_a_server_the_process_exits_after_the_session_timeout(programs, tmp_path):
    with ServerProcess(tmp_path / "server", LONG_SESSIONS) as server:
        holder = programs.start(server.hosts, "blocking.connect(hosts, **OPTIONS | {'timeout': 1}).start()")
        assert programs.cleanup_process()
        server.kill()
        holder.kill()
        programs.wait_for_cleanup()


def test_a_session_that_its_client_could_not_close_ends_with_the_process(programs, tmp_path):
    with ServerProcess(tmp_path / "server", LONG_SESSIONS) as server:
        holder = programs.start(server.hosts, "zk = hold('/a')")
        server.kill()
        holder.run("zk.close()")
        server.start()
        holder.run("hold('/b')")
        kill_and_check(programs, holder, server.hosts)


def test_the_session_that_replaces_an_expired_one_is_closed(programs, tmp_path):
    """The server limits only the first session to a short timeout."""
    with ServerProcess(tmp_path / "server", {"maxSessionTimeout": "4000"}) as server:
        holder = programs.start(server.hosts, "zk = hold('/first'); first = zk.session.id")
        stop(holder.process.pid)
        with blocking.connect(server.hosts) as zk:
            wait_until(lambda: not zk.exists("/first"), "the session of the stopped process expires")
        server.config |= LONG_SESSIONS
        server.restart()
        holder.process.send_signal(signal.SIGCONT)
        wait_until(lambda: holder.evaluate("zk.session.id not in (0, first)"))
        assert holder.evaluate("zk.session.timeout") == TIMEOUT
        holder.run("zk.create('/a', ephemeral=True)")
        kill_and_check(programs, holder, server.hosts)


def test_it_follows_new_hosts(programs, tmp_path):
    """The server moves while the program is dead, so only `set_hosts` can have named the new port."""
    with ServerProcess(tmp_path / "server", LONG_SESSIONS) as server:
        holder = programs.start(server.hosts, "zk = hold('/a')")
        server.kill()
        server.port = free_port()
        server.hosts = f"{HOST}:{server.port}"
        server.config["clientPort"] = str(server.port)
        holder.run(f"zk.set_hosts({server.hosts!r})")
        holder.kill()
        server.start()
        programs.wait_for_cleanup()
        with blocking.connect(server.hosts) as zk:
            assert not zk.exists("/a")


def test_mutual_tls_with_relative_paths(programs, tmp_path):
    authority, port = Authority(tmp_path), free_port()
    config = authority.secure_port_config(HOST, port)
    certificate = authority.issue()
    with ServerProcess(tmp_path / "server", LONG_SESSIONS | config, implementation=Implementation.COORD):
        tls = f"coord.TlsSettings.from_files(ca={authority.file.name!r}, cert={certificate.name!r})"
        holder = programs.start(f"{HOST}:{port}", f"hold('/a', tls={tls})")
        kill_and_check(
            programs,
            holder,
            f"{HOST}:{port}",
            tls=TlsSettings.from_files(ca=authority.file, cert=certificate),
        )


@pytest.mark.parametrize("flavor", FLAVORS)
def test_a_server_that_requires_sasl(flavor, programs, tmp_path):
    jaas = tmp_path / "jaas.conf"
    jaas.write_text('Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_ann="pw"; };')
    config = {"authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"}
    properties = {"java.security.auth.login.config": str(jaas)}
    config |= LONG_SESSIONS | {"sessionRequireClientSASLAuth": "true"}
    with ServerProcess(tmp_path / "server", config, implementation=flavor, properties=properties) as server:
        holder = programs.start(server.hosts, "hold('/a', sasl=('ann', 'pw'))")
        kill_and_check(programs, holder, server.hosts, sasl=("ann", "pw"))


def test_it_follows_added_credentials(programs, tmp_path):
    config = LONG_SESSIONS | {"enforce.auth.enabled": "true", "enforce.auth.schemes": "digest"}
    with ServerProcess(tmp_path / "server", config, implementation=Implementation.COORD) as server:
        code = """
            zk = blocking.connect(hosts, **OPTIONS).start()
            zk.add_auth("digest", "ann:secret")
            zk.create("/a", ephemeral=True)
        """
        kill_and_check(
            programs, programs.start(server.hosts, code), server.hosts, auth=[("digest", "ann:secret")]
        )


@pytest.mark.nightly
def test_it_does_not_start_a_local_server(programs, tmp_path):
    directory = tmp_path / "data"
    holder = programs.start(
        f"local:{directory}", "blocking.connect(hosts, **OPTIONS | {'timeout': 4}).start()"
    )
    stop(holder.process.pid)
    shutil.rmtree(directory)
    wait_until(lambda: not programs.processes(b"local_server"), "the server exits")
    holder.kill()
    programs.wait_for_cleanup()
    assert not directory.exists()


@pytest.mark.nightly
async def test_a_lagging_member_closes_the_session_of_a_dead_member(programs, tmp_path):
    async with EnsembleProcesses(tmp_path / "ensemble", config=LONG_SESSIONS, proxied=True) as ensemble:
        leader = await ensemble.leader()
        first, lagging = ensemble.followers(leader)
        ensemble.proxy.delay(leader, lagging, 1.0)
        code = f"zk = hold('/a'); zk.set_hosts({ensemble.hosts(first, lagging)!r})"
        holder = await trio.to_thread.run_sync(programs.start, ensemble.hosts(first), code)
        ensemble.kill(first)
        holder.kill()
        async with ensemble.connect(leader) as zk:

            async def is_closed():
                return not await zk.exists("/a")

            await until(is_closed)
        await trio.to_thread.run_sync(programs.wait_for_cleanup)
