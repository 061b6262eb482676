"""The workloads of the contenders that use coord, written for trio and asyncio.

Threads run the same source without `async` and `await` (see `with_threads`). `c` is a namespace with the
names of coord and its recipes, and `visit` is a connection to the store (see `store_client`). Contenders that
use other libraries share `increment` and `stay`.

A contender that is told to *hold on* keeps its next grant as if it were stuck. It keeps using the grant and
ignores the store's refusals, until coord reports the loss.
"""

from __future__ import annotations

import os
import random
from collections.abc import Callable
from itertools import count
from threading import Event
from types import SimpleNamespace
from typing import Any

from tests.robustness.recipe_soak.spec import (
    CONSUMED_PATH,
    CURATOR_PATH,
    GROUP_SIZE,
    PERMITS,
    SHARDS,
    ContenderSpec,
    Workload,
    emit,
    emit_timed,
)
from tests.robustness.recipe_soak.store import Refused

USE_SECONDS = 0.02
"""The interval at which a contender that holds on uses its grant."""

NO_GRANT = SimpleNamespace(ensure=lambda: None)
"""A placeholder grant for a store connection that is used only for sleeping."""


async def increment(visit: Any, spec: ContenderSpec, token: int) -> None:
    request = {"who": spec.who, "counter": spec.path, "token": token}
    value = await visit.request(request)
    await visit.sleep(random.uniform(0, 0.02))
    await visit.request(request | {"value": value + 1})
    emit("acknowledged", token)


async def stay(visit: Any, spec: ContenderSpec, token: int) -> None:
    """Stay in the store's room for a moment."""
    await visit.request({"who": spec.who, "room": spec.path, "token": token})
    await visit.sleep(random.uniform(0.02, 0.1))  # long enough to meet others
    await visit.request({"who": spec.who, "room": spec.path, "token": token, "leave": True})
    emit("acknowledged", token)


def take_hold_request(hold_requested: Event) -> bool:
    """Return whether the harness has asked this contender to hold on, and clear the request."""
    if hold_requested.is_set():
        hold_requested.clear()
        return True
    return False


async def hold_on(visit: Any, server: str, token: int, path: str, use: dict[str, Any] | None = None) -> None:
    """Use a grant until it is lost. `server` is the connected server, and `path` is the grant's znode."""
    emit("holding", token, server, path)
    try:
        while True:
            await visit.sleep(USE_SECONDS)
            try:
                if use is not None:
                    await visit.request(use)
            except Refused:
                pass
    finally:
        emit("told")


async def locks(c: Any, visit: Any, spec: ContenderSpec, hold_requested: Event) -> None:
    """Alternate between the lock and an election at the same path."""
    layout = c.CURATOR if spec.path == CURATOR_PATH else c.KAZOO
    async with c.connect(spec.hosts, **spec.options) as zk:
        lock = c.Lock(zk, spec.path, spec.who.encode(), layout=layout, strict=True)
        election = c.Election(zk, spec.path, spec.who.encode(), layout=layout, strict=True)
        while True:
            try:
                variant = random.choice([lock.acquire, election.lead])
                async with variant() as grant, visit(spec.store, grant) as store:
                    if take_hold_request(hold_requested):
                        use = {"who": spec.who, "counter": spec.path, "token": grant.token}
                        await hold_on(store, zk.session.server, grant.token, grant.path, use)
                    await increment(store, spec, grant.token)
            except (c.LockLost, c.LeadershipLost) as error:
                emit("lost", error)
            except Refused:
                emit("refused")


async def permits(c: Any, visit: Any, spec: ContenderSpec, hold_requested: Event) -> None:
    async with c.connect(spec.hosts, **spec.options) as zk:
        while True:
            try:
                semaphore = c.Semaphore(zk, spec.path, PERMITS, spec.who.encode())
                async with semaphore.acquire() as lease, visit(spec.store, lease) as store:
                    if take_hold_request(hold_requested):
                        await store.request({"who": spec.who, "room": spec.path, "token": lease.token})
                        await hold_on(store, zk.session.server, lease.token, lease.path)
                    await stay(store, spec, lease.token)
            except c.PermitLost as error:
                emit("lost", error)


async def items(c: Any, visit: Any, spec: ContenderSpec, hold_requested: Event) -> None:
    """Each item has a unique text. The transaction that consumes it also records it."""
    async with c.connect(spec.hosts, **spec.options) as zk:
        queue = c.Queue(zk, spec.path)
        for number in count(1):
            await put(c, queue, f"{spec.who}:{os.getpid()}:{number}")
            try:
                async with queue.take() as item:
                    async with visit(spec.store, item) as store:
                        if take_hold_request(hold_requested):
                            mark = f"{spec.path}/taken/{item.name}"
                            await hold_on(store, zk.session.server, item.token, mark)
                        await store.sleep(random.uniform(0, 0.02))
                    async with item.consume() as writes:
                        writes.create(f"{CONSUMED_PATH}/{item.name}", item.data)
                emit("acknowledged", item.token)
            except c.ItemLost as error:
                emit("lost", error)


