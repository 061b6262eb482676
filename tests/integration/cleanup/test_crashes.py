"""With ``end_with_process="always"``, a session ends with its process, and never earlier."""

from __future__ import annotations

import os
import signal
import socket

import pytest

from coord import SessionHandle, blocking
from tests.integration.cleanup.programs import TIMEOUT, status_of, stop, wait_until_asleep
from tests.support.waiting import WAIT_SECONDS, wait_until
from tests.support.workers import run_workers

pytestmark = pytest.mark.slow

HOLDERS = {
    "threads": """
        with blocking.connect(hosts, **OPTIONS) as zk, blocking.Lock(zk, "/lock"):
            say(), input()
    """,
    "trio": """
        import recipes
        async def main():
            async with coord.connect(hosts, **OPTIONS) as zk, recipes.Lock(zk, "/lock"):
                say(), input()
        trio.run(main)
    """,
    "asyncio": """
        import asyncio
        from coord import aio
        async def main():
            async with aio.connect(hosts, **OPTIONS) as zk, aio.Lock(zk, "/lock"):
                say(), input()
        asyncio.run(main())
    """,
    "lazy": """
        with blocking.Lock(blocking.LazyClient(hosts, **OPTIONS), "/lock"):
            say(), input()
    """,
    "starlette": """
        import asyncio
        from coord.contrib.starlette import lifespan
        from coord import aio
        async def main():
            async with lifespan(hosts, **OPTIONS)(None) as state:
                async with aio.Lock(await state["coord"].connected(), "/lock"):
                    say(), input()
        asyncio.run(main())
    """,
}

DAEMONIZE = """
    def fork(grant):
        if os.fork():
            os._exit(0)
        try:
            grant.ensure()
            say("held")
        except coord.CoordError as error:
            say(type(error).__name__)
        time.sleep(3600)
"""

GUNICORN_APPLICATION = f"""
import os, signal, time
from coord.blocking import LazyClient, Lock

zk = LazyClient(os.environ["HOSTS"], timeout={TIMEOUT}, end_with_process="always")

def post_fork(server, worker):
    zk.create("/worker", ephemeral=True, sequential=True)

def application(environ, start_response):
    signal.signal(signal.SIGABRT, signal.SIG_IGN)  # like a worker that hangs in C code
    with Lock(zk, "/lock"):
        zk.create("/held")
        time.sleep({TIMEOUT})
"""


def acquire_lock(zk):
    with blocking.Lock(zk, "/lock").acquire(timeout=WAIT_SECONDS):
        pass


@pytest.mark.parametrize("flavor", ["threads", "trio", "asyncio"])
def test_observers_and_reprs_do_not_opt_out(flavor, zk, programs):
    holder = programs.start(zk.hosts, "from coord.opentelemetry import OpenTelemetry")
    holder.run("OPTIONS['observer'] = OpenTelemetry()")
    holder.run(HOLDERS[flavor].replace("say()", "repr(zk), repr(zk.session), say()"))
    holder.kill()
    acquire_lock(zk)


@pytest.mark.parametrize("flavor", HOLDERS)
def test_sigkill_frees_the_lock(flavor, zk, programs):
    holder = programs.start(zk.hosts, HOLDERS[flavor])
    assert len(zk.children("/lock")) == 1
    holder.kill()
    acquire_lock(zk)


@pytest.mark.parametrize(
    ("crash", "status"),
    [
        ("import ctypes; ctypes.string_at(0)", -signal.SIGSEGV),
        ("os._exit(7)", 7),
        ("os.killpg(0, signal.SIGKILL)", -signal.SIGKILL),
    ],
    ids=["segfault", "os._exit", "killed group"],
)
def test_a_crash_ends_the_session(crash, status, zk, programs):
    holder = programs.start(zk.hosts, "import resource; resource.setrlimit(resource.RLIMIT_CORE, (0, 0))")
    holder.send(f"hold('/a'); {crash}")
    assert holder.process.wait() == status
    wait_until(lambda: zk.exists("/").cversion == 2, "the znode is created and deleted")


