"""The command that runs the mutants, on lists of harmless and obvious ones."""

from __future__ import annotations

import pytest

from tests.robustness.simulation.mutant_list import LISTS, ROOT, Mutant, mutants
from tests.robustness.simulation.mutants import Result, main, verdict

DISK = "tests/robustness/simulation/disk.py"
DISK_TEST = (
    "tests/robustness/simulation/test_simulation.py::test_a_disk_reads_from_its_log_as_far_as_that_goes_back"
)
RUN = "    def run(self) -> None:"


def entry(name, failing_seed, detector):
    """An entry whose mutant makes exactly one seed of the part `peers` fail."""
    bug = f"        assert self.seed != {failing_seed}, 'planted'"
    return f"{name} [cluster.py]\n- {RUN}\n+ {RUN}\n+ {bug}\n{detector}\n"


@pytest.fixture
def listed(tmp_path):
    return tmp_path / "mutants.txt"


def test_every_listed_mutant_matches_its_source():
    """If this fails, update the mutant's text in its list. ``make verify`` also compiles and runs it."""
    everything = [mutant for file in LISTS for mutant in mutants(file)]
    sources = {
        file: (ROOT / file).read_text(encoding="utf-8") for file in {mutant.file for mutant in everything}
    }
    assert [mutant.name for mutant in everything if sources[mutant.file].count(mutant.old) != 1] == []


def test_every_listed_mutant_names_its_detector():
    everything = [mutant for file in LISTS for mutant in mutants(file)]
    assert everything
    assert [mutant.name for mutant in everything if not (mutant.seed or mutant.scenario or mutant.test)] == []


def test_an_entry_without_a_detector_is_refused(listed, capsys):
    listed.write_text(entry("anonymous", 0, ""))
    assert main([], [listed]) == 1
    assert "anonymous: expected one `seed`, `scenario` or `test`" in capsys.readouterr().out


def test_names_must_be_unique(listed, capsys):
    listed.write_text(entry("twin", 0, "seed: 0") + "\n" + entry("twin", 1, "seed: 1"))
    assert main(["--check"], [listed]) == 1
    assert "2 mutants have the name 'twin'" in capsys.readouterr().out


@pytest.mark.slow
def test_the_named_seed_needs_no_search(listed, capsys):
    listed.write_text(entry("late", 5000, "seed: 5000"))
    assert main(["--seeds=0"], [listed]) == 0
    assert "detected: late: peers, seed 5000: AssertionError: planted" in capsys.readouterr().out


@pytest.mark.slow
def test_a_shifted_seed_is_reported_and_only_recorded_on_request(listed, capsys):
    text = "Some prose.\n\n" + entry("kept", 1, "seed: 1") + "\n" + entry("shifted", 0, "seed: 1")
    listed.write_text(text)
    assert main(["--only=shifted"], [listed]) == 0
    assert "peers, seed 0 instead of 1" in capsys.readouterr().out
    assert listed.read_text() == text
    assert main(["--only=shifted", "--update"], [listed]) == 0
    assert listed.read_text() == text.removesuffix("1\n") + "0\n"


@pytest.mark.slow
def test_a_survivor_fails_the_command(listed, capsys):
    listed.write_text(entry("rare", 5000, "seed: 0"))
    assert main(["--seeds=1"], [listed]) == 1
    assert "SURVIVED: rare" in capsys.readouterr().out


@pytest.mark.slow
def test_a_test_that_always_fails_is_refused(listed, tmp_path, capsys):
    (tmp_path / "test_a.py").write_text("def test_a(): assert False\n")
    listed.write_text(entry("harmless", 0, f"test: {tmp_path}/test_a.py::test_a\nreason: it is an example"))
    assert main([], [listed]) == 1
    assert "test_a fails without a mutant" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("addition", "expected"),
    [("Disk.read = None", Result.DETECTED), ("", Result.SURVIVED), ("import missing", Result.BROKEN)],
)
@pytest.mark.slow
def test_only_a_failing_test_detects_a_mutant(addition, expected):
    source = (ROOT / DISK).read_text()
    assert verdict(Mutant("example", "disk.py", source, source + addition, test=DISK_TEST)).result is expected
    assert (ROOT / DISK).read_text() == source
