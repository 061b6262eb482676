"""``python -m benchmarks.recipes.brokers``: measures the broker registry with many partitions.

One process runs the brokers, the controller and a watcher, against a new server for each size. A time ends
when the watcher's view shows the result. The ratios divide it by the time of one complete `Topics.view()`.

Synopsis::

    python -m benchmarks.recipes.brokers --partitions 10000
    python -m benchmarks.recipes.brokers --reconnect --partitions 100000
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import Final

import trio

import coord
from benchmarks.harness.output import Figure, print_environment, print_table
from benchmarks.harness.servers import installed, memory_of, standalone_server
from benchmarks.harness.warm_up import WarmUp
from coord.recipes import (
    BrokerInfo,
    BrokerRegistry,
    Controller,
    PartitionState,
    Registration,
    TopicPartition,
    Topics,
    TopicsView,
)

BROKERS: Final = 50
PARTITIONS_PER_TOPIC: Final = 100
REPLICATION: Final = 3
STRIDE: Final = 4
"""The distance between the brokers that stop, which exceeds `REPLICATION`."""
SIZES: Final = (10_000, 100_000)
ROUNDS: Final = 3
SESSION_SECONDS: Final = 120.0
COMPLETE_READ: Final = "complete read"
MEGABYTE: Final = 1_000_000


class Cluster:
    """Brokers that share a client, and a controller with its own client."""

    def __init__(self, zk: coord.Client, controller_zk: coord.Client, nursery: trio.Nursery) -> None:
        self.registry = BrokerRegistry(zk)
        self.registrations: dict[int, Registration] = {}
        self._controller_zk = controller_zk
        self._nursery = nursery
        self._broker_scopes: dict[int, trio.CancelScope] = {}
        self._controller_scope = trio.CancelScope()

    async def start_brokers(self) -> None:
        for broker_id in range(BROKERS):
            await self._nursery.start(self._run_broker, broker_id)

    async def fail(self, broker_id: int) -> None:
        self._broker_scopes[broker_id].cancel()

    async def replace_controller(self) -> None:
        self._controller_scope.cancel()
        self._controller_scope = trio.CancelScope()
        self._nursery.start_soon(self._run_controller, self._controller_scope)

    async def fail_with_controller(self, broker_id: int) -> None:
        await self.replace_controller()
        await self.fail(broker_id)

    def start_standby(self) -> trio.CancelScope:
        scope = trio.CancelScope()
        self._nursery.start_soon(self._run_standby, scope)
        return scope

    async def fail_over_to(self, standby: trio.CancelScope, broker_id: int) -> None:
        self._controller_scope.cancel()
        self._controller_scope = standby
        await self.fail(broker_id)

    async def _run_standby(self, scope: trio.CancelScope) -> None:
        with scope:
            async with coord.connect(self._controller_zk.hosts, timeout=SESSION_SECONDS) as zk:
                controller = Controller(zk)
                async with controller.standby():
                    await BrokerRegistry(zk).run_controller(1, controller.run)

    async def _run_broker(self, broker_id: int, task_status: trio.TaskStatus[None]) -> None:
        info = BrokerInfo(broker_id, [("PLAINTEXT", "127.0.0.1", 9000 + broker_id)])
        with trio.CancelScope() as self._broker_scopes[broker_id]:
            async with self.registry.register(info) as self.registrations[broker_id]:
                task_status.started()
                await trio.sleep_forever()

    async def _run_controller(self, scope: trio.CancelScope) -> None:
        with scope:
            await BrokerRegistry(self._controller_zk).run_controller(0, Controller(self._controller_zk).run)


class Relay:
    """Forwards connections to a server, counts their bytes, and can cut them."""

    def __init__(self, server: str) -> None:
        self.bytes = 0
        self._server = server
        self._connections: list[trio.CancelScope] = []

    async def run(self, task_status: trio.TaskStatus[str]) -> None:
        """Pass the relay's address to `task_status`."""
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        task_status.started(f"127.0.0.1:{listeners[0].socket.getsockname()[1]}")
        await trio.serve_listeners(self._forward, listeners)

    def cut(self) -> None:
        while self._connections:
            self._connections.pop().cancel()

    async def _forward(self, client: trio.SocketStream) -> None:
        host, _, port = self._server.rpartition(":")
        async with await trio.open_tcp_stream(host, int(port)) as server, trio.open_nursery() as nursery:
            self._connections.append(nursery.cancel_scope)
            nursery.start_soon(self._copy, client, server)
            nursery.start_soon(self._copy, server, client)

    async def _copy(self, source: trio.SocketStream, sink: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            async for data in source:
                self.bytes += len(data)
                await sink.send_all(data)


class Stopwatch:
    """Times actions until a watcher sees their results."""

    def __init__(self, views: AsyncIterator[TopicsView]) -> None:
        self.seconds: dict[str, list[float]] = {}
        self.view = TopicsView({}, {})
        self._views = views

    async def time(
        self, name: str, action: Callable[[], Awaitable[object]], is_done: Callable[[TopicsView], bool]
    ) -> None:
        await self._catch_up()
        began = time.perf_counter()
        await action()
        while not is_done(self.view):
            self.view = await anext(self._views)
        self.seconds.setdefault(name, []).append(time.perf_counter() - began)

    async def _catch_up(self) -> None:
        """Receive the remaining results of the previous action, until this process is idle."""
        used = 1.0
        while used > 0.02:
            before = time.process_time()
            with trio.move_on_after(0.3):
                async for view in self._views:
                    self.view = view
            used = time.process_time() - before


def _has_states(count: int, view: TopicsView) -> bool:
    return len(view.states) == count


def _leads_nothing(broker_id: int, view: TopicsView) -> bool:
    return not view.led_by(broker_id)


async def _time_round(cluster: Cluster, topics: Topics, stopwatch: Stopwatch, number: int) -> None:
    """Time each action once. Only brokers whose ids are multiples of `STRIDE` stop."""
    await stopwatch.time(COMPLETE_READ, topics.view, lambda _: True)
    failing, leaving, cold, warm = (STRIDE * (4 * number + offset) for offset in range(4))
    await stopwatch.time(
        "plan to drain a broker", partial(topics.plan_moves, drain=[failing]), lambda _: True
    )
    key, state = _untouched_partition(stopwatch.view)
    shrink = partial(topics.change_isr, key, leader=state.leader, leader_epoch=0, remove=state.isr[1:2])
    await stopwatch.time("one ISR change", shrink, lambda view: view.states[key] != state)
    await stopwatch.time("a broker fails", partial(cluster.fail, failing), partial(_leads_nothing, failing))
    leave = partial(cluster.registry.leave, cluster.registrations[leaving])
    await stopwatch.time("controlled shutdown", leave, partial(_leads_nothing, leaving))
    failover = partial(cluster.fail_with_controller, cold)
    await stopwatch.time("controller failover", failover, partial(_leads_nothing, cold))
    failover = partial(cluster.fail_over_to, cluster.start_standby(), warm)
    await stopwatch.time("standby failover", failover, partial(_leads_nothing, warm))


def _untouched_partition(view: TopicsView) -> tuple[TopicPartition, PartitionState]:
    """A partition with a full ISR, on brokers that never stop."""
    return next(
        (key, state)
        for key, state in view.states.items()
        if len(state.isr) == REPLICATION and all(broker_id % STRIDE for broker_id in state.isr)
    )


async def _create_topics(topics: Topics, partitions: int) -> None:
    """Place the replicas on consecutive brokers, so that no partition is on two brokers that stop."""
    assignment = {
        number: [(number + offset) % BROKERS for offset in range(REPLICATION)]
        for number in range(PARTITIONS_PER_TOPIC)
    }
    for number in range(partitions // PARTITIONS_PER_TOPIC):
        await topics.create(f"topic-{number}", assignment)


async def measure(hosts: str, partitions: int, rounds: int, memory_before: int) -> list[Figure]:
    async with AsyncExitStack() as stack:
        zk, controller_zk, watcher_zk = [
            await stack.enter_async_context(coord.connect(hosts, timeout=SESSION_SECONDS)) for _ in range(3)
        ]
        stopwatch = Stopwatch(await stack.enter_async_context(Topics(watcher_zk).watch()))
        async with trio.open_nursery() as nursery:
            cluster, topics = Cluster(zk, controller_zk, nursery), Topics(zk)
            await cluster.start_brokers()
            await _create_topics(topics, partitions)
            await stopwatch.time(
                "first leaders", cluster.replace_controller, partial(_has_states, partitions)
            )
            memory = memory_of(os.getpid()) - memory_before
            for number in range(rounds):
                await _time_round(cluster, topics, stopwatch, number)
            nursery.cancel_scope.cancel()
    seconds = {name: statistics.median(values) for name, values in stopwatch.seconds.items()}
    unit = seconds[COMPLETE_READ]
    return [
        *(Figure(name, "ms", value * 1000) for name, value in seconds.items()),
        *(Figure(name, "ratio", value / unit) for name, value in seconds.items() if name != COMPLETE_READ),
        Figure("controller and watcher", "MB", memory / MEGABYTE),
    ]


async def measure_reconnect(hosts: str, warm_up: WarmUp, partitions: int, rounds: int) -> list[Figure]:
    """Cut the controller's connection at the moment when a broker fails."""
    relay = Relay(hosts)
    megabytes = []

    async def fail_during_reconnect(broker_id: int) -> None:
        relay.cut()
        relay.bytes = 0
        await cluster.fail(broker_id)

    async with trio.open_nursery() as relay_nursery:
        async with AsyncExitStack() as stack:
            zk, watcher_zk, controller_zk = [
                await stack.enter_async_context(coord.connect(address, timeout=SESSION_SECONDS))
                for address in (hosts, hosts, await relay_nursery.start(relay.run))
            ]
            stopwatch = Stopwatch(await stack.enter_async_context(Topics(watcher_zk).watch()))
            nursery = await stack.enter_async_context(trio.open_nursery())
            cluster = Cluster(zk, controller_zk, nursery)
            await cluster.start_brokers()
            await _create_topics(Topics(zk), partitions)
            await stopwatch.time("setup", cluster.replace_controller, partial(_has_states, partitions))
            for broker_id in range(0, STRIDE * rounds, STRIDE):
                for _ in warm_up.before_event():
                    await Topics(zk).view()  # the reads with which a controller recovers on ZooKeeper
                action = partial(fail_during_reconnect, broker_id)
                await stopwatch.time("reconnect", action, partial(_leads_nothing, broker_id))
                megabytes.append(relay.bytes / MEGABYTE)
            nursery.cancel_scope.cancel()
        relay_nursery.cancel_scope.cancel()
    return [
        Figure("new leaders", "ms", 1000 * statistics.median(stopwatch.seconds["reconnect"])),
        Figure("controller's traffic", "MB", statistics.median(megabytes)),
    ]


def _compare_reconnects(partitions: int, rounds: int) -> None:
    columns: dict[str, list[Figure]] = {}
    for implementation in installed():
        with standalone_server(implementation) as (hosts, warm_up):
            figures = trio.run(measure_reconnect, hosts, warm_up, partitions, rounds)
            columns[implementation] = [*figures, *warm_up.figures()]
    print_table(f"reconnect, {partitions:,} partitions", columns)


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.recipes.brokers", description="Measure the broker registry."
    )
    parser.add_argument("--partitions", type=int, nargs="+", default=SIZES, metavar="N", help="cluster sizes")
    parser.add_argument("--rounds", type=int, choices=range(1, ROUNDS + 1), default=ROUNDS)
    parser.add_argument(
        "--reconnect", action="store_true", help="only a failure during a reconnect, also on Apache ZooKeeper"
    )
    options = parser.parse_args(argv)
    if any(size < 1 or size % PARTITIONS_PER_TOPIC for size in options.partitions):
        parser.error(f"--partitions expects multiples of {PARTITIONS_PER_TOPIC}, got {options.partitions}")
    print_environment(" ".join([parser.prog, *argv]))
    if options.reconnect:
        for size in options.partitions:
            _compare_reconnects(size, options.rounds)
        return 0
    columns: dict[str, list[Figure]] = {}
    memory_before = memory_of(os.getpid())
    for size in sorted(options.partitions):  # ascending, because a process rarely returns memory
        with standalone_server() as (hosts, _):
            columns[f"{size:,}"] = trio.run(measure, hosts, size, options.rounds, memory_before)
    print_table(f"{BROKERS} brokers; partitions:", columns)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
