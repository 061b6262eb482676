"""``python -m benchmarks.scale.features``: times commands and recipes at a large size and at a tenth of it.

kazoo is measured on the same server if it has the feature. The result is a Markdown table.

Synopsis::

    python -m benchmarks.scale.features
    python -m benchmarks.scale.features --percent 5
"""

from __future__ import annotations

import argparse
import json
import re
import resource
import statistics
import subprocess
import sys
import time
import urllib.request
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from queue import SimpleQueue
from timeit import timeit
from typing import Final
from uuid import uuid4

import trio
from kazoo.client import KazooClient

import coord
from benchmarks.harness.output import Figure, format_number, print_environment
from benchmarks.harness.sample import Counters
from benchmarks.harness.servers import standalone_server
from coord import blocking
from coord.recipes import Discovery, Party, ServiceInstance, ServiceProvider, Timetable

SESSION_SECONDS: Final = 600.0
PER_TRANSACTION: Final = 1000
ROUNDS: Final = 21
PICKS: Final = 1000
IDLE_SECONDS: Final = 2.0
QUIET_SECONDS: Final = 0.5
"""A worker has finished when it has sent no request for this long."""
YEAR_SECONDS: Final = 365 * 86400
KAZOO_PREFIX: Final = "kazoo: "

Part = Callable[[coord.Client, str, int], Awaitable[list[Figure]]]
"""A measurement, which gets a client, an unused path and the size."""


async def _create(zk: coord.Client, znodes: Iterable[tuple[str, bytes]], *, ephemeral: bool = False) -> None:
    listed = list(znodes)
    await zk.ensure_path(listed[0][0].rpartition("/")[0])
    for start in range(0, len(listed), PER_TRANSACTION):
        transaction = zk.transaction()
        for path, data in listed[start : start + PER_TRANSACTION]:
            transaction.create(path, data, ephemeral=ephemeral)
        await transaction.commit()


async def _median_ms(action: Callable[[], Awaitable[object]], rounds: int = ROUNDS) -> float:
    seconds = []
    for _ in range(rounds):
        began = time.perf_counter()
        await action()
        seconds.append(time.perf_counter() - began)
    return statistics.median(seconds) * 1000


@contextmanager
def _kazoo_client(hosts: str) -> Iterator[KazooClient]:
    client = KazooClient(hosts, timeout=SESSION_SECONDS)
    client.start()
    try:
        yield client
    finally:
        client.stop()
        client.close()


def _command(zk: coord.Client, *words: str) -> list[str]:
    return [sys.executable, "-m", "coord", "--server", zk.hosts, *words]


def _command_ms(zk: coord.Client, *words: str) -> float:
    run = partial(subprocess.run, _command(zk, *words), check=True, capture_output=True)
    return timeit(run, number=1) * 1000


def _console_export_ms(zk: coord.Client, path: str) -> float:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with subprocess.Popen(
        _command(zk, "console", "--port", "0"), stdout=subprocess.PIPE, text=True
    ) as console:
        try:
            assert console.stdout is not None
            (origin,) = re.findall(r"http://[\d.]+:\d+", console.stdout.readline())
            opener.open(f"{origin}/api/znode?path=/").read()  # The console has now connected.
            return timeit(lambda: opener.open(f"{origin}/api/export?path={path}").read(), number=1) * 1000
        finally:
            console.kill()


