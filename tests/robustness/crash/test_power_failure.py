"""A local server loses power again and again, each time on the directory that the last failure has left."""

from __future__ import annotations

import math
import random
from dataclasses import dataclass, field

import pytest

import coord
from coord.server.disk import writer
from recipes import Lock
from tests.robustness.crash.power_failure import PowerFailure
from tests.support.extent import extent
from tests.support.local_in_process import local_config, running

FAILURES = 12


@dataclass
class Acknowledged:
    """What clients were told before the power failed."""

    tokens: list[int] = field(default_factory=lambda: [0])
    sessions: set[int] = field(default_factory=set)
    persistent: dict[str, bytes] = field(default_factory=dict)


async def work(server, power, chance, told):
    """Take locks, and sometimes write a persistent znode, until the power has failed."""
    while not power.has_failed:
        async with coord.connect(f"local:{server.config.data_dir}", timeout=40) as zk:
            if power.has_failed:
                return
            assert zk.session.id not in told.sessions
            told.sessions.add(zk.session.id)
            await delete_holders(zk)
            for _ in range(chance.randint(1, 4)):
                async with Lock(zk, "/lock") as grant:
                    if power.has_failed:
                        return
                    assert grant.token > told.tokens[-1]
                    told.tokens.append(grant.token)
                    data, ephemeral = chance.randbytes(chance.randrange(1500)), chance.random() < 0.7
                    path = await zk.create("/item-", data, ephemeral=ephemeral, sequential=True)
                    if not ephemeral and not power.has_failed:
                        assert path not in told.persistent
                        told.persistent[path] = data
                if chance.random() < 0.1:
                    await server._disk._write_trailer()  # as the timer would


async def delete_holders(zk):
    """Free the lock without waiting for the sessions from before the failure to expire."""
    for name in await zk.children("/lock") if await zk.exists("/lock") else []:
        await zk.delete(f"/lock/{name}")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(extent(5)))
async def test_power_failures_lose_only_ephemeral_state(tmp_path, monkeypatch, caplog, seed):
    monkeypatch.setattr(writer, "TRAILER_SECONDS", 3600)  # a busy machine must not shorten the tails
    monkeypatch.setattr(writer, "DEFERRED_SYNC_SECONDS", 3600)
    chance, told, directory = random.Random(seed), Acknowledged(), tmp_path / "first"
    contents = random.Random(chance.random())  # how many of these numbers are drawn depends on the timing
    directory.mkdir()
    failures, lost_tokens = 0, set()
    while failures < FAILURES or not lost_tokens or "discarding an unsynced write" not in caplog.text:
        failures += 1
        assert failures < 10 * FAILURES, "no failure has torn the log, or none has lost a grant"
        countdown = chance.randint(1, 30) if chance.random() < 0.2 else math.inf  # during the recovery
        with PowerFailure(directory, tmp_path / str(failures), contents, countdown) as power:
            async with running(local_config(directory)) as server:
                check_persistent(server, told)
                lost_tokens |= {token for token in told.tokens if token > server.replica.machine.zxid}
                power.countdown = chance.randint(1, 40)
                await work(server, power, contents, told)
        (directory,) = power.images
        if chance.random() < 0.3:  # as a tmp cleaner may
            (directory / "coord/epochs").unlink(missing_ok=True)
    async with running(local_config(directory)) as server:
        check_persistent(server, told)


def check_persistent(server, told):
    nodes = server.replica.machine.tree.nodes
    assert {path: nodes[path].data for path in told.persistent if path in nodes} == told.persistent
