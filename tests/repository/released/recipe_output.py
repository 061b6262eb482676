"""Lists the JSON fields of the commands that inspect and repair topics, queues, locks and jobs.

These commands need data in particular states, such as a dead letter or a damaged topic, so they have their
own server. Each mode of a command has its own lines: ``coord --json topics plan --execute: submitted``.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from datetime import timedelta
from pathlib import Path

from coord import ACL, Id, Perms, blocking
from coord.testing import server_in_thread
from tests.repository.released.command_interface import output_of
from tests.repository.released.server_interface import json_fields

BINARY = b"\xff"
"""Data that is not UTF-8 is printed as ``data_base64``."""


def recipe_output(directory: Path) -> Iterator[str]:
    with server_in_thread() as server, blocking.connect(server.connect_string, timeout=40) as zk:
        hosts = server.connect_string
        commands = (_topics(zk), _recovery(directory), _queue(zk), _locks(zk), _jobs(zk))
        for group in commands:
            for mode, *arguments in group:
                output = output_of("--server", hosts, "--json", *mode.split(), *arguments)
                yield from json_fields(mode, output)
        yield from _console(hosts)


# Each of these generators prepares data, and yields a mode with its arguments. It continues after that
# command has run.


def _topics(zk: blocking.Client) -> Iterator[tuple[str, ...]]:
    """No controller runs, so only the commands change the topics. `topics wait` prints no result."""
    registry = blocking.BrokerRegistry(zk)
    first, second = (blocking.BrokerInfo(number, [("PLAINTEXT", "host", number)]) for number in (1, 2))
    with registry.register(first), registry.register(second):
        yield ("topics cluster-id",)
        yield "topics create", "orders", "--partitions=1", "--replication-factor=1"
        yield "topics create", "stranded", "--replica-assignment=9"
        yield "topics extend", "orders", "--partitions=2"
        yield "topics elect --force", "orders-0", "--broker=1", "--leader-epoch=5"
        yield "topics move", "orders-0", "1,2"
        zk.create("/brokers/topics/damaged", b"not JSON")
        yield ("topics",)
        yield ("topics list",)
        yield ("topics describe",)
        yield "topics cancel", "--all"
        yield "topics elect", "orders-0", "--broker=1", "--leader-epoch=6"
        yield "topics elect", "damaged-0"
        yield "topics plan", "--drain=9"
        yield "topics plan --execute", "--drain=9"
        yield "topics delete", "stranded"
        yield "topics retire", "8"


def _recovery(directory: Path) -> Iterator[tuple[str, ...]]:
    """Partition 1 of "orders" has too few replicas, and "audit" is skipped because it lacks partition 0."""
    partitions = {1: [("orders", 0), ("orders", 1), ("audit", 1)], 2: [("orders", 0)]}
    log = {"topic_id": None, "leader_epoch": 1, "last_entry_epoch": 1, "length": 1}
    files = []
    for broker, keys in partitions.items():
        replicas = [{"topic": topic, "partition": number, **log} for topic, number in keys]
        inventory = {"version": 1, "cluster_id": "shop", "broker_id": broker, "replicas": replicas}
        file = directory / f"inventory-{broker}.json"
        file.write_text(json.dumps(inventory))
        files.append(str(file))
    for mode in ("topics recover", "topics recover --execute"):
        yield mode, "--chroot=/recovered", "--brokers=1,2", *files


def _queue(zk: blocking.Client) -> Iterator[tuple[str, ...]]:
    queue = blocking.Queue(zk, "/queue", tries=1)
    for data in (b"dead", BINARY):
        queue.put(data)
        with suppress(ZeroDivisionError), queue.take():
            raise ZeroDivisionError
    held = [queue.put(data) for data in (b"held", BINARY)]
    for name in held:
        zk.create(f"/queue/taken/{name}", b"worker", ephemeral=True)  # as in kazoo
    waiting = queue.put(b"waiting")
    queue.put(b"delayed", delay=timedelta(days=1))
    yield "queue", "/queue"
    yield "locks", "/queue/taken"
    yield "locks", "/queue"
    yield "queue --put-back", min(queue.aside()), "/queue"
    yield "queue --put-back-all", "/queue"
    yield "queue --remove", waiting, "/queue"
    yield "queue --release", held[0], "--force", "/queue"
    yield "queue --layout curator", "/queue/entries"
    yield "queue --layout curator", "/brokers"  # a warning says that this is not a queue


def _locks(zk: blocking.Client) -> Iterator[tuple[str, ...]]:
    """The znodes have kazoo's names. Their owner ignores a request to release a lock."""
    for path, data in (("/locks/text", b"host"), ("/locks/binary", BINARY)):
        for owner in "ab":
            zk.create(
                f"{path}/{owner * 32}__lock__", data, ephemeral=True, sequential=True, make_parents=True
            )
        yield "locks", path
        yield "leader", path
    zk.create("/locks/hidden", acl=[ACL(Perms.ALL, Id("digest", "nobody:hash"))])
    yield "locks", "/locks"
    yield "export --with-ephemerals", "/locks/binary"
    yield "unlock --force", "/locks/binary"
    yield "unlock --force", "/locks/text"
    yield "unlock", "/locks/text"
    for owner, data in (("a", b"host"), ("b", BINARY)):
        zk.create(f"/barrier/member-{owner * 32}", data, ephemeral=True, make_parents=True)
    yield "locks", "/barrier"


def _jobs(zk: blocking.Client) -> Iterator[tuple[str, ...]]:
    with blocking.Once(zk, "/once").turn("first"):
        pass
    yield "jobs", "/once"
    # In their histories, APScheduler names a run by `job`, and Celery by `task_id`.
    run = {"due_s": 1, "due_ms": 1000, "outcome": "done", "number": 0, "job": "report", "task_id": "7"}
    zk.create("/plugin/history", json.dumps({"runs": [run]}), make_parents=True)
    yield "jobs", "/plugin"


def _console(hosts: str) -> Iterator[str]:
    """The command prints its address, and then runs until it is stopped."""
    command = [sys.executable, "-m", "coord", "--server", hosts, "--json", "console", "--port=0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield from json_fields("console", process.stdout.readline())
        finally:
            process.kill()
