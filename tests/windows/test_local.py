"""``local:`` on Windows: how its server starts and ends, and how it ends the sessions of killed programs."""

from __future__ import annotations

import time

from coord import blocking
from tests.support.waiting import wait_until
from tests.windows.local_servers import kill_server, listener_of, remove_directory
from tests.windows.programs import is_running, python
from tests.windows.servers import SESSION_SECONDS

COUNTER = """
    import sys, time
    from pathlib import Path
    from coord.blocking import Lock, connect

    print("ready")
    input()
    with connect(sys.argv[1], timeout=40) as zk:
        for _ in range(20):
            with Lock(zk, "/count"):
                count = int(Path("count").read_text())
                time.sleep(0.005)
                Path("count").write_text(str(count + 1))
        zk.create("/program-", sequential=True)
"""

HOLDER = """
    import sys, time
    from coord.blocking import Lock, connect

    with connect(sys.argv[1], timeout=40) as zk, Lock(zk, "/held"):
        print("holding")
        time.sleep(3600)  # Unlike a read from a pipe, this ends on Ctrl-C.
"""


def test_programs_that_start_at_once_share_one_server(start, tmp_path, local_directory):
    (tmp_path / "count").write_text("0")
    programs = [start(*python(COUNTER, f"local:{local_directory}")) for _ in range(3)]
    for program in programs:
        program.expect("ready")
    for program in programs:
        program.press_enter()
    assert [program.wait() for program in programs] == [0, 0, 0]
    assert (tmp_path / "count").read_text() == "60"
    with blocking.connect(local_directory) as zk:
        assert sum(name.startswith("program-") for name in zk.children("/")) == 3


def test_the_lock_of_a_killed_holder_is_free_within_a_second(start, local_directory):
    holder = start(*python(HOLDER, f"local:{local_directory}"))
    holder.expect("holding")
    first = listener_of(local_directory)
    with blocking.connect(local_directory) as zk:
        assert len(zk.children("/held")) == 1
        holder.kill()
        began = time.perf_counter()
        with blocking.Lock(zk, "/held"):
            assert time.perf_counter() - began < 1
    assert listener_of(local_directory) == first, "the server must outlive the program that started it"


def test_ctrl_c_for_the_starting_program_does_not_reach_the_server(start, local_directory):
    holder = start(*python(HOLDER, f"local:{local_directory}"))
    holder.expect("holding")
    first = listener_of(local_directory)
    holder.press_ctrl_c()
    assert holder.wait() != 0
    with blocking.connect(local_directory) as zk:
        assert zk.exists("/")
    assert listener_of(local_directory) == first


def test_a_lock_survives_a_killed_server(local_directory):
    with (
        blocking.connect(local_directory, timeout=SESSION_SECONDS) as zk,
        blocking.Lock(zk, "/held") as grant,
    ):
        zk.create("/durable")
        kill_server(local_directory)
        assert zk.exists("/durable")
        assert zk.exists(grant.path)
        grant.ensure()


def test_the_next_server_frees_the_lock_of_a_holder_that_was_killed_meanwhile(start, local_directory):
    holder = start(*python(HOLDER, f"local:{local_directory}"))
    holder.expect("holding")
    kill_server(local_directory)
    holder.kill()
    with (
        blocking.connect(local_directory) as zk,
        blocking.Lock(zk, "/held").acquire(timeout=SESSION_SECONDS / 2),
    ):
        assert len(zk.children("/held")) == 1


def test_repeated_deletion_of_the_directory_ends_an_idle_server(local_directory):
    with blocking.connect(local_directory) as zk:
        zk.create("/old")
    pid = listener_of(local_directory).pid
    remove_directory(local_directory)
    wait_until(lambda: not is_running(pid), "the end of the server", timeout=20)
    assert not local_directory.exists()
    with blocking.connect(local_directory) as zk:
        assert not zk.exists("/old")