async def put(c: Any, queue: Any, text: str) -> None:
    """Put an item at least once. It may be there twice if a reply was lost."""
    while True:
        try:
            await queue.put(text.encode())
        except c.OutcomeUnknown:
            text += "'"
        else:
            emit("put", text)
            return


async def close_barrier(c: Any, visit: Any, spec: ContenderSpec, hold_requested: Event) -> None:
    async with c.connect(spec.hosts, **spec.options) as zk, visit(spec.store, NO_GRANT) as idle:
        barrier = c.Barrier(zk, spec.path)
        while True:
            await barrier.close()
            emit_timed("closed")
            await idle.sleep(random.uniform(0.1, 0.5))
            emit_timed("opens")
            await barrier.open()
            emit("acknowledged", 0)
            await idle.sleep(random.uniform(0, 0.05))


async def pass_barrier(c: Any, visit: Any, spec: ContenderSpec, hold_requested: Event) -> None:
    async with c.connect(spec.hosts, **spec.options) as zk, visit(spec.store, NO_GRANT) as idle:
        while True:
            emit_timed("waits")
            await c.Barrier(zk, spec.path).wait()
            emit_timed("passed")
            emit("acknowledged", 0)
            await idle.sleep(random.uniform(0, 0.2))


async def double_barrier(c: Any, visit: Any, spec: ContenderSpec, hold_requested: Event) -> None:
    """The pauses differ widely, so that a member that starts or leaves too early finds the others absent."""
    async with c.connect(spec.hosts, **spec.options) as zk, visit(spec.store, NO_GRANT) as idle:
        barrier = c.DoubleBarrier(zk, spec.path, GROUP_SIZE, layout=c.KAZOO, name=spec.who)
        while True:
            await idle.sleep(random.uniform(0.05, 0.5))
            emit_timed("arrives")
            try:
                async with barrier as place, visit(spec.store, place) as store:
                    emit_timed("started")
                    if take_hold_request(hold_requested):
                        await hold_on(store, zk.session.server, place.token, place.path)
                    await store.sleep(random.uniform(0, 0.2))
                    emit_timed("finishes")
                emit_timed("left")
                emit("acknowledged", place.token)
            except (c.BarrierLost, c.MemberNameTaken) as error:
                emit("lost", error)


async def shards(c: Any, visit: Any, spec: ContenderSpec, hold_requested: Event) -> None:
    """Each shard is a counter in the store, which refuses a worker after its successor has started."""

    async def work(shard: str, grant: Any) -> None:
        use = {"who": spec.who, "counter": f"{spec.path}/{shard}", "token": grant.token}
        async with visit(spec.store, grant) as store:
            while True:
                if take_hold_request(hold_requested):
                    await hold_on(store, zk.session.server, grant.token, grant.path, use)
                try:
                    await store.request(use)
                    emit("acknowledged", grant.token)
                except Refused:
                    emit("refused")
                await store.sleep(0.2)

    async with c.connect(spec.hosts, **spec.options) as zk:
        while True:
            try:
                await c.Partitioner(zk, spec.path, SHARDS, name=spec.who, settle=0.5).run(work)
            except c.MemberNameTaken as error:
                emit("lost", error)


async def broker(c: Any, visit: Any, spec: ContenderSpec, hold_requested: Event) -> None:
    """The broker stays registered, and is the controller for short terms, so that each broker gets a turn."""

    async def control(term: Any) -> None:
        emit("term", term.token, term.epoch)
        async with visit(spec.store, term) as store:
            if take_hold_request(hold_requested):
                use = {"who": spec.who, "counter": spec.path, "token": term.token}
                await hold_on(store, zk.session.server, term.token, term.path, use)
            await increment(store, spec, term.token)
            async with store.move_on_after(random.uniform(0.2, 0.6)):
                await c.Controller(zk, spec.path, assume_in_sync=True).run(term)

    async with c.connect(spec.hosts, **spec.options) as zk, visit(spec.store, NO_GRANT) as idle:
        registry = c.BrokerRegistry(zk, spec.path)
        while True:
            try:
                async with registry.register(c.BrokerInfo(spec.number, [("PLAINTEXT", spec.who, 9092)])):
                    while True:
                        try:
                            await registry.run_controller(spec.number, control)
                            for which, state in (await c.Topics(zk, spec.path).view()).states.items():
                                emit("leader", which.partition, state.leader_epoch, state.leader)
                        except Refused:
                            emit("refused")
                        except (c.ConnectionLost, c.SessionExpired) as error:
                            emit("lost", error)
                        await idle.sleep(random.uniform(0, 1))
            except c.BrokerIdTaken as error:  # a leader change has extended the killed process's session
                emit("lost", error)


ROUNDS: dict[Workload, Callable[..., Any]] = {
    Workload.LOCK: locks,
    Workload.PERMIT: permits,
    Workload.QUEUE: items,
    Workload.CLOSE_BARRIER: close_barrier,
    Workload.PASS_BARRIER: pass_barrier,
    Workload.DOUBLE_BARRIER: double_barrier,
    Workload.SHARDS: shards,
    Workload.BROKER: broker,
}