async def _subtrees(zk: coord.Client, path: str, count: int) -> list[Figure]:
    subtree = ("", "/orders", "/orders/1", "/profile")
    users = range(count // len(subtree))
    await _create(zk, ((f"{path}/{user}{suffix}", b"x") for user in users for suffix in subtree))
    return [
        Figure("`stat`, as a baseline", "ms", _command_ms(zk, "stat", path)),
        Figure("`ls -R`", "ms", _command_ms(zk, "ls", "-R", path)),
        Figure("`tree`", "ms", _command_ms(zk, "tree", path)),
        Figure("`export`", "ms", _command_ms(zk, "export", path)),
        Figure("Export in the console", "ms", _console_export_ms(zk, path)),
        Figure("`setAcl -R`", "ms", _command_ms(zk, "setAcl", "-R", path, "world:anyone:cdrwa")),
        Figure("`deleteall`", "ms", _command_ms(zk, "deleteall", path)),
    ]


async def _leaves(zk: coord.Client, path: str, count: int) -> list[Figure]:
    leaves = [(f"{path}/{number}", b"x") for number in range(count)]
    await _create(zk, leaves)
    ours = await _median_ms(partial(zk.delete_recursive, path), rounds=1)
    await _create(zk, leaves)
    with _kazoo_client(zk.hosts) as kazoo:
        theirs = timeit(partial(kazoo.delete, path, recursive=True), number=1) * 1000
    name = "`delete_recursive`"
    return [Figure(name, "ms", ours), Figure(KAZOO_PREFIX + name, "ms", theirs)]


async def _party(zk: coord.Client, path: str, count: int) -> list[Figure]:
    async def join() -> None:
        async with Party(zk, path).join(b"new"):
            pass

    async def join_with_kazoo() -> None:
        party = kazoo.Party(path, "new")
        party.join()
        party.leave()

    await _create(zk, ((f"{path}/{uuid4().hex}__party__", b"host") for _ in range(count)), ephemeral=True)
    name = "`Party.join` and leaving"
    with _kazoo_client(zk.hosts) as kazoo:
        return [
            Figure(name, "ms", await _median_ms(join)),
            Figure(KAZOO_PREFIX + name, "ms", await _median_ms(join_with_kazoo)),
        ]


def _instance_data(instance_id: str) -> bytes:
    """Return an instance of the service "web" in Curator's format, with a new payload."""
    return json.dumps({"name": "web", "id": instance_id, "payload": uuid4().hex}).encode()


async def _service(zk: coord.Client, path: str, count: int) -> list[Figure]:
    async def register() -> None:
        async with Discovery(zk, path).register(ServiceInstance("web", "127.0.0.1", 80)):
            pass

    async def update() -> None:
        await zk.set(f"{path}/web/{ids[0]}", _instance_data(ids[0]))
        await changes.receive()

    ids = [str(uuid4()) for _ in range(count)]
    await _create(zk, ((f"{path}/web/{each}", _instance_data(each)) for each in ids), ephemeral=True)
    figures = [Figure("`Discovery.register` and leaving", "ms", await _median_ms(register))]
    async with ServiceProvider(zk, path, "web") as provider:
        provider.pick()  # The first call after a change may cost more.
        figures.append(
            Figure("`ServiceProvider.pick`", "µs", timeit(provider.pick, number=PICKS) / PICKS * 1e6)
        )
    async with Discovery(zk, path).watch("web") as changes:
        await changes.receive()
        figures.append(Figure("One update, until a watcher has it", "ms", await _median_ms(update)))
    return figures


async def _wait_until_quiet(zk: coord.Client) -> None:
    counters = Counters(zk.hosts)
    while True:
        before = counters.read()
        await trio.sleep(QUIET_SECONDS)
        if counters.read() == before:
            return


async def _jobs(zk: coord.Client, path: str, count: int) -> list[Figure]:
    async def job(run: object) -> None:
        pass

    timetable = Timetable(zk, path)
    for number in range(count):
        timetable.add(f"job-{number}", job, every=YEAR_SECONDS)
    figures = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(timetable.run)
        await _wait_until_quiet(zk)
        for name, command in (("start", timetable.start), ("pause", timetable.pause)):
            began = time.process_time()
            await command("job-0")
            await _wait_until_quiet(zk)
            figures.append(Figure(f"`Timetable.{name}`", "ms of CPU", (time.process_time() - began) * 1000))
        timetable.stop()
    return figures


async def _threads(zk: coord.Client, path: str, count: int) -> list[Figure]:
    return await trio.to_thread.run_sync(_idle_workers, zk.hosts, path, count)


def _idle_workers(hosts: str, path: str, count: int) -> list[Figure]:
    started: SimpleQueue[object] = SimpleQueue()

    def work(item: object, grant: blocking.Grant) -> None:
        started.put(item)
        grant.wait_stopping()

    with blocking.connect(hosts, timeout=SESSION_SECONDS) as zk, ThreadPoolExecutor(1) as executor:
        partitioner = blocking.Partitioner(zk, path, range(count), settle=0.1)
        running = executor.submit(partitioner.run, work)
        try:
            for _ in range(count):
                started.get(timeout=SESSION_SECONDS)
            time.sleep(IDLE_SECONDS)  # The last threads are still on their way to the wait.
            wakeups = resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw
            began = time.process_time()
            time.sleep(IDLE_SECONDS)
            cpu_seconds = time.process_time() - began
            wakeups = resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw - wakeups
        finally:
            partitioner.stop()
        running.result()
    return [
        Figure("Waiting in `wait_stopping`", "wakeups/s", wakeups / IDLE_SECONDS),
        Figure("Waiting in `wait_stopping`", "ms of CPU/s", cpu_seconds * 1000 / IDLE_SECONDS),
    ]


PARTS: Final[Sequence[tuple[Part, int, str]]] = (
    (_subtrees, 20_000, "znodes"),
    (_leaves, 2_000, "leaves"),
    (_party, 5_000, "members"),
    (_service, 5_000, "instances"),
    (_jobs, 2_000, "jobs"),
    (_threads, 3_000, "threads"),
)
"""Each measurement, with its full size and what that size counts."""


async def _print_part(hosts: str, part: Part, size: int, noun: str) -> None:
    cells = defaultdict[tuple[str, str], list[str]](list)
    for count in (size // 10, size):
        async with coord.connect(hosts, timeout=SESSION_SECONDS) as zk:
            for figure in await part(zk, f"/{noun}-{count}", count):
                cells[figure.name, figure.unit].append(format_number(figure.value))
    for (name, unit), ours in cells.items():
        if not name.startswith(KAZOO_PREFIX):
            theirs = cells.get((KAZOO_PREFIX + name, unit), ["", ""])
            print("|", " | ".join([name, f"{size:,} {noun}", unit, *ours, *theirs]), "|", flush=True)


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.scale.features", description="Time commands and recipes at large sizes."
    )
    parser.add_argument("--percent", type=int, default=100, metavar="N", help="scale all sizes; default: 100")
    options = parser.parse_args(argv)
    if options.percent < 1:
        parser.error(f"--percent expects a number of at least 1, got {options.percent}")
    print_environment(" ".join([parser.prog, *argv]), ("coord", "kazoo", "trio"))
    print("| Work | Full size | Unit | coord, a tenth | coord, full | kazoo, a tenth | kazoo, full |")
    print("|---|---|---|--:|--:|--:|--:|")
    with standalone_server() as (hosts, _):
        for part, size, noun in PARTS:
            trio.run(_print_part, hosts, part, size * options.percent // 100, noun)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
