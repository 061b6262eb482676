"""Measures the CPU time and memory of a server and its read replicas (``readers=N`` in zoo.cfg).

All processes share the cores of one machine with the load generator, so a rate would be meaningless. Instead,
the processes are suspended, sent the same number of requests each, and resumed. The CPU time per request
shows what each process could do on its own core.
"""

from __future__ import annotations

import os
import re
import signal
import socket
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import median
from typing import Final

from benchmarks.harness.output import Figure
from benchmarks.harness.servers import (
    START_SECONDS,
    Implementation,
    Member,
    memory_of,
    precise_cpu_seconds,
    scale_servers,
)
from benchmarks.harness.wire import Connection, Request, connect_frame, create, frame, get_data, set_data
from coord.operating.commands.ensemble import free_ports
from coord.wire.records import Op

READERS: Final = (0, 1, 3)
CLIENTS: Final = 50
"""The number of clients per process."""
REQUESTS: Final = 20
"""The number of requests per client and round."""
ROUNDS: Final = 50
WINDOW: Final = 500
"""The number of requests in flight while the znodes are created."""
DATA: Final = bytes(100)
REPLY_BYTES: Final[dict[int, int]] = {Op.GET_DATA: 192, Op.SET_DATA: 88}
"""The size of a successful reply, with 100 bytes of data."""


def measure(implementation: Implementation, directory: Path, znodes: int) -> Iterator[Figure]:
    """Measure a server with 0 to 3 readers. ZooKeeper has none."""
    for readers in READERS if implementation == Implementation.COORD else ():
        peer_port, election_port = free_ports([0, 0])
        config = {
            "server.1": f"127.0.0.1:{peer_port}:{election_port}",
            "standaloneEnabled": "false",
            "readers": str(readers),
            "tickTime": "60000",
        }
        with scale_servers(implementation, 1, directory / str(readers), config) as (server,):
            processes = [server.pid, *_reader_pids(server, readers)]
            before = [memory_of(pid) for pid in processes]
            with Connection(server.address) as connection:
                for _ in connection.pipeline(
                    (create(f"/{number}", DATA) for number in range(znodes)), WINDOW
                ):
                    pass
            grown = [memory_of(pid) - earlier for pid, earlier in zip(processes, before, strict=True)]
            clients = _connect_clients(server, len(processes))
            name = f"{readers} readers"
            for kind, request in (("read", get_data("/0")), ("write", set_data("/0", DATA))):
                # Each process answers its own reads, but applies all writes.
                answered = CLIENTS * REQUESTS * (1 if kind == "read" else len(processes))
                costs = [seconds / answered * 1e6 for seconds in _cpu_per_round(processes, clients, request)]
                yield Figure(f"{name}: the server", f"us/{kind}", costs[0])
                if readers:
                    yield Figure(f"{name}: each reader", f"us/{kind}", sum(costs[1:]) / readers)
            yield Figure(f"{name}: memory of the server", "bytes/znode", grown[0] / znodes)
            if readers:
                yield Figure(
                    f"{name}: memory of each reader", "bytes/znode", sum(grown[1:]) / readers / znodes
                )
                yield Figure(f"{name}: memory of each reader, empty", "MB", sum(before[1:]) / readers / 1e6)
            for client in clients:
                client.close()


def _reader_pids(server: Member, count: int) -> list[int]:
    """The process ids of the readers, once all of them serve."""
    deadline = time.monotonic() + START_SECONDS
    while len(re.findall(r"listening reader=", log := server.log())) < count:
        if server.has_ended() or time.monotonic() > deadline:
            raise OSError(f"the readers do not serve: {server.last_log_line()}")
        time.sleep(0.05)
    return [int(pid) for pid in re.findall(r"starting a read replica reader=\d+ pid=(\d+)", log)]


def _connect_clients(server: Member, processes: int) -> list[socket.socket]:
    """Open `CLIENTS` sessions on each process.

    The kernel chooses which process accepts a connection. The first byte of the session id identifies it.
    """
    by_member: dict[int, list[socket.socket]] = {}
    while sum(map(len, by_member.values())) < CLIENTS * processes:
        client = socket.create_connection(server.address, START_SECONDS)
        client.sendall(connect_frame(600_000))
        member = client.recv(41, socket.MSG_WAITALL)[12]
        if len(by_member.setdefault(member, [])) < CLIENTS:
            by_member[member].append(client)
        else:
            client.close()
    return [client for clients in by_member.values() for client in clients]


def _cpu_per_round(
    processes: Sequence[int], clients: Sequence[socket.socket], request: Request
) -> list[float]:
    """The CPU time of each process for a round, in seconds: the median of `ROUNDS`."""
    rounds = []
    for _ in range(ROUNDS):
        for process in processes:
            os.kill(process, signal.SIGSTOP)
        for client in clients:
            client.sendall(frame(1, request) * REQUESTS)
        before = [precise_cpu_seconds(pid) for pid in processes]
        for process in processes:
            os.kill(process, signal.SIGCONT)
        for client in clients:
            client.recv(REPLY_BYTES[request[0]] * REQUESTS, socket.MSG_WAITALL)
        rounds.append(
            [precise_cpu_seconds(pid) - earlier for pid, earlier in zip(processes, before, strict=True)]
        )
    return [median(spent) for spent in zip(*rounds, strict=True)]
