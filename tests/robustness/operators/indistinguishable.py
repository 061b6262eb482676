"""The sequences that get a refusal or poor advice, because the files cannot tell two situations apart.

None of them may violate the rules SILENT and ERASED.
"""

from __future__ import annotations

from typing import NamedTuple

from tests.robustness.operators.rules import Rule, Violation
from tests.robustness.operators.sequences import generate, play


class Indistinguishable(NamedTuple):
    actions: str
    """The shrunk sequence."""
    kind: str
    """The `Violation.kind` that it causes."""
    seeds: tuple[int, ...]
    """The seeds whose sequences reach the same situation."""
    reason: str


INDISTINGUISHABLE = {
    "a snapshot covers the absent log": Indistinguishable(
        actions="write write write write link:log:absolute unmount:log:empty write",
        kind="REFUSED in a start (is damaged at byte 0: files are missing: the snapshots and)",
        seeds=(25, 53, 65),
        reason=(
            "If a snapshot covers the whole log, an empty mount point looks like a log without files. The "
            "server starts with all data, and logs to the mount point. The mount then hides those writes, "
            "which still exist, and the server refuses to start without them."
        ),
    ),
}


def unexpected_violations(seed: int) -> list[Violation]:
    """Play the sequence of a seed, and return the violations that are not listed for it."""
    listed = {case.kind for case in INDISTINGUISHABLE.values() if seed in case.seeds}
    return [
        violation
        for violation in play(generate(seed)).values()
        if violation.kind not in listed or violation.rule in (Rule.SILENT, Rule.ERASED)
    ]
