"""Clients keep their sessions and locks while all disks pause for longer than the session timeout.

A client whose write is not answered reconnects during the pause. All clients of a test share one pause.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import product
from pathlib import Path
from threading import Event

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss

import coord
from coord import blocking
from tests.interop.curator.driver import JARS, SOURCE, missing_curator
from tests.support.ensemble.processes import FAST_FAILURE_DETECTION, EnsembleProcesses, three_members
from tests.support.kazoo_client import FAST_RETRY
from tests.support.servers import java_command
from tests.support.waiting import WAIT_SECONDS, wait_until

SESSION_SECONDS = 10
PAUSE_SECONDS = 32
"""This suffices for a client to abandon its connection, and then for a silent session to expire."""


@dataclass
class Holder:
    hosts: str
    path: str
    credentials: str
    activity: str
    acquired: Event = field(default_factory=Event)

    @property
    def auth(self) -> list[tuple[str, str]]:
        return [("digest", self.credentials)] if self.credentials else []


def holders_of(ensemble: EnsembleProcesses) -> Iterator[Holder]:
    addresses = {str(member): ensemble.hosts(member) for member in ensemble.ids} | {"all": ensemble.hosts()}
    cases = product(addresses, ["", "app:secret"], ["idle", "write", "write_and_read"])
    for name, credentials, activity in cases:
        path = f"/{name}-{'digest' if credentials else 'anonymous'}-{activity}"
        yield Holder(addresses[name], path, credentials, activity)


def pause_storage(ensemble: EnsembleProcesses, on_paused: Callable[[], object]) -> None:
    for member in ensemble.ids:
        ensemble.hang_disk(member)
    on_paused()
    time.sleep(PAUSE_SECONDS)
    ensemble.revive()


def hold_with_kazoo(holder: Holder, paused: Event, recovered: Event) -> None:
    # The default backoff matters: a very fast reconnection can rescue a session that is about to expire.
    zk = KazooClient(
        holder.hosts, timeout=SESSION_SECONDS, auth_data=holder.auth, command_retry=dict(FAST_RETRY)
    )
    zk.start(WAIT_SECONDS)
    try:
        with zk.Lock(holder.path):
            session = zk.client_id
            holder.acquired.set()
            assert paused.wait(WAIT_SECONDS)
            if holder.activity != "idle":
                with suppress(ConnectionLoss):
                    zk.set(holder.path, b"")
            if holder.activity == "write_and_read":
                zk.retry(zk.get, holder.path)
            assert recovered.wait(WAIT_SECONDS)
            zk.retry(zk.set, holder.path, b"")
            assert len(zk.retry(zk.get_children, holder.path)) == 1
            assert wait_until(lambda: zk.client_id) == session
    finally:
        zk.stop()
        zk.close()


def until_answered(request: Callable[[], object]) -> None:
    def is_answered() -> bool:
        with suppress(coord.ConnectionLost):
            request()
            return True
        return False

    wait_until(is_answered)


def hold_with_coord(holder: Holder, paused: Event, recovered: Event) -> None:
    with (
        blocking.connect(holder.hosts, timeout=SESSION_SECONDS, auth=holder.auth) as zk,
        blocking.Lock(zk, holder.path).acquire() as grant,
    ):
        holder.acquired.set()
        assert paused.wait(WAIT_SECONDS)
        if holder.activity != "idle":
            with suppress(coord.ConnectionLost):
                zk.set(holder.path, b"")
        if holder.activity == "write_and_read":
            until_answered(lambda: zk.get(holder.path))
        assert recovered.wait(WAIT_SECONDS)
        until_answered(lambda: zk.set(holder.path, b""))
        assert zk.exists(grant.path)


@pytest.mark.slow
@pytest.mark.parametrize("hold", [hold_with_kazoo, hold_with_coord], ids=["kazoo", "coord"])
async def test_python_clients_keep_their_locks(tmp_path: Path, hold: Callable[..., None]) -> None:
    async with three_members(tmp_path, **FAST_FAILURE_DETECTION) as ensemble:
        holders = list(holders_of(ensemble))
        paused, recovered = Event(), Event()
        with ThreadPoolExecutor(len(holders)) as threads:
            results = {holder.path: threads.submit(hold, holder, paused, recovered) for holder in holders}
            await ensemble.until(lambda: all(holder.acquired.is_set() for holder in holders))
            pause_storage(ensemble, paused.set)
            recovered.set()
    failures = [f"{path}: {result.exception()!r}" for path, result in results.items() if result.exception()]
    assert not failures, "\n".join(failures)


def check_curator(ensemble: EnsembleProcesses, directory: Path) -> None:
    holders = list(holders_of(ensemble))
    command = java_command(directory, str(SOURCE.with_name("LockHolders.java")), jars=JARS)
    command.append(str(SESSION_SECONDS * 1000))
    for holder in holders:
        command += [holder.hosts, holder.path, holder.credentials, holder.activity]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as jvm:
        try:
            assert jvm.stdout.read(1) == b"+"
            pause_storage(ensemble, lambda: jvm.stdin.write(b"+"))
            output, _ = jvm.communicate(b"+", WAIT_SECONDS)
        finally:
            jvm.kill()
    lost = [holder.path for holder in holders if holder.path not in output.decode().split()]
    assert not lost, "\n".join(lost)


@pytest.mark.java
@pytest.mark.needs(missing_curator())
async def test_curator_clients_keep_their_locks(tmp_path: Path) -> None:
    async with three_members(tmp_path, **FAST_FAILURE_DETECTION) as ensemble:
        check_curator(ensemble, tmp_path)
