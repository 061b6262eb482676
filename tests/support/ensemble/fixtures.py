"""An ensemble that the tests of a module share, because starting three processes dominates their time."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
import trio

from tests.support.ensemble.processes import EnsembleProcesses


@pytest.fixture(scope="module")
def shared_processes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EnsembleProcesses]:
    """Without a proxy, the ensemble has no background tasks and therefore outlives `trio.run`."""
    ensemble = EnsembleProcesses(tmp_path_factory.mktemp("ensemble"))
    trio.run(ensemble.__aenter__)
    yield ensemble
    trio.run(ensemble.__aexit__, None, None, None)


@pytest.fixture
async def ensemble(shared_processes: EnsembleProcesses) -> EnsembleProcesses:
    """Three serving members. A test may kill them or break their disks, but must use paths of its own."""
    shared_processes.revive()
    await shared_processes.until_all_serve()
    return shared_processes
