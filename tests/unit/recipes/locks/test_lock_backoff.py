"""The retry loops of locks, semaphores and leases back off if the same request keeps failing."""

from __future__ import annotations

import pytest
import trio

import coord
from coord.errors import ErrorCode
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import CURATOR, Lease, ReadWriteLock, Semaphore
from tests.support.faulty_relay import Relay, open_relay

PATH = "/path"
SECONDS = 5
TRIES_MAX = 60


class BoundedRelay(Relay):
    """It stops failing after `TRIES_MAX` tries, because virtual time stands still while a loop spins."""

    failures = 0

    def on_request(self, op):
        if op in self.errors or op in self.closes_at:
            self.failures += 1
            if self.failures >= TRIES_MAX:
                self.errors, self.closes_at = {}, set()


async def enter(block):
    async with block:
        pass


async def take_permit(zk):
    await enter(Semaphore(zk, PATH, 1))


async def take_curators_permit(zk):
    await enter(Semaphore(zk, PATH, 1, layout=CURATOR))


async def set_limit(zk):
    await Semaphore(zk, PATH).set_limit(1)
    await Semaphore(zk, PATH).set_limit(2)


async def take_lease(zk):
    await Lease(zk, PATH, 60, holder="me").take()


async def downgrade(zk):
    lock = ReadWriteLock(zk, PATH)
    async with lock.write as grant:
        await enter(lock.downgrade(grant))


async def read_twice(zk):
    lock = ReadWriteLock(zk, PATH)
    async with lock.read:
        await zk.create(f"{PATH}/{'0' * 32}__lock__", ephemeral=True, sequential=True)  # a waiting writer
        await enter(lock.read)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("use", "op", "error"),
    [
        (take_permit, Op.MULTI, ErrorCode.BAD_VERSION),
        (take_permit, Op.MULTI, ErrorCode.NO_NODE),
        (take_permit, Op.GET_DATA, ErrorCode.NO_NODE),
        (take_permit, Op.MULTI, None),
        (take_curators_permit, Op.MULTI, ErrorCode.NO_NODE),
        (set_limit, Op.SET_DATA, ErrorCode.BAD_VERSION),
        (take_lease, Op.MULTI, ErrorCode.NODE_EXISTS),
        (take_lease, Op.MULTI, None),
        (downgrade, Op.MULTI, None),
        (read_twice, Op.MULTI, None),
    ],
    ids=lambda value: getattr(value, "name", "closed" if value is None else None),
)
async def test_a_loop_without_progress_backs_off(autojump_clock, use, op, error):
    """Without an `error`, the connection is closed at the request."""
    async with (
        embedded_server() as server,
        open_relay(server.connect_string, BoundedRelay) as relay,
        coord.connect(relay.hosts, timeout=20) as zk,
    ):
        for parent in (PATH, f"{PATH}-__lock__", f"{PATH}/locks")[: 3 if use is take_curators_permit else 2]:
            await zk.create(parent)  # so that only the loop under test sends a transaction
        if error is None:
            relay.closes_at.add(op)
        else:
            relay.errors[op] = error
        with trio.move_on_after(SECONDS) as limit:
            await use(zk)
        assert 5 < relay.failures < TRIES_MAX
        assert limit.cancelled_caught
