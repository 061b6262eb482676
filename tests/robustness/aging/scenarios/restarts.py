"""Scenarios in which servers with data directories are killed and started again in each cycle.

They run in real time, because virtual time does not wait for a disk. Besides the memory, they count the files
on the disk and the log entries that a start reads. They count only coord's own objects, because the number of
the others depends on which disk operations and handshakes are in progress during the census.
"""

from __future__ import annotations

from collections import Counter
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

import coord
import recipes
from coord.testing import embedded_ensemble, embedded_server
from tests.robustness.aging.scenario import (
    FEW_WARM_UP_CYCLES,
    SERVER_SETTINGS,
    Scenario,
    members_of,
    take_census,
)
from tests.support.waiting import time_limit, until


async def measure(open_servers, census, phases):
    counts = []
    with TemporaryDirectory(prefix="coord-aging-") as directory:
        async with open_servers(data_dir=directory, **SERVER_SETTINGS) as servers:
            members = members_of(servers)
            for keys in phases:
                for _ in keys:
                    await restart_and_lock(members)
                memory = await take_census(census, servers, only_coord=True)
                counts.append(memory + count_stored_history(members, Path(directory)))
    return counts


async def restart_and_lock(members):
    """Kill and start all members, and then take a lock, as a cron job does."""
    for member in members:
        await member.kill()
    for member in members:
        await member.start()
    servers = [member.server for member in members]
    await until(lambda: all(server.replica.serving for server in servers), "all members serve clients")
    client = coord.connect(members[0].connect_string, timeout=60, end_with_process=False)
    with time_limit("a lock after a restart"):
        async with client as zk, recipes.Lock(zk, "/job"):
            pass
    await until(partial(are_idle, servers), "all members have applied the log and finished their snapshots")


def are_idle(servers):
    newest = max(server.replica.peer.history.logged for server in servers)
    return all(
        server.replica.machine.zxid == server.replica.peer.history.durable == newest
        and not server.is_taking_snapshot
        for server in servers
    )


def count_stored_history(members, directory):
    files = (path for path in directory.rglob("*") if path.is_file())
    counts = Counter(f"{path.name.partition('.')[0]} files" for path in files)
    for member in members:
        counts["log entries that a start reads"] += member.server.replica.totals.startup_txns_loaded.total
    return counts


standalone_server = Scenario(partial(trio.run, measure, embedded_server), warm_up=FEW_WARM_UP_CYCLES)
ensemble = Scenario(partial(trio.run, measure, embedded_ensemble), warm_up=FEW_WARM_UP_CYCLES)
