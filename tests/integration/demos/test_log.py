"""The parts of the broker cluster demo's log that its model test does not reach: TCP, and the final check."""

from __future__ import annotations

from functools import partial

import pytest
import trio

from demos._cluster_client import RequestFailed
from demos._producer import Acknowledgement, check_log
from demos._runner import CheckFailed
from demos._transport import answer, send
from recipes import Listener

ACKNOWLEDGED = [Acknowledgement("a", 0, 0.0), Acknowledgement("b", 2, 0.0)]


def test_the_check_accepts_duplicates_and_unacknowledged_messages():
    check_log("orders-0", ["a", "b", "b", "c"], ACKNOWLEDGED)


@pytest.mark.parametrize("log", [[], ["a", "b"], ["a", "b", "c"], ["b", "b", "a"]], ids="-".join)
def test_the_check_finds_a_lost_message(log):
    with pytest.raises(CheckFailed, match="orders-0 has lost"):
        check_log("orders-0", log, ACKNOWLEDGED)


def test_the_check_finds_messages_in_the_wrong_order():
    with pytest.raises(CheckFailed, match="has a before a message that was acknowledged earlier"):
        check_log("orders-0", ["a", "b", "b"], ACKNOWLEDGED[::-1])


@pytest.mark.trio(run=trio.run)
async def test_a_broker_survives_a_broken_request_and_reports_its_errors():
    async def echo(request):
        if not request:
            raise RequestFailed("the request is empty")
        return request

    async with trio.open_nursery() as nursery:
        serve = partial(trio.serve_tcp, partial(answer, echo), 0, host="127.0.0.1")
        (listener,) = await nursery.start(serve)
        endpoint = Listener("PLAINTEXT", *listener.socket.getsockname())
        async with await trio.open_tcp_stream(endpoint.host, endpoint.port) as stream:
            await stream.send_all(b'{"type": "app')
            await stream.send_eof()
            assert await stream.receive_some() == b""
        large = {"messages": ["message"] * 50_000}
        assert await send(endpoint, large) == large
        with pytest.raises(RequestFailed, match="the request is empty"):
            await send(endpoint, {})
        nursery.cancel_scope.cancel()
