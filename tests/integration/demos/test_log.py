"""What the model test of the demo's log does not reach: TCP, an idle partition, and the final check."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

import pytest
import trio

import coord
from coord.testing import embedded_server
from demos._support.cluster_client import RequestFailed, log_name
from demos._support.log import BATCH_MESSAGES, Log, LogBroker
from demos._support.producer import Acknowledgement, check_log
from demos._support.runner import CheckFailed
from demos._support.transport import answer, send
from recipes import BrokerInfo, BrokerRegistry, Controller, Listener, TopicPartition, Topics
from tests.support.waiting import until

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


@pytest.mark.slow
async def test_a_follower_joins_an_idle_partition_although_its_first_report_is_ignored():
    requests = []

    async def reply_as_follower(endpoint, request):
        requests.append(request)
        leader_epoch = request["leader_epoch"] if len(requests) > 1 else -1
        return {"length": 0, "broker_epoch": follower.epoch, "leader_epoch": leader_epoch}

    async def has_isr(*expected):
        state = await topics.state(TopicPartition("orders", 0))
        return state is not None and state.isr == expected

    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        registry = BrokerRegistry(zk)
        topics = Topics(zk)
        async with (
            registry.register(BrokerInfo(1), disk_id="first") as leader,
            trio.open_nursery() as nursery,
        ):
            nursery.start_soon(registry.run_controller, 1, Controller(zk).run)
            nursery.start_soon(LogBroker(zk, leader, reply_as_follower, {}).run)
            await topics.create("orders", {0: [1, 2]})
            await until(partial(has_isr, 1))
            async with registry.register(BrokerInfo(2, [("PLAINTEXT", "broker", 2)])) as follower:
                await until(partial(has_isr, 1, 2))
            nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_follower_gets_the_whole_initial_log_and_then_limited_batches():
    initial = 3 * BATCH_MESSAGES
    sizes = []
    logs = {}
    partition = TopicPartition("orders", 0)

    async def reply_as_follower(endpoint, request):
        sizes.append(len(request["messages"]))
        length = request["start"] + sizes[-1]
        return {"length": length, "broker_epoch": follower.epoch, "leader_epoch": request["leader_epoch"]}

    async def append():
        with suppress(RequestFailed):  # the broker may not lead yet
            return await broker.handle({"type": "append", "log": name, "message": "new"})

    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        registry = BrokerRegistry(zk)
        topics = Topics(zk)
        await topics.create("orders", {0: [1, 2]})
        record, _ = (await topics.records())["orders"]
        name = log_name(record.topic_id, partition)
        logs[name] = Log(record.topic_id, partition, messages=["old"] * initial)
        async with (
            registry.register(BrokerInfo(1), disk_id="first") as leader,
            trio.open_nursery() as nursery,
        ):
            broker = LogBroker(zk, leader, reply_as_follower, logs)
            nursery.start_soon(registry.run_controller, 1, Controller(zk).run)
            nursery.start_soon(broker.run)
            for _ in range(2 * BATCH_MESSAGES + 1):
                await until(append)
            async with registry.register(BrokerInfo(2, [("PLAINTEXT", "broker", 2)])) as follower:
                await until(lambda: sum(sizes) >= len(logs[name].messages))
            nursery.cancel_scope.cancel()
    assert sizes[:3] == [initial + BATCH_MESSAGES, BATCH_MESSAGES, 1]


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
