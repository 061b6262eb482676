"""The checks of ``make verify``. Each time limit is several times what the check needs on two idle cores."""

from __future__ import annotations

import shlex
from typing import Final

from tests.robustness.verify.runner import Check


def _module(name: str, arguments: str = "") -> list[str]:
    return ["-m", name, *shlex.split(arguments)]


SIMULATOR: Final = "tests.robustness.simulation"
SERVER_PARTS: Final = "--part peers --part members --part survivors --part stale"
CLIENT_PARTS: Final = "--part recipes --part caches --part barriers"
RELEASE_TESTS: Final = (
    "tests/repository/released/test_mixed_servers.py tests/repository/released/test_mixed_workers.py"
)

# The simulator runs every seed that a mutant may name, which shows that these seeds pass without the mutant.
CHECKS: Final = (
    Check("simulator", _module(SIMULATOR, f"{SERVER_PARTS} --seeds 100"), 600),
    Check("whole-stack", _module(SIMULATOR, f"{CLIENT_PARTS} --seeds 200 --barrier-seeds 50"), 1500),
    Check("explorer", _module("tests.robustness.exploration", "--short --seconds 15"), 600),
    Check("recipe-explorer", _module("tests.robustness.recipe_exploration", "--seconds 20"), 600),
    Check("odd-requests", _module("tests.robustness.odd_requests", "--seeds 300"), 600),
    Check("operators", _module("tests.robustness.operators", "--seeds 200"), 1200),
    Check("shipped-constants", _module("tests.robustness.shipped_constants"), 600),
    Check("nemesis", _module("tests.robustness.nemesis", "--seconds 120"), 600),
    Check("recipes-soak", _module("tests.robustness.recipe_soak", "--seconds 60"), 600, "without Curator"),
    Check("web-trial", _module("tests.robustness.web_trial", "--seconds 120"), 900),
    Check("mutants", _module("tests.robustness.simulation.mutants"), 1200),
    Check(
        "release", _module("pytest", f"-p tests.robustness.verify.report_skips -m '' {RELEASE_TESTS}"), 900
    ),
)
