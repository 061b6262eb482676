"""The tables of the benchmarks show the stored data."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from benchmarks.report import __main__ as report
from benchmarks.report.__main__ import DATA, DOCUMENTS, TLS_DOCUMENTS
from benchmarks.report.tables import BEGIN, END, by_encryption, figures, not_ahead, with_figures


def _data(members: str = "1", **sides: dict[str, Any]) -> dict[str, Any]:
    return {
        "machine": "2 cores",
        "versions": "coord 1",
        "date": "2026-01-31",
        "members": members,
        "sides": sides,
    }


def _side(factor: float, kills: int) -> dict[str, Any]:
    return {
        "rates": {"reads <1x1>": [1000 * factor, 3000 * factor, 2000 * factor]},
        "p99_us": {"reads <1x1>": [1500 / factor] * 3},
        "start_seconds": [1.0] * 3,
        "memory_bytes": [50_000_000] * 3,
        "failover_seconds": [0.25, 0.5, 0.75][:kills],
    }


@pytest.mark.parametrize("document", DOCUMENTS, ids=[document.name for document in DOCUMENTS])
def test_the_tables_in_the_documents_show_the_stored_data(document: Path) -> None:
    text = document.read_text("utf-8")
    runs, _ = report.read(DATA)
    assert text == with_figures(text, runs), "python -m benchmarks.report regenerates the tables"


@pytest.mark.parametrize("document", TLS_DOCUMENTS, ids=[document.name for document in TLS_DOCUMENTS])
def test_the_tls_tables_show_the_stored_data(document: Path) -> None:
    text = document.read_text("utf-8")
    _, tls = report.read(DATA)
    expected = with_figures(text, tls, footprint=False)
    assert text == expected, "python -m benchmarks.report regenerates the tables"


def test_a_table_has_medians_ratios_and_the_rows_in_which_coord_is_behind() -> None:
    runs = {
        "Three members": _data(coord=_side(2, 3), zookeeper=_side(1, 3)),
        "One server": _data(coord=_side(1, 0), zookeeper=_side(1.001, 0)),
    }
    text = figures(runs) + not_ahead(runs)
    assert "| reads <1x1> | 4,000 | 2,000 | 2.00 | 0.50 |" in text
    assert "| Three members: failover time, median (worst) | 0.50 s (0.75 s) |" in text
    assert "One server: failover time" not in text
    assert "*reads <1x1>* (one server: 1.00 times the throughput and 1.00 times the p99 latency)" in text
    assert "*reads <1x1>* (three members" not in text
    assert "3 rounds, measured on 2026-01-31 on one machine (2 cores). The versions were coord 1." in text


def test_only_the_startup_of_an_ensemble_mentions_the_wait() -> None:
    text = figures({"Three members": _data("3", coord=_side(1, 3)), "One server": _data(coord=_side(1, 0))})
    assert "| Three members: startup time (a new coord ensemble waits for 1.5 s on purpose" in text
    assert "| One server: startup time | 1.00 s |" in text


LEANER = {"start_seconds": [0.5], "memory_bytes": [25_000_000], "failover_seconds": [0.1]}


def test_if_coord_is_ahead_in_all_rows_the_text_says_so() -> None:
    text = not_ahead({"One server": _data(coord=_side(2, 3) | LEANER, zookeeper=_side(1, 3))})
    assert "coord is ahead in every row for *One server*." in text


@pytest.mark.parametrize(
    ("figure", "title"),
    [("start_seconds", "startup time"), ("memory_bytes", "memory"), ("failover_seconds", "failover time")],
)
def test_the_summary_covers_startup_memory_and_failover(figure: str, title: str) -> None:
    theirs = _side(1, 3)
    ours = _side(2, 3) | LEANER | {figure: [2 * value for value in theirs[figure]]}
    text = not_ahead({"Three members": _data(coord=ours, zookeeper=theirs)})
    assert f"**coord is behind or level in:** *{title}* (three members: 2.00 times ZooKeeper's).\n" in text


def test_a_table_of_coord_alone_has_no_comparison() -> None:
    text = figures({"One server": _data(coord=_side(2, 0))})
    assert "| reads <1x1> | 4,000 |\n" in text
    assert not_ahead({"One server": _data(coord=_side(2, 0))}) == ""


def test_rows_with_tls_have_a_table_of_their_own() -> None:
    side = _side(2, 0)
    for figure in ("rates", "p99_us"):
        side[figure] = {"reads 1x1": [2000.0], "reads 1x1, TLS": [1000.0]}
    side["others"] = {"reads 1x1": [0.1], "reads 1x1, TLS": [0.3]}
    with_tls = by_encryption(_data(coord=side))
    text = with_figures(f"{BEGIN}{END}", with_tls, footprint=False)
    assert "| Without TLS, operations per second | coord |\n| --- | ---: |\n| reads 1x1 | 2,000 |\n" in text
    assert "| With TLS, operations per second | coord |\n| --- | ---: |\n| reads 1x1 | 1,000 |\n" in text
    assert "startup time" not in text
    assert text.count("other programs had a median of 20 % and a maximum of 30 %.") == 1


def test_a_comparison_with_tls_has_only_ratios() -> None:
    sides = {"coord": _side(2, 0), "zookeeper": _side(1, 0)}
    for side, rate in zip(sides.values(), (3000.0, 2000.0), strict=True):
        side["rates"] = {"reads 1x1": [rate], "reads 1x1, TLS": [rate]}
        side["p99_us"] = {"reads 1x1": [100.0], "reads 1x1, TLS": [100.0]}
    text = figures(by_encryption(_data(**sides)), footprint=False)
    table = "| Throughput ratio | p99 latency ratio |\n| --- | ---: | ---: |\n| reads 1x1 | 1.50 | 1.00 |\n"
    assert f"| Without TLS {table}" in text
    assert f"| With TLS {table}" in text


def test_the_caption_covers_the_background_load_of_all_runs() -> None:
    quiet = _side(2, 0) | {"others": {"reads <1x1>": [0.1]}}
    busy = _side(2, 0) | {"others": {"reads <1x1>": [0.3]}}
    text = figures({"Three members": _data("3", coord=quiet), "One server": _data(coord=busy)})
    assert "other programs had a median of 20 % and a maximum of 30 %." in text


def test_only_the_text_between_the_comments_is_replaced() -> None:
    runs = {"One server": _data(coord=_side(2, 0))}
    once = with_figures(f"before\n{BEGIN}\nold\n{END}\nafter\n", runs)
    assert once == f"before\n{BEGIN}\n\n{figures(runs)}\n{END}\nafter\n"
    assert with_figures(once, runs) == once


@pytest.mark.parametrize("text", ["", BEGIN, f"{END}{BEGIN}", f"{BEGIN}{BEGIN}{END}", f"{BEGIN}{END}{END}"])
def test_a_document_without_one_place_for_figures_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="no place for figures"):
        with_figures(text, {"One server": _data(coord=_side(2, 0))})


def test_the_command_writes_the_documents(tmp_path: Path) -> None:
    document = tmp_path / "page.md"
    document.write_text(f"{BEGIN}{END}", encoding="utf-8")
    tls_document = tmp_path / "tls.md"
    tls_document.write_text(f"{BEGIN}{END}", encoding="utf-8")
    assert report.main(["--documents", str(document), "--tls-documents", str(tls_document)]) == 0
    assert "| With TLS" in tls_document.read_text("utf-8")
    assert "TLS" not in document.read_text("utf-8")
    assert "| reads 1x1 |" in document.read_text("utf-8")


def test_without_data_the_error_names_the_command_that_makes_them(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert report.main(["--data", str(tmp_path)]) == 1
    assert "python -m benchmarks.server --json" in capsys.readouterr().err


@pytest.mark.parametrize("shares", [[], [0.01], [0.051] * 100], ids=["quick", "partly checked", "compiling"])
@pytest.mark.parametrize(
    ("name", "row"),
    [("server-3.json", "failover"), ("server-1.json", "writes 1x1"), ("server-tls.json", "reads 1x1, TLS")],
)
def test_the_results_of_a_cold_jvm_are_not_published(name, row, shares, tmp_path: Path, capsys) -> None:
    directory = shutil.copytree(DATA, tmp_path / "data")
    data = json.loads((directory / name).read_text())
    data["sides"]["zookeeper"]["compiler_shares"][row] = shares
    (directory / name).write_text(json.dumps(data))
    document = tmp_path / "page.md"
    document.write_text(f"{BEGIN}{END}")

    assert report.main(["--data", str(directory), "--documents", str(document), "--tls-documents"]) == 1
    assert f"{name} has none for {row}:" in capsys.readouterr().err
    assert document.read_text() == f"{BEGIN}{END}"
