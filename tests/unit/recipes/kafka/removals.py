"""Moves a partition away from a broker, and runs that broker's cleanup."""

from __future__ import annotations

from contextlib import asynccontextmanager

import trio

from coord.recipes.kafka.records import removals_path
from recipes import BrokerRegistry
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker, until_there, until_view

SUBSCRIPTION = "/admin/replica_removals/1"


@asynccontextmanager
async def cleaning(zk, stored=(), *, hangs=False, broker_id=1):
    """Run a broker with `run_cleanup`, and yield the list of the removals that it gets."""
    removals = []

    async def discard(removal):
        removals.append(removal)
        if hangs:
            await trio.sleep_forever()

    async def list_stored():
        return stored

    async with broker(zk, broker_id) as me, trio.open_nursery() as nursery:
        nursery.start_soon(BrokerRegistry(zk).run_cleanup, me, discard, list_stored)
        await until_there(zk, removals_path(broker_id))
        yield removals
        nursery.cancel_scope.cancel()


async def create_orders(topics, assignment=None):
    await topics.create("orders", assignment or {0: [2, 1], 1: [2, 1]})
    return (await until_view(topics, lambda view: not view.leaderless)).topics["orders"].topic_id


async def move(topics, target):
    await topics.reassign({ORDERS: target})
    await topics.wait_for_moves(timeout=10)
