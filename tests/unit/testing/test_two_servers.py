"""A client uses the clock of the test server that it names."""

from __future__ import annotations

from contextlib import contextmanager

import pytest

from coord import blocking
from coord.testing import ensemble_in_thread, redirect, server_in_thread

TIMEOUT = 4


@contextmanager
def connected(hosts):
    with blocking.connect(hosts=hosts.split(","), timeout=TIMEOUT) as zk:
        yield zk


@contextmanager
def lazy(hosts):
    with blocking.LazyClient(f"{hosts}/", timeout=TIMEOUT) as zk:
        yield zk


@contextmanager
def redirected(hosts):
    zk = blocking.LazyClient("production.invalid", timeout=TIMEOUT)
    with redirect(zk, hosts):
        yield zk


def keeps_its_lock(server, open_client):
    with open_client(server.connect_string) as zk, blocking.Lock(zk, "/lock") as grant:
        server.advance(2 * TIMEOUT)
        return not grant.lost and zk.exists(grant.path) is not None


@pytest.mark.parametrize("open_client", [connected, lazy, redirected])
def test_a_client_keeps_its_lock_at_either_server(open_client):
    with server_in_thread() as older, server_in_thread() as newer:
        assert keeps_its_lock(older, open_client)
        assert keeps_its_lock(newer, open_client)


@pytest.mark.slow
def test_a_client_may_name_any_member():
    with ensemble_in_thread() as ensemble, server_in_thread():
        assert keeps_its_lock(ensemble.members[-1], connected)


def test_a_lazy_client_starts_afresh_when_its_server_has_ended():
    with server_in_thread() as other:
        with server_in_thread() as server:
            zk = blocking.LazyClient(server.connect_string)
            lock = blocking.Lock(zk, "/lock")
            with lock:
                pass
        zk.set_hosts(other.connect_string)
        with lock:
            assert len(other.sessions()) == 1
