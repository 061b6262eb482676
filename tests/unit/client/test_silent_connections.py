"""The client warns of a read that stays unanswered while one connection after another falls silent."""

from __future__ import annotations

import pytest
import trio

from coord import SessionState
from coord.client.protocol.calls import Call
from coord.client.protocol.session import Session
from coord.wire.records import Op
from tests.unit.client.scripted import client_of, open_scripted

pytestmark = pytest.mark.usefixtures("autojump_clock")


def warnings_of(caplog):
    return [record.getMessage() for record in caplog.records if "MTU" in record.getMessage()]


async def test_one_warning_follows_the_third_silence_and_the_read_continues(nursery, caplog):
    results = []

    async def read(path):
        results.append((await zk.get(path))[0])

    async with open_scripted() as server, client_of(server) as zk:
        server.too_large = {Op.GET_DATA}
        async with trio.open_nursery() as readers:
            readers.start_soon(read, "/large")
            await server.wait_for_handshakes(3)
            readers.start_soon(read, "/later")
            assert warnings_of(caplog) == []
            await server.wait_for_handshakes(4)
            assert len(warnings_of(caplog)) == 1
            await server.wait_for_handshakes(10)
            server.too_large = set()
    (warning,) = warnings_of(caplog)
    assert "get /large" in warning
    assert results == [b"data", b"data"]


async def test_a_connection_that_the_server_closes_restarts_the_count(nursery, caplog):
    async with open_scripted() as server, client_of(server) as zk, trio.open_nursery() as readers:
        server.too_large = {Op.GET_DATA}
        readers.start_soon(zk.get, "/large")
        for times in (3, 6, 9):
            await server.wait_for_request(Op.GET_DATA, times)
            await server.drop()
        server.too_large = set()
    assert warnings_of(caplog) == []


async def test_different_reads_do_not_add_up(caplog):
    async with open_scripted() as server, client_of(server) as zk:
        for times in (2, 5, 8):
            server.too_large = {Op.GET_DATA}
            async with trio.open_nursery() as readers:
                readers.start_soon(zk.get, "/large")
                await server.wait_for_request(Op.GET_DATA, times)
                server.too_large = set()
    assert warnings_of(caplog) == []


async def test_the_clients_own_requests_do_not_count(caplog):
    async with open_scripted() as server, client_of(server) as zk, zk.watch_data("/a") as changes:
        await anext(changes)
        server.too_large = {Op.SET_WATCHES}
        await server.drop()
        await server.wait_for_request(Op.SET_WATCHES, 6)
    assert warnings_of(caplog) == []


@pytest.mark.parametrize("fault", ["silent", "refusing", "closes_at_handshake"])
async def test_a_frozen_server_and_an_outage_cause_no_warning(fault, caplog):
    async with open_scripted() as server, client_of(server, hosts=3) as zk, trio.open_nursery() as readers:
        server.too_large = {Op.GET_DATA}
        setattr(server, fault, True)
        readers.start_soon(zk.get, "/a")
        await zk.session.state.wait_value(SessionState.SUSPENDED)
        await trio.sleep(300)
        server.too_large = set()
        setattr(server, fault, False)
    assert warnings_of(caplog) == []


async def test_a_slow_read_causes_no_warning(caplog):
    async with open_scripted() as server, client_of(server) as zk:
        server.pause = 1.5
        for _ in range(20):
            await zk.get("/a")
        assert server.handshakes == 1
    assert warnings_of(caplog) == []


def test_a_read_that_another_thread_has_sent_counts_at_once():
    session = Session(12)
    call = Call(Op.GET_DATA, b"", repeatable=True)
    _, register = session.direct_calls.prepare(call)
    register()
    session.detach(is_silent=True)
    assert call.silent_connections == 1