def test_a_worker_that_gunicorn_kills_frees_its_lock(zk, programs, tmp_path):
    (tmp_path / "site_that_hangs.py").write_text(GUNICORN_APPLICATION)
    environment = {"HOSTS": zk.hosts, "TMPDIR": str(tmp_path)}
    with socket.create_server(("127.0.0.1", 0)) as listener, (tmp_path / "log").open("wb") as log:
        command = f"gunicorn --bind=fd://{listener.fileno()} --preload --timeout=5 site_that_hangs".split()
        with (
            run_workers(command, tmp_path, environment, pass_fds=[listener.fileno()], output=log),
            socket.create_connection(listener.getsockname()) as visitor,
        ):
            visitor.sendall(b"GET / HTTP/1.0\r\n\r\n")
            wait_until(lambda: zk.exists("/held"))
            acquire_lock(zk)
    assert "WORKER TIMEOUT" in (tmp_path / "log").read_text()


def test_each_gunicorn_worker_has_a_cleanup_process_until_it_exits(zk, programs, tmp_path):
    (tmp_path / "shop.py").write_text(GUNICORN_APPLICATION)
    command = ["gunicorn", "--bind=unix:socket", "--preload", "--workers=3", "--config=python:shop", "shop"]
    with run_workers(command, tmp_path, {"HOSTS": zk.hosts, "TMPDIR": str(tmp_path)}):
        wait_until(lambda: len(zk.children("/")) == 3)
        wait_until(lambda: len(programs.cleanup_processes()) == 3)
    programs.wait_for_cleanup()
    assert zk.children("/") == []


def test_a_stopped_process_keeps_its_session_until_it_is_killed(zk, programs):
    holder = programs.start(zk.hosts, "hold('/stopped')")
    cleanup = programs.cleanup_process()
    stop(holder.process.pid)
    programs.start(zk.hosts, "hold('/other')").kill()
    wait_until(lambda: programs.cleanup_processes() == [cleanup])
    assert zk.children("/") == ["stopped"]
    holder.kill()
    wait_until(lambda: not zk.children("/"))


def test_a_session_lasts_until_the_last_thread_has_ended(zk, programs):
    holder = programs.start(zk.hosts, "zk = hold('/a')")
    cleanup = programs.cleanup_process()
    holder.send("import ctypes; ctypes.CDLL(None).pthread_exit(None)")
    wait_until(lambda: status_of(holder.process.pid)["State"].startswith("Z"), "the main thread ends")
    wait_until_asleep(cleanup)
    assert zk.exists("/a")
    holder.kill()
    wait_until(lambda: not zk.exists("/a"))


def test_exec_is_not_the_end_of_the_process(zk, programs):
    holder = programs.start(zk.hosts, "hold('/a')")
    cleanup = programs.cleanup_process()
    holder.run("os.execvp('sh', ['sh', '-c', 'echo null; read line'])")
    programs.start(zk.hosts, "hold('/other')").kill()
    wait_until(lambda: programs.cleanup_processes() == [cleanup])
    assert zk.children("/") == ["a"]
    holder.kill()
    wait_until(lambda: not zk.exists("/a"))


def test_after_exec_the_cleanup_process_exits_with_the_session(zk, programs):
    holder = programs.start(zk.hosts, "zk = blocking.connect(hosts, **OPTIONS | {'timeout': 1}).start()")
    holder.run("os.execvp('sh', ['sh', '-c', 'echo null; read line'])")
    programs.wait_for_cleanup()
    assert holder.process.poll() is None


@pytest.mark.parametrize("reveal", ["zk.session.handle", "zk.session.password", "zk.detach()"])
def test_a_session_whose_password_was_read_keeps_its_timeout(reveal, zk, programs):
    """The cleanup process is stopped, so the call cannot depend on an answer."""
    holder = programs.start(zk.hosts, "zk = hold('/revealed'); hold('/other')")
    cleanup = programs.cleanup_process()
    stop(cleanup)
    holder.send(f"{reveal}; os._exit(0)")
    assert holder.process.wait() == 0
    os.kill(cleanup, signal.SIGCONT)
    programs.wait_for_cleanup()
    assert zk.children("/") == ["revealed"]


