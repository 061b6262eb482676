"""The benchmark of the server runs, or says why it cannot. Speed is not tested."""

from __future__ import annotations

import dataclasses
import json
import socket
from importlib.util import find_spec
from pathlib import Path

import pytest

from benchmarks.__main__ import SELECTION
from benchmarks.harness.servers import Ensemble, Implementation
from benchmarks.server import __main__ as server
from benchmarks.server.measure import ROWS, LoadGenerator, measure, with_tls
from tests.support.tools import missing_program

TINY = [dataclasses.replace(row, operations=2 * row.connections * row.outstanding) for row in ROWS]


@pytest.mark.nightly
@pytest.mark.needs(missing_program("cc"))
def test_every_row_is_measured_and_printed(capsys: pytest.CaptureFixture[str]) -> None:
    sides, names = measure([Implementation.COORD], 3, 1, TINY, kills=1)
    side = sides[Implementation.COORD]
    assert "coord" in names[Implementation.COORD]
    for figure in (side.rates, side.p50_us, side.p99_us, side.cpu_us):
        assert list(figure) == [row.title for row in ROWS]
    assert all(values[0] > 0 for values in side.rates.values())
    assert all(side.p50_us[row.title] <= side.p99_us[row.title] for row in ROWS)
    assert len(side.start_seconds) == len(side.memory_bytes) == len(side.failover_seconds) == 1

    server.show(sides, {"command": "make it"})
    shown = capsys.readouterr().out
    assert [row.title for row in ROWS if row.title not in shown] == []
    assert "a new leader" in shown


@pytest.mark.slow
@pytest.mark.needs(missing_program("cc"))
def test_the_results_are_written_as_json(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "one.json"
    words = ["--members", "1", "--rounds", "1", "--only", "reads 1x1", "--quick", "--alone"]
    assert server.main([*words, "--json", str(file)]) == 0
    data = json.loads(file.read_text())
    assert data["command"] == " ".join(["python -m benchmarks.server", *words, "--json", str(file)])
    assert list(data["sides"]) == [Implementation.COORD]
    assert list(data["sides"][Implementation.COORD]["rates"]) == ["reads 1x1"]
    assert data["machine"] in capsys.readouterr().out


@pytest.mark.nightly
@pytest.mark.needs(missing_program("cc"))
@pytest.mark.needs(missing_program("keytool"))
@pytest.mark.needs("" if Path("/usr/include/openssl/ssl.h").exists() else "OpenSSL's headers are missing")
def test_the_same_load_runs_with_tls() -> None:
    tiny = with_tls(TINY[:3])
    sides, _ = measure([Implementation.COORD], 1, 1, tiny, kills=0)
    assert list(sides[Implementation.COORD].rates) == [row.title for row in tiny]
    assert list(sides[Implementation.COORD].rates)[:2] == ["reads 1x1", "reads 1x1, TLS"]


@pytest.mark.slow
@pytest.mark.needs(missing_program("cc"))
def test_a_failed_load_ends_the_benchmark(tmp_path: Path) -> None:
    generator = LoadGenerator(tmp_path)
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))  # a port of ours, on which nothing listens
        with pytest.raises(OSError, match="reads 1x1: load: cannot connect"):
            generator.run(ROWS[0], f"127.0.0.1:{sock.getsockname()[1]}")


def test_without_a_compiler_there_is_an_error_message(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("PATH", "")
    assert server.main(["--members", "1"]) == 1
    assert "it needs a compiler" in capsys.readouterr().err


def test_without_java_zookeeper_is_not_measured(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")
    with pytest.raises(OSError, match="java is not installed"):
        Ensemble(Implementation.ZOOKEEPER, 1, tmp_path)


@pytest.mark.slow
def test_if_a_server_ends_by_itself_the_error_has_the_last_line_of_its_log() -> None:
    config = {"tickTime": "no number"}
    with (
        pytest.raises(OSError, match=r"does not serve: .*tickTime"),
        Ensemble.temporary(Implementation.COORD, 1, config=config),
    ):
        pass


def test_the_selection_names_existing_modules() -> None:
    assert [name for name, *_ in SELECTION if find_spec(f"benchmarks.{name}") is None] == []
