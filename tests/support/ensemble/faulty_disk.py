"""`coord serve` with a disk and a resolver that can fail: ``python faulty_disk.py zoo.cfg``

It replaces the calls that write and sync files, and then runs the command. The replaced calls read the file
``disk`` next to zoo.cfg, which `EnsembleProcesses` writes. Without that file the disk is healthy::

    hang       writes and syncs block until the file changes, or is deleted
    slow 0.2   each sync takes this many seconds longer
    fail 28    each write and each sync fails with this errno

What was written before a failure stays. A process that coord starts to make a snapshot has a healthy disk.

If the file ``names`` exists next to zoo.cfg at startup, a stub replaces the system's resolver, and no name
service is queried. A name such as ``127.0.0.1.member-2.test`` resolves to the address with which it begins.
The file is empty while lookups work::

    hang       lookups block until the file changes, and then fail
    fail       lookups fail at once

If the file ``memory`` exists there at startup, the server sees a memory limit of that many bytes, of which
other programs leave no spare memory. The kernel does not enforce it.
"""

from __future__ import annotations

import math
import os
import socket
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from coord.__main__ import main
from coord.replica.clients.memory_guard import USABLE_SHARE
from coord.server.environment import Environment

DISK = "disk"
NAMES = "names"
MEMORY = "memory"
POLL_SECONDS = 0.01


def read_fault(file: Path) -> list[str]:
    """Return the words of the control file."""
    try:
        return file.read_text().split()
    except FileNotFoundError:
        return []


def call_with_fault(file: Path, call: Callable[..., int | None], *arguments: object) -> int | None:
    """Run `call` with the fault that the control file specifies."""
    while (fault := read_fault(file)) == ["hang"]:
        time.sleep(POLL_SECONDS)
    match fault:
        case ["fail", number]:
            raise OSError(int(number), os.strerror(int(number)))
        case ["slow", seconds] if call is not WRITE:
            time.sleep(float(seconds))
    return call(*arguments)


def name_of(member: int, address: str) -> str:
    """Return a name for the member that the stub resolves to `address`."""
    return f"{address}.member-{member}.test"


def resolve(file: Path, host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002 (as in socket)
    """`socket.getaddrinfo` with the fault that the control file specifies."""
    name = host.decode() if isinstance(host, bytes) else host
    if name and name.endswith(".test") and not flags & socket.AI_NUMERICHOST:
        if read_fault(file):
            while read_fault(file) == ["hang"]:
                time.sleep(POLL_SECONDS)
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        name = name.partition(".member-")[0]
    return GETADDRINFO(name, port, family, type, proto, flags | socket.AI_NUMERICHOST)


WRITE = getattr(os, "pwrite", None)  # On Windows, this module is imported but never run.
GETADDRINFO = socket.getaddrinfo

if __name__ == "__main__":
    config = Path(sys.argv[1])
    for name in ("pwrite", "fdatasync", "fsync"):
        setattr(os, name, partial(call_with_fault, config.with_name(DISK), getattr(os, name)))
    if config.with_name(NAMES).exists():
        socket.getaddrinfo = partial(resolve, config.with_name(NAMES))
    if config.with_name(MEMORY).exists():
        limit = int(config.with_name(MEMORY).read_text())
        Environment.memory_limit = lambda _: limit
        Environment.memory_use = lambda _, other_pids: 0
        Environment.cgroup_memory_uses = lambda _: [(limit, math.ceil(limit * USABLE_SHARE))]
    sys.exit(main(["serve", str(config)]))