def test_a_later_record_does_not_undo_the_opt_out(zk, programs):
    code = "zk = hold('/a'); zk.session.handle; zk.set_hosts(hosts); zk.add_auth('digest', 'ann:secret')"
    programs.start(zk.hosts, code).kill()
    programs.wait_for_cleanup()
    assert zk.exists("/a")


def test_a_resumed_session_keeps_its_timeout(zk, programs):
    handle = blocking.connect(zk.hosts, timeout=TIMEOUT).start().detach()
    code = f"hold('/resumed', session=coord.SessionHandle(*{tuple(handle)})); hold('/other')"
    programs.start(zk.hosts, code).kill()
    programs.wait_for_cleanup()
    assert zk.children("/") == ["resumed"]
    with blocking.connect(zk.hosts, session=SessionHandle(*handle)) as resumed:
        assert resumed.session.id == handle.id


def test_a_stale_record_does_not_apply_to_the_next_session_in_its_slot(zk, programs):
    """A resumed session takes a slot, but sends no record that would replace the stale one."""
    code = """
        handle = hold('/detached').detach()
        monotonic = time.monotonic
        time.monotonic = lambda: monotonic() + 2 * OPTIONS['timeout']
        hold('/resumed', session=handle)
    """
    programs.start(zk.hosts, code).kill()
    programs.wait_for_cleanup()
    assert sorted(zk.children("/")) == ["detached", "resumed"]


@pytest.mark.parametrize("flavor", ["threads", "trio", "asyncio", "lazy"])
def test_the_child_of_a_daemonizing_holder_does_not_have_the_lock(flavor, zk, programs):
    holder = programs.start(zk.hosts, DAEMONIZE)
    holder.send(
        HOLDERS[flavor].replace('"/lock"):', '"/lock") as grant:').replace("say(), input()", "fork(grant)")
    )
    assert holder.read() in ("LockLost", "ForkedClient")
    acquire_lock(zk)


def test_a_forked_child_does_not_keep_its_parents_session(zk, programs):
    holder = programs.start(zk.hosts, "hold('/parent')")
    holder.send("if os.fork() == 0: hold('/child'); say(os.getpid()); time.sleep(3600)")
    child = holder.read()
    assert len(programs.cleanup_processes()) == 2
    holder.kill()
    wait_until(lambda: len(programs.cleanup_processes()) == 1)
    assert zk.children("/") == ["child"]
    os.kill(child, signal.SIGKILL)
    wait_until(lambda: not zk.children("/"))


@pytest.mark.parametrize("fork", ["os.fork", "__import__('ctypes').PyDLL(None).fork"], ids=["os", "as uWSGI"])
def test_a_forked_child_closes_only_its_own_session(fork, zk, programs):
    holder = programs.start(zk.hosts, "hold('/parent')")
    cleanup = programs.cleanup_process()
    # Without the fork handlers, the child hangs in the interpreter if another thread has asked for the GIL.
    wait_until_asleep(holder.process.pid)
    holder.run(f"""
        if (child := {fork}()) == 0:
            hold('/child')
            os._exit(0)
        assert os.waitpid(child, 0)[1] == 0
    """)
    wait_until(lambda: programs.cleanup_processes() == [cleanup])
    assert zk.children("/") == ["parent"]
    holder.kill()
    wait_until(lambda: not zk.children("/"))


def test_a_forked_child_that_reads_the_password_opts_out(zk, programs):
    code = """
        async def main():
            async with coord.connect(hosts, **OPTIONS) as zk:
                await zk.create('/a', ephemeral=True)
                if (child := os.fork()) == 0:
                    zk.session.password
                    os._exit(0)
                os.waitpid(child, 0)
                say(), input()
        trio.run(main)
    """
    programs.start(zk.hosts, code).kill()
    programs.wait_for_cleanup()
    assert zk.exists("/a")
