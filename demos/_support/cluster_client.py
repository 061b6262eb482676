"""Sends requests to the brokers of the replicated log, and finds the partition leaders for its producer."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final

import trio

import coord
from coord.internal.guest.async_values import AsyncValue
from coord.recipes import Broker, BrokerRegistry, Listener, TopicPartition, Topics, TopicsView

Json = dict[str, Any]

Send = Callable[[Listener, Json], Awaitable[Json]]
"""Sends a request to a broker's endpoint, and returns the reply. Raises `RequestFailed`."""

REQUEST_SECONDS: Final = 1.0
RETRY_SECONDS: Final = 0.1


class RequestFailed(Exception):
    """A broker has rejected a request, or has not answered. It may still have carried out the request."""


def log_name(topic_id: str | None, partition: TopicPartition) -> str:
    """The name of a partition's log. It has the topic's id, so a recreated topic starts with empty logs."""
    return f"{partition}-{topic_id}"


async def call_broker(send: Send, broker: Broker, request: Json) -> Json:
    """Return a broker's reply to the request. Raises `RequestFailed`."""
    if broker.info is None:
        raise RequestFailed(f"the registration of broker {broker.id} cannot be parsed")
    with trio.move_on_after(REQUEST_SECONDS):
        return await send(broker.info.endpoints[0], request)
    raise RequestFailed(f"broker {broker.id} has not answered within {REQUEST_SECONDS:g} s")


class ClusterClient:
    """Sends requests to brokers by their ids. `follow` must be running."""

    def __init__(self, zk: coord.Client, send: Send) -> None:
        self.topics = Topics(zk)
        self.view = AsyncValue(TopicsView({}, {}))
        self._registry = BrokerRegistry(zk)
        self._brokers: dict[int, Broker] = {}
        self._send = send

    async def follow(self) -> None:
        """Keep the brokers and `view` up to date until cancelled."""
        async with trio.open_nursery() as nursery, self.topics.watch() as views:
            nursery.start_soon(self._follow_brokers)
            async for view in views:
                self.view.value = view

    async def _follow_brokers(self) -> None:
        async with self._registry.watch() as views:
            async for view in views:
                self._brokers = view.brokers

    async def call(self, broker_id: int, request: Json) -> Json:
        """Return a broker's reply to the request. Raises `RequestFailed`."""
        broker = self._brokers.get(broker_id)
        if broker is None:
            raise RequestFailed(f"broker {broker_id} is not registered")
        return await call_broker(self._send, broker, request)
