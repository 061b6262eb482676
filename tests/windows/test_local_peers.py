"""``local:`` on Windows connects a program only to the server of its directory, and only for one user."""

from __future__ import annotations

import os
import shutil
import socket

import pytest

from coord import blocking
from tests.windows.local_servers import clients_file, kill_server, listener_of, remove_directory
from tests.windows.programs import python, run
from tests.windows.servers import HOST, Server, coord_after

FAKE_USERS = """
import os
from coord.internal.system.windows import accounts

real_user_of = accounts.user_of

def user_of(pid):
    if pid == os.getpid():
        return real_user_of(pid)
    print("asked for the peer's user", flush=True)
    {answer}

accounts.user_of = user_of
"""
ANSWERS = {
    "another": "return 'S-1-5-21-1-2-3-4242'",
    "unknown": "raise PermissionError(13, 'Access is denied')",
}

CLIENT = """
import sys
from coord.blocking import connect

with connect(sys.argv[1], start_timeout=5) as zk:
    zk.create("/entered")
"""

with_foreign_peer = pytest.mark.parametrize("answer", ANSWERS.values(), ids=ANSWERS)


@pytest.fixture
def bystander():
    """The listening socket of an unrelated program."""
    with socket.create_server((HOST, 0)) as listener:
        listener.setblocking(False)
        yield listener


def test_a_stale_file_does_not_lead_to_another_program(local_directory, bystander):
    """Even the pid in the file is that of the port's owner."""
    with blocking.connect(local_directory) as zk:
        zk.create("/first")
    kill_server(local_directory)
    clients_file(local_directory).write_text(f"{bystander.getsockname()[1]} {os.getpid()}")
    with blocking.connect(local_directory) as zk:
        assert zk.exists("/first")
    with pytest.raises(BlockingIOError):
        bystander.accept()


@pytest.mark.parametrize("text", ["", "port pid", "99999 1", "\0\0\0\0"], ids=repr)
def test_a_damaged_file_is_replaced(local_directory, text):
    clients_file(local_directory).parent.mkdir(parents=True)
    clients_file(local_directory).write_text(text)
    with blocking.connect(local_directory) as zk:
        assert zk.exists("/")


def test_a_copied_file_does_not_lead_to_the_original_server(tmp_path, local_directory):
    copy = tmp_path / "copy"
    with blocking.connect(local_directory) as original:
        original.create("/original")
        clients_file(copy).parent.mkdir(parents=True)
        shutil.copy(clients_file(local_directory), clients_file(copy))
        try:
            with blocking.connect(copy) as zk:
                assert not zk.exists("/original")
                assert listener_of(copy) != listener_of(local_directory)
        finally:
            remove_directory(copy)


def test_a_program_reaches_coord_serve_through_its_directory(start, tmp_path):
    server = Server(start, tmp_path)
    server.start()
    run(*python(CLIENT, f"local:{server.data_dir}"))
    with blocking.connect(server.address) as zk:
        assert zk.exists("/entered")


@with_foreign_peer
def test_the_client_refuses_the_server_of_a_foreign_user(start, tmp_path, answer):
    server = Server(start, tmp_path)
    server.start()
    done = run(*python(FAKE_USERS.format(answer=answer) + CLIENT, f"local:{server.data_dir}"), status=1)
    assert "asked for the peer's user" in done.stdout
    assert "user" in done.stderr.splitlines()[-1]
    with blocking.connect(server.address) as zk:
        assert not zk.exists("/entered")


@with_foreign_peer
def test_the_server_refuses_the_client_of_a_foreign_user(start, tmp_path, answer):
    server = Server(start, tmp_path)
    process = server.start(coord_after(FAKE_USERS.format(answer=answer)))
    run(*python(CLIENT, f"local:{server.data_dir}"), status=1)
    process.expect("asked for the peer's user")
    with blocking.connect(server.address) as zk:
        assert not zk.exists("/entered")
