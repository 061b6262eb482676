"""The benchmark of the broker registry runs. Speed is not tested."""

from __future__ import annotations

import pytest

from benchmarks.recipes import brokers


@pytest.mark.slow
def test_every_row_is_measured(capsys: pytest.CaptureFixture[str]) -> None:
    assert brokers.main(["--partitions", "100", "--rounds", "1"]) == 0
    rows = capsys.readouterr().out.splitlines()
    for name in (
        "one ISR change",
        "a broker fails",
        "controlled shutdown",
        "controller failover",
        "standby failover",
    ):
        assert [row.split()[-2] for row in rows if row.startswith(name)] == ["ms", "ratio"]
