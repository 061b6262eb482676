"""The cleanup process is small and invisible, and its failure is harmless."""

from __future__ import annotations

import os
import signal
import socket
from pathlib import Path

import pytest

from tests.integration.cleanup.programs import status_of, stop, wait_until_asleep
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

WARNING = "may stay until the session timeout"


@pytest.mark.parametrize("options", [{}, {"end_with_process": True}, {"end_with_process": False}])
def test_only_always_starts_a_process(options, zk, programs):
    holder = programs.start(zk.hosts, f"zk = blocking.connect(hosts, **{options}).start()")
    assert programs.processes() == [holder.process.pid]
    assert not holder.evaluate("'coord.client.cleanup' in sys.modules")


def test_one_small_idle_process_serves_all_clients(zk, programs):
    code = """
        async def in_trio(path):
            async with coord.connect(hosts, **OPTIONS) as zk:
                await zk.create(path, ephemeral=True)
                await trio.sleep_forever()
        for name in "abc":
            threading.Thread(target=trio.run, args=(in_trio, f"/{name}")).start()
        clients = [hold(f"/{number}") for number in range(100)]
    """
    holder = programs.start(zk.hosts, code)
    wait_until(lambda: len(zk.children("/")) == 103)
    cleanup = programs.cleanup_process()
    wait_until_asleep(cleanup)
    before = status_of(cleanup)
    assert int(before["VmHWM"].removesuffix("kB")) * 1024 <= 12_000_000
    holder.run("for zk in clients: zk.exists('/')")
    assert status_of(cleanup)["voluntary_ctxt_switches"] == before["voluntary_ctxt_switches"]
    holder.kill()
    programs.wait_for_cleanup()
    assert zk.children("/") == []
    assert holder.log() == ""


def test_it_has_no_secret_and_no_descriptor_of_the_program(zk, programs):
    code = """
        import socket
        os.environ["API_KEY"] = "hunter2"
        listener = socket.create_server(("127.0.0.1", 0))
        listener.set_inheritable(True)
        os.dup2(1, 200)
        zk = hold("/a", auth=iter([("digest", "ann:hunter2")]))
    """
    holder = programs.start(zk.hosts, code)
    process = Path(f"/proc/{programs.cleanup_process()}")
    for name in ("cmdline", "environ", "fd/5"):
        content = (process / name).read_bytes()
        assert b"hunter2" not in content
        assert b"hunter2".hex().encode() not in content
    assert sorted(os.listdir(process / "fd")) == list("012345")
    assert {os.readlink(process / "fd" / name) for name in "012"} == {os.devnull}
    assert os.readlink(process / "cwd") == "/"
    assert holder.evaluate("len(zk.who_am_i())") == 2
    port = holder.evaluate("listener.getsockname()[1]")
    stop(int(process.name))
    holder.kill()
    assert holder.process.stdout.read() == ""
    socket.create_server(("127.0.0.1", port)).close()
    os.kill(int(process.name), signal.SIGCONT)


def test_it_is_not_a_child_of_the_program(zk, programs):
    holder = programs.start(zk.hosts, "hold('/a')")
    holder.run("""
        try:
            while True:
                os.wait()
        except ChildProcessError:
            pass
    """)
    assert programs.cleanup_process()


def test_it_survives_signals(zk, programs):
    holder = programs.start(zk.hosts, "hold('/a')")
    cleanup = programs.cleanup_process()
    for name in ("HUP", "INT", "QUIT", "TERM", "USR1", "USR2", "ALRM", "TSTP"):
        os.kill(cleanup, signal.Signals[f"SIG{name}"])
    os.killpg(holder.process.pid, signal.SIGTERM)
    wait_until(lambda: not zk.exists("/a"))


