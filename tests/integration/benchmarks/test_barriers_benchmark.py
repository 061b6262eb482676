"""The benchmark of the barriers runs."""

from __future__ import annotations

import pytest

from benchmarks.recipes import barriers


@pytest.mark.slow
def test_every_phase_has_requests_and_bytes(capsys: pytest.CaptureFixture[str]) -> None:
    barriers.main(["3"])
    _, *rows = capsys.readouterr().out.splitlines()
    assert len(rows) == 7
    for row in rows:
        *_, requests, size = row.replace(",", "").split()
        assert 0 < float(requests) < float(size)


def test_a_count_must_be_a_number() -> None:
    with pytest.raises(SystemExit):
        barriers.main(["many"])
