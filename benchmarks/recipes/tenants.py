"""``python -m benchmarks.recipes.tenants``: the cost of a gateway's call as tenants come and go.

One client on a follower of three members makes one call for each tenant, like the gateway in the manual's
page on rate limits. No limit throttles it. The cost of a call is the CPU time of the client and all members,
which depends less on the machine's load than the elapsed time does. The memory is that of the largest member.

The first and the last calls begin on an idle ensemble, so that they are not charged for an earlier snapshot.
The progress rows include all snapshots and all scans for expired znodes.

The exit status is 1 if the cost has more than doubled, or if the tenants' znodes are not deleted in time.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

import trio

import coord
from benchmarks.harness.output import Figure, format_number, print_environment, print_table
from benchmarks.harness.servers import Ensemble, Implementation, Member
from benchmarks.harness.wire import HOST
from coord import Loss
from coord.recipes import MultiRateLimiter, RateLimiter, Semaphore

MEMBERS: Final = 3
TENANTS: Final = 100_000
COMPARED_CALLS: Final = 1000
WARM_UP_CALLS: Final = 200
CALLS_PER_ROW: Final = 10_000
CONCURRENT_CALLS: Final = 100
COST_RATIO_MAX: Final = 2

TENANTS_PATH: Final = "/llm/tenants"
TENANT_PERIOD_SECONDS: Final = 10
"""The TTL of a tenant's limiters is this period plus ten minutes."""
SHARED_LIMIT: Final = 1_000_000_000
RESERVED_TOKENS: Final = 1000
USED_TOKENS: Final = 30
CALL_SECONDS_MAX: Final = 180

WAIT_SECONDS: Final = 1200
POLL_SECONDS: Final = 1


class Gateway:
    """The gateway of the manual, in front of an API that answers at once."""

    def __init__(self, zk: coord.Client) -> None:
        self._zk = zk
        self._all_slots = Semaphore(zk, "/llm/all/slots", CONCURRENT_CALLS, policy=Loss.EXPIRED)
        requests = RateLimiter(zk, "/llm/all/requests", limit=SHARED_LIMIT, period=60)
        tokens = RateLimiter(zk, "/llm/all/tokens", limit=SHARED_LIMIT, period=60)
        self._all_quota = MultiRateLimiter(requests, tokens)
        self._limits_of = lru_cache(maxsize=1000)(self._create_limits)

    async def call_for_each(self, tenants: Iterable[int]) -> None:
        remaining = iter(tenants)

        async def work() -> None:
            for tenant in remaining:
                await self._call(tenant)

        async with trio.open_nursery() as nursery:
            for _ in range(CONCURRENT_CALLS):
                nursery.start_soon(work)

    async def _call(self, tenant: int) -> None:
        slots, quota = self._limits_of(tenant)
        with trio.fail_after(CALL_SECONDS_MAX):
            async with slots:
                own = await quota.acquire(1, RESERVED_TOKENS)
                async with self._all_slots:
                    shared = await self._all_quota.acquire(1, RESERVED_TOKENS)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(own.settle, 1, USED_TOKENS)
                nursery.start_soon(shared.settle, 1, USED_TOKENS)

    def _create_limits(self, tenant: int) -> tuple[Semaphore, MultiRateLimiter]:
        zk = self._zk
        path = f"{TENANTS_PATH}/{tenant}"
        period = TENANT_PERIOD_SECONDS
        requests = RateLimiter(zk, f"{path}/requests", limit=100, period=period, transient=True)
        tokens = RateLimiter(zk, f"{path}/tokens", limit=50_000, period=period, transient=True)
        slots = Semaphore(zk, f"{path}/slots", 4, policy=Loss.EXPIRED, transient=True)
        return slots, MultiRateLimiter(requests, tokens)


class Reading(NamedTuple):
    """The clocks and the memory after a number of calls."""

    calls: int
    seconds: float
    client_cpu_seconds: float
    members_cpu_seconds: float
    memory_bytes: int


class Interval(NamedTuple):
    """The calls between two readings."""

    start: Reading
    end: Reading

    @property
    def client_ms(self) -> float:
        return self._ms_per_call(self.end.client_cpu_seconds - self.start.client_cpu_seconds)

    @property
    def members_ms(self) -> float:
        return self._ms_per_call(self.end.members_cpu_seconds - self.start.members_cpu_seconds)

    @property
    def cost_ms(self) -> float:
        return self.client_ms + self.members_ms

    def figures(self) -> list[Figure]:
        return [
            Figure("CPU, client", "ms per call", self.client_ms),
            Figure("CPU, members", "ms per call", self.members_ms),
            Figure("CPU, total", "ms per call", self.cost_ms),
            Figure("wall time", "s", self.end.seconds - self.start.seconds),
            Figure("memory", "MiB", self.end.memory_bytes / 2**20),
        ]

    def _ms_per_call(self, seconds: float) -> float:
        return 1000 * seconds / (self.end.calls - self.start.calls)


