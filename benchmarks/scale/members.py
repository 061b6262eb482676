"""Measures the throughput of ensembles with 1 to 7 voters, and with three voters and observers.

All members and the load generator share the cores of one machine. With more members than cores, the rates do
not show how an ensemble of several machines would scale, so compare "CPU of all members" instead.
"""

from __future__ import annotations

import selectors
import time
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from benchmarks.harness.output import Figure
from benchmarks.harness.servers import Implementation, Member, scale_servers
from benchmarks.harness.wire import Connection, Request, ServerError, create, frame, get_data, set_data
from benchmarks.scale.repetition import warm_figures
from coord.operating.commands.ensemble import free_ports

ENSEMBLES: Final = ((1, 0, False), (3, 0, False), (5, 0, False), (7, 0, False), (3, 4, False), (3, 4, True))
"""Tuples of (voters, observers, whether followers act as observer masters)."""
DATA: Final = bytes(100)


def measure(
    implementation: Implementation, directory: Path, seconds: float, members_max: int
) -> Iterator[Figure]:
    """Measure the ensembles that have up to `members_max` members."""
    for voters, observers, observer_masters in ENSEMBLES:
        if voters + observers > members_max:
            continue
        name = f"{voters} + {observers} observers" if observers else f"{voters}"
        name += " at followers" if observer_masters else ""
        config = {"observerMasterPort": str(free_ports([0])[0])} if observer_masters else {}
        count, subdirectory = voters + observers, directory / name.replace(" ", "")
        with scale_servers(implementation, count, subdirectory, config, observers=observers) as members:
            yield from warm_figures(members, partial(_throughput, name, members, seconds))


def _throughput(name: str, members: Sequence[Member], seconds: float) -> Iterator[Figure]:
    leader = next(member for member in members if member.is_leader())
    paths = [f"/flood-{number}" for number in range(max(CONNECTIONS, len(members)))]
    with Connection(members[0].address) as connection:
        for path in paths:
            connection.call(create(path, DATA))
    addresses = [member.address for member in members]
    reads = [get_data(path) for path in paths]
    writes = [set_data(path, DATA) for path in paths]
    for kind, requests in (("reads", reads), ("writes", writes)):
        saturate(addresses, requests, seconds / 3)  # warms up; not counted
        cpu, began = sum(member.cpu_seconds() for member in members), time.monotonic()
        leader_cpu = leader.cpu_seconds()
        rate = saturate(addresses, requests, seconds)
        elapsed = time.monotonic() - began
        spent = sum(member.cpu_seconds() for member in members) - cpu
        leader_cpu, unit = leader.cpu_seconds() - leader_cpu, f"us/{kind[:-1]}"
        yield Figure(f"{name}: {kind}", "/s", rate)
        yield Figure(f"{name}: CPU of all members", unit, spent / (rate * elapsed) * 1e6)
        if kind == "writes":
            yield Figure(f"{name}: CPU of the leader", unit, leader_cpu / (rate * elapsed) * 1e6)


# -- the load --------------------------------------------------------------------------------------

CONNECTIONS: Final = 20
"""The total number of connections. Each server gets at least one."""
WINDOW: Final = 20
"""The number of requests in flight on each connection."""


def saturate(addresses: Sequence[tuple[str, int]], requests: Sequence[Request], seconds: float) -> float:
    """Return the maximum rate of requests per second. Raise `OSError` if a request fails.

    Each connection repeats one of `requests`, and sends a new request for every reply.
    """
    count = max(CONNECTIONS, len(addresses))
    connections = [Connection(addresses[number % len(addresses)]) for number in range(count)]
    frames = [frame(1, requests[number % len(requests)]) for number in range(count)]
    answered = 0
    with selectors.DefaultSelector() as selector:
        for connection, encoded in zip(connections, frames, strict=True):
            selector.register(connection.socket, selectors.EVENT_READ, (connection, encoded))
            connection.socket.sendall(encoded * WINDOW)
        began = time.monotonic()
        while time.monotonic() - began < seconds:
            for key, _ in selector.select(1.0):
                connection, encoded = key.data
                replies = connection.poll()
                if any(reply.err for reply in replies):
                    raise ServerError(f"the server answers with error {replies[0].err}")
                answered += len(replies)
                connection.socket.sendall(encoded * len(replies))
        elapsed = time.monotonic() - began
    for connection in connections:
        connection.close()
    return answered / elapsed
