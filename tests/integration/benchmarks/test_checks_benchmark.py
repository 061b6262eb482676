"""The benchmark of a grant's checks prints every row."""

import pytest

from benchmarks.recipes import checks


@pytest.mark.slow
def test_every_row_has_a_figure(capsys):
    checks.main(["--seconds", "0.01"])
    rows = [row for row in capsys.readouterr().out.splitlines() if "CPU µs" in row or "% of speed" in row]
    assert len(rows) == 8
    assert all(float(row.split()[-1].replace(",", "")) > 0 for row in rows)