class Load:
    """Makes calls for consecutive tenants, and prints the progress."""

    def __init__(self, gateway: Gateway, ensemble: Ensemble) -> None:
        self._gateway = gateway
        self._ensemble = ensemble
        self._calls = 0
        self._previous_row = self._read()

    async def run_until(self, calls: int) -> Interval:
        """Wait until the ensemble is idle, and then make calls until there have been `calls` in total."""
        await trio.to_thread.run_sync(self._ensemble.wait_until_idle)
        start = self._read()
        while self._calls < calls:
            next_row = self._previous_row.calls + CALLS_PER_ROW
            stop = min(calls, next_row)
            await self._gateway.call_for_each(range(self._calls, stop))
            self._calls = stop
            if stop == next_row:
                self._print_row()
        return Interval(start, self._read())

    def _read(self) -> Reading:
        return Reading(
            calls=self._calls,
            seconds=time.monotonic(),
            client_cpu_seconds=time.process_time(),
            members_cpu_seconds=self._ensemble.cpu_seconds(),
            memory_bytes=self._ensemble.memory_bytes(),
        )

    def _print_row(self) -> None:
        interval = Interval(self._previous_row, self._read())
        _print_progress(interval)
        self._previous_row = interval.end


def _print_progress(interval: Interval) -> None:
    cells = [f"{name} {format_number(value)} {unit}" for name, unit, value in interval.figures()]
    print(f"tenants {interval.start.calls + 1:,} to {interval.end.calls:,}: {'; '.join(cells)}", flush=True)


async def _measure_cost_ratio(zk: coord.Client, ensemble: Ensemble, tenants: int) -> float:
    """Make all calls and print their figures. Return the cost of the last calls relative to the first."""
    compared = min(COMPARED_CALLS, tenants // 2)
    gateway = Gateway(zk)
    await gateway.call_for_each(range(tenants, tenants + min(WARM_UP_CALLS, compared)))
    load = Load(gateway, ensemble)
    first = await load.run_until(compared)
    _print_progress(first)
    await load.run_until(tenants - compared)
    last = await load.run_until(tenants)
    columns = {
        f"first {compared:,}": first.figures(),
        f"last {compared:,}": last.figures(),
        "all": Interval(first.start, last.end).figures(),
    }
    print()
    print_table("tenants", columns)
    return last.cost_ms / first.cost_ms


async def wait_for_deletion(zk: coord.Client, seconds: float) -> int:
    """Wait up to `seconds` until no tenant has a znode. Return the number of znodes that remain."""
    with trio.move_on_after(seconds):
        while True:
            stat = await zk.exists(TENANTS_PATH)  # a count of the descendants would delay the deletions
            assert stat is not None
            if stat.num_children == 0:
                break
            await trio.sleep(POLL_SECONDS)
    return await zk.count_descendants(TENANTS_PATH)


async def _check(ensemble: Ensemble, follower: Member, tenants: int, wait_seconds: float) -> bool:
    """Run the benchmark, and return whether both of its conditions hold."""
    async with coord.connect(ensemble.hosts, prefer=f"{HOST}:{follower.port}") as zk:
        await zk.ensure_path(TENANTS_PATH)  # a persistent parent can still be read after the last deletion
        ratio = await _measure_cost_ratio(zk, ensemble, tenants)
        print(f"cost of the last calls: {ratio:.2f} times the first (limit: {COST_RATIO_MAX})", flush=True)
        began = time.monotonic()
        znodes = await wait_for_deletion(zk, wait_seconds)
        print(f"znodes of tenants after {time.monotonic() - began:,.0f} s: {znodes:,} (limit: 0)", flush=True)
    return ratio <= COST_RATIO_MAX and znodes == 0


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.recipes.tenants", description=__doc__)
    parser.add_argument("--tenants", type=int, default=TENANTS, metavar="N", help=f"default: {TENANTS}")
    parser.add_argument(
        "--wait",
        type=float,
        default=WAIT_SECONDS,
        metavar="SECONDS",
        help=f"the longest wait for the deletion of the tenants' znodes; default: {WAIT_SECONDS}",
    )
    options = parser.parse_args(argv)
    if options.tenants < 2:
        parser.error(f"--tenants must be at least 2, got {options.tenants}")
    if not options.wait >= 0:
        parser.error(f"--wait must be at least 0, got {options.wait}")
    print_environment(" ".join([parser.prog, *argv]))
    with Ensemble.temporary(Implementation.COORD, MEMBERS) as ensemble:
        leader = ensemble.leader()
        follower = next(member for member in ensemble.members if member is not leader)
        has_passed = trio.run(_check, ensemble, follower, options.tenants, options.wait)
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
