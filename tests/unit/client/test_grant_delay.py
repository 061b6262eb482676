"""On Apache ZooKeeper, a grant waits for a liveness check. That takes round trips, and never a timer."""

from __future__ import annotations

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from trio.testing import MockClock

import coord
from coord.client.client import client_with_opener
from coord.client.connection.hosts import Host, open_stream
from coord.testing import embedded_server
from coord.wire.records import ACK_PROBE_PATH, EventType
from recipes import Lock
from tests.unit.client.scripted import client_of, open_scripted

TIMEOUT = 10.0
PHASES = [step * TIMEOUT / 100 for step in range(150)]


class WithoutProbe(trio.abc.Stream):
    """A connection on which a coord server echoes the client's probe, as Apache ZooKeeper does."""

    def __init__(self, stream):
        self._stream = stream

    async def send_all(self, data):
        probe = ACK_PROBE_PATH.encode()
        await self._stream.send_all(bytes(data).replace(probe, probe.upper()))

    async def wait_send_all_might_not_block(self):
        await self._stream.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes=None):
        return await self._stream.receive_some(max_bytes)

    async def aclose(self):
        await self._stream.aclose()


async def open_without_probe(address, on_answer):
    return WithoutProbe(await open_stream(address))


@pytest.mark.slow
@pytest.mark.parametrize("is_free", [True, False], ids=["a free lock", "a handover"])
async def test_a_lock_is_granted_at_once_at_every_phase_of_the_ping_cycle(is_free, autojump_clock):
    delays = {}

    async def acquire_at(phase):
        path = f"/locks/{phase}"
        async with client_with_opener(open_without_probe, [Host(server.host, server.port)], 60) as zk:
            assert zk.session.timeout == TIMEOUT
            free_at = trio.current_time() + phase
            if is_free:
                await trio.sleep_until(free_at)
            else:
                await nursery.start(hold_until, path, free_at)
            async with Lock(zk, path):
                delays[phase] = trio.current_time() - free_at
            await trio.sleep(TIMEOUT)
            assert zk._core.lease.acks_reliable is False

    async def hold_until(path, free_at, task_status):
        async with Lock(holder, path):
            task_status.started()
            await trio.sleep_until(free_at)

    async with (
        embedded_server(tick_time=2) as server,
        coord.connect(server.connect_string) as holder,
        trio.open_nursery() as nursery,
    ):
        for phase in PHASES:
            nursery.start_soon(acquire_at, phase)
    assert len(delays) == len(PHASES)
    assert {phase: delay for phase, delay in delays.items() if delay > 0.01} == {}


async def confirmation_delay(timeout, latency, steps):
    """Take the `steps`, each after its pause, and return how long the slowest confirmation has taken."""
    slowest = 0.0
    async with open_scripted() as server:
        server.acks_reliable = False
        server.timeout_ms = round(timeout * 1000)
        server.pause = latency
        async with client_of(server, timeout=timeout) as zk:
            for pause, step in [*steps, (0.0, "confirm")]:
                await trio.sleep(pause * timeout)
                began = trio.current_time()
                if step == "confirm":
                    assert await zk.session.confirm()
                    slowest = max(slowest, trio.current_time() - began)
                elif step == "event":
                    await server.notify(EventType.CREATED, "/a")
                elif step == "request":
                    await zk.get("/a")
                else:
                    await server.drop()
                    await zk.get("/a")
    return slowest


STEPS = st.lists(
    st.tuples(
        st.integers(0, 50).map(lambda percent: percent / 100),
        st.sampled_from(["confirm", "event", "request", "reconnect"]),
    ),
    min_size=4,
    max_size=20,
)


@given(timeout=st.sampled_from([4.0, 10.0, 40.0]), latency=st.sampled_from([0.0, 0.01]), steps=STEPS)
def test_no_traffic_before_a_confirmation_delays_it(timeout, latency, steps):
    delay = trio.run(confirmation_delay, timeout, latency, steps, clock=MockClock(autojump_threshold=0))
    assert delay <= 6 * latency + 1e-6, "at most a ping and two checks are ahead"


@pytest.mark.slow
def test_with_a_short_timeout_a_failed_check_is_repeated_as_soon_as_it_can_succeed():
    """The slack for late timers is an eighth of this timeout, so a check can come too early."""
    timeout = 0.4
    for phase in range(100):
        steps = [(1 + phase / 100, "confirm")]
        delay = trio.run(confirmation_delay, timeout, 0, steps, clock=MockClock(autojump_threshold=0))
        assert delay <= timeout / 8
