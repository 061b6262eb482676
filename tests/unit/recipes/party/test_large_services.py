"""The Python calls for a pick and for an update do not grow with the number of instances."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

import pytest

from coord import Client
from coord.recipes.party.discovery import encode_instance
from recipes import Discovery, ServiceInstance, ServiceProvider
from tests.support.waiting import time_limit

PATH = "/services"
SMALL = 10
LARGE = 500


async def register(zk: Client, count: int) -> ServiceInstance:
    """Register `count` instances of a new service, and return one of them."""
    instances = [ServiceInstance(f"web{count}") for _ in range(count)]
    await zk.ensure_path(f"{PATH}/web{count}")
    async with zk.transaction() as transaction:
        for instance in instances:
            transaction.create(path_of(instance), encode_instance(instance))
    return instances[0]


def path_of(instance: ServiceInstance) -> str:
    return f"{PATH}/{instance.name}/{instance.id}"


@contextmanager
def recorded_calls() -> Iterator[list[str]]:
    """Yield a list that receives an entry for each call of a Python or C function during the block."""
    calls: list[str] = []

    def record(_frame: object, event: str, _argument: object) -> None:
        if event in ("call", "c_call"):
            calls.append(event)

    previous = sys.getprofile()
    sys.setprofile(record)
    try:
        yield calls
    finally:
        sys.setprofile(previous)


@pytest.mark.parametrize("has_failure", [False, True])
async def test_a_pick_does_not_pass_over_the_instances(zk: Client, has_failure: bool) -> None:
    async def cost(count: int) -> int:
        instance = await register(zk, count)
        async with ServiceProvider(zk, PATH, instance.name) as provider:
            if has_failure:
                provider.report_failure(instance)
            provider.pick()
            with recorded_calls() as calls:
                for _ in range(10):
                    provider.pick()
        return len(calls)

    assert await cost(LARGE) <= 2 * await cost(SMALL)


async def test_an_update_does_not_rebuild_the_other_instances(zk: Client) -> None:
    async def cost(count: int) -> int:
        updated = replace(await register(zk, count), payload="busy")
        with time_limit("the update arrives"):
            async with Discovery(zk, PATH).watch(updated.name) as changes:
                await changes.receive()
                await zk.set(path_of(updated), encode_instance(updated))
                with recorded_calls() as calls:
                    instances = await changes.receive()
        assert updated in instances
        assert len(instances) == count
        return len(calls)

    assert await cost(LARGE) <= 2 * await cost(SMALL)
