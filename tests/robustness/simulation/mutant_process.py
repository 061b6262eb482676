"""The process that runs one mutant. It imports the mutated module from memory, so no file is copied.

The standard input is a JSON object with the mutated `file`, its `source`, and the `detector` to run with its
`arguments`. The last line of output is a JSON list: the seed, scenario or test that failed, and its message.
The list is empty if nothing failed. Any other output means that the detector itself is broken.

Each detector imports its modules only after the mutant has been installed.

Processes that a test starts import the original module, so such a test cannot detect a mutant.
"""

from __future__ import annotations

import json
import logging
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from pathlib import Path
from types import CodeType


class MutatedModule(SourceFileLoader):
    """Finds and loads one module from the given source, and neither reads nor writes cached bytecode."""

    def __init__(self, file: Path, source: str) -> None:
        super().__init__(".".join(file.with_suffix("").parts), str(file.absolute()))
        self._source = source

    def find_spec(self, name: str, path: object, target: object = None) -> ModuleSpec | None:
        return spec_from_file_location(name, self.path, loader=self) if name == self.name else None

    def get_code(self, fullname: str) -> CodeType:
        return compile(self._source, self.path, "exec", dont_inherit=True)


def run_seeds(part: str, seeds: Sequence[int]) -> list[str]:
    from tests.robustness.simulation.seeds import outcomes

    logging.getLogger().addHandler(logging.NullHandler())  # warnings are expected here
    for outcome in outcomes(part, seeds, processes=1):
        if outcome.failure is not None:
            return [str(outcome.seed), outcome.failure]
    return []


def run_scenario(name: str, seconds: float) -> list[str]:
    from tests.robustness.exploration.explorer import explore
    from tests.robustness.exploration.scenarios import LARGE, SCENARIOS

    outcome, _ = explore((SCENARIOS | LARGE)[name], seconds=seconds)
    return [] if outcome.failure is None else [name, f"after {len(outcome.trace)} steps: {outcome.failure}"]


def run_tests(*tests: str) -> list[str]:
    import pytest

    class Failures(list[pytest.TestReport]):
        __hash__ = object.__hash__

        def pytest_sessionstart(self) -> None:
            """Any failing example detects the mutant, and shrinking it can take minutes."""
            from hypothesis import Phase, settings  # pytest must import its plugin first

            settings.register_profile("unshrunk", settings(), phases=[Phase.explicit, Phase.generate])
            settings.load_profile("unshrunk")

        def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
            if report.failed:
                self.append(report)

    failures = Failures()
    options = ["-xq", "--tb=line", "-m", "", "-p", "no:cacheprovider"]
    status = pytest.main([*options, *tests], [failures])
    if failures:
        return [failures[0].nodeid, "it fails"]
    if status != pytest.ExitCode.OK:
        sys.exit(f"pytest could not run the tests: {status!r}")
    return []


DETECTORS = {"seeds": run_seeds, "scenario": run_scenario, "tests": run_tests}

if __name__ == "__main__":
    task = json.load(sys.stdin)
    sys.meta_path.insert(0, MutatedModule(Path(task["file"]), task["source"]))
    failure = DETECTORS[task["detector"]](*task["arguments"])
    print("\n" + json.dumps(failure))