def test_after_a_normal_exit_it_does_not_import_the_client(zk, programs, tmp_path):
    """An empty cache of bytecode shows what the cleanup process has imported."""
    cache = tmp_path / "cache"
    variables = {"PYTHONPYCACHEPREFIX": str(cache), "PYTHONDONTWRITEBYTECODE": ""}
    holder = programs.start(zk.hosts, f"os.environ.update({variables}); zk = hold('/a')")
    holder.process.stdin.close()
    assert holder.process.wait() == 0
    programs.wait_for_cleanup()
    assert list(cache.rglob("layout.*"))
    assert not list(cache.rglob("closer.*"))
    assert holder.log() == ""


@pytest.mark.parametrize(
    ("code", "reason"),
    [
        (
            "OPTIONS['auth'] = [('digest', 'ann:' + 'x' * 100_000)]",
            "the hosts and credentials need more than",
        ),
        ("while cleanup_process()._table.add(): pass", "too many sessions"),
    ],
    ids=["large record", "full table"],
)
def test_a_session_beyond_a_limit_keeps_its_timeout(code, reason, zk, programs):
    holder = programs.start(zk.hosts, "from coord.client.cleanup.process import cleanup_process; hold('/a')")
    holder.run(f"{code}\nhold('/b'); hold('/c')")
    assert holder.log().count(reason) == 1
    holder.kill()
    programs.wait_for_cleanup()
    assert sorted(zk.children("/")) == ["b", "c"]


def test_if_it_is_killed_the_program_warns_once_and_continues(zk, programs):
    holder = programs.start(zk.hosts, "signal.signal(signal.SIGPIPE, signal.SIG_DFL); hold('/a')")
    os.kill(programs.cleanup_process(), signal.SIGKILL)
    wait_until(lambda: WARNING in holder.log())
    holder.run("hold('/b').session.handle; hold('/c')")
    assert holder.log().count(WARNING) == 1
    assert programs.cleanup_processes() == []
    assert len(zk.children("/")) == 3


@pytest.mark.parametrize(
    ("cause", "reason"),
    [
        ("sys.frozen = True", "a frozen program has no Python interpreter"),
        ("sys.platform = 'darwin'", "it needs Linux"),
        ("os.symlink('/bin/false', 'python'); sys.executable = './python'", "the cleanup process has ended"),
    ],
    ids=["frozen", "unsupported system", "broken interpreter"],
)
def test_if_it_cannot_start_the_program_warns_once_and_continues(cause, reason, zk, programs):
    holder = programs.start(zk.hosts, f"hold('/a', end_with_process=True); {cause}; hold('/b'); hold('/c')")
    wait_until(lambda: reason in holder.log())
    assert holder.log().count(WARNING) == 1
    assert programs.cleanup_processes() == []
    assert len(zk.children("/")) == 3


def test_the_first_process_of_a_container_starts_none(zk, programs):
    holder = programs.start(zk.hosts, "os.getpid = lambda: 1; hold('/a')")
    assert "the first process of its container" in holder.log()
    assert programs.cleanup_processes() == []


def test_a_stopped_cleanup_process_does_not_block_the_program(zk, programs):
    holder = programs.start(zk.hosts, "zk = hold('/a')")
    cleanup = programs.cleanup_process()
    stop(cleanup)
    holder.run("for _ in range(3000): zk.set_hosts(hosts)")
    assert holder.log().count("does not read its messages") == 1
    holder.kill()
    os.kill(cleanup, signal.SIGCONT)
    wait_until(lambda: not zk.exists("/a"))


def test_it_works_on_a_python_that_was_built_for_an_old_kernel(zk, programs):
    code = "vars(os).pop('pidfd_open', None); vars(os).pop('memfd_create', None); hold('/a')"
    programs.start(zk.hosts, code).kill()
    wait_until(lambda: not zk.exists("/a"))


def test_it_works_without_standard_streams(zk, programs):
    holder = programs.start(zk.hosts)
    holder.send("blocking.connect(hosts).start(); os.closerange(0, 3); hold('/a'); os._exit(0)")
    assert holder.process.wait() == 0
    wait_until(lambda: zk.exists("/").cversion == 2, "the znode is created and deleted")
