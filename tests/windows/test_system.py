"""The Windows implementations handle what other programs and the system itself do meanwhile."""

from __future__ import annotations

import ctypes
import errno
import mmap
import os
import socket
import stat

import pytest

from coord.internal.listening import listen
from coord.internal.system import files
from coord.internal.system.local_sockets import admit_client, connect_in, listen_in
from coord.internal.system.windows import tcp_table

HOST = "127.0.0.1"


def test_a_server_does_not_share_its_port_with_one_on_loopback():
    with listen(HOST, 0) as first:
        _, port = first.getsockname()
        with pytest.raises(OSError, match=f"port {port} is in use by process {os.getpid()}") as raised:
            listen("0.0.0.0", port)
    assert raised.value.errno == errno.EADDRINUSE


def test_servers_at_different_addresses_may_have_the_same_port():
    with listen(HOST, 0) as first, listen("127.0.0.2", first.getsockname()[1]) as second:
        assert first.getsockname()[1] == second.getsockname()[1]


def test_the_tcp_table_is_read_again_if_it_changes_during_the_call(monkeypatch):
    get_extended_tcp_table = tcp_table._read_table
    failures = [ctypes.c_long(0xC0000001).value] * 3

    def read(*arguments):
        return failures.pop() if failures else get_extended_tcp_table(*arguments)

    with socket.create_server((HOST, 0)) as listener:
        monkeypatch.setattr(tcp_table, "_read_table", read)
        assert tcp_table.find_listener(listener.getsockname()).pid == os.getpid()
    assert failures == []


@pytest.mark.parametrize(("opened_at", "is_admitted"), [(1, False), (2**62, True), (0, True)])
def test_a_process_that_is_younger_than_its_connection_is_refused(
    tmp_path, monkeypatch, opened_at, is_admitted
):
    """Wine records no time, so the test supplies one."""
    find_peer = tcp_table.find_peer
    monkeypatch.setattr(tcp_table, "find_peer", lambda sock: find_peer(sock)._replace(opened_at=opened_at))
    with listen_in(tmp_path) as listener, connect_in(tmp_path), listener.accept()[0] as accepted:
        assert admit_client(accepted) == (os.getpid() if is_admitted else None)


def test_a_truncation_waits_for_a_program_that_maps_the_file(tmp_path, monkeypatch):
    path = tmp_path / "log"
    path.write_bytes(bytes(10_000))
    with path.open("rb") as scanned, files.open_shared(path, "r+b") as file:
        mapping = mmap.mmap(scanned.fileno(), 0, access=mmap.ACCESS_READ)
        monkeypatch.setattr("time.sleep", lambda seconds: mapping.close())
        files.truncate(file.fileno(), 10)
        assert mapping.closed
    assert path.stat().st_size == 10


def test_read_only_files_can_be_deleted(tmp_path):
    directory = tmp_path / "log"
    directory.mkdir()
    for name in "ab":
        (directory / name).touch()
        (directory / name).chmod(stat.S_IREAD)
    files.delete_file(directory / "a")
    files.delete_tree(directory)
    assert not directory.exists()
