"""The benchmark of the clients runs, and has all figures of each library. Speed is not tested."""

from __future__ import annotations

import pytest

from benchmarks.client import __main__ as client
from benchmarks.client.libraries import LIBRARIES
from benchmarks.client.measure import TINY, UNITS
from benchmarks.harness.servers import standalone_server


@pytest.mark.nightly
async def test_every_library_is_measured(capsys: pytest.CaptureFixture[str]) -> None:
    with standalone_server() as (hosts, warm_up):
        server, table = await client.measure(hosts, warm_up, TINY, 1)
    assert "coord" in server
    assert list(table) == list(LIBRARIES)
    for name, (figures,) in table.items():
        # kazoo's asynchronous API is only for many pending requests; the other figures are in kazoo's row.
        together = ("get, 100 callers", "set, 100 callers", "CPU of a get, 100 callers")
        assert set(figures) == set(together if name == "kazoo, async API" else UNITS), name
        assert all(value > 0 for figure, value in figures.items() if figure != "memory of a client")

    client.show(table, {"command": "make it"})
    shown = capsys.readouterr().out
    assert "make it" in shown
    assert [figure for figure in UNITS if figure not in shown] == []
