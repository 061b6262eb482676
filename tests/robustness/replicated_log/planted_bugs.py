"""Mistakes that a user of the broker registry can make. The model must find the messages that they lose.

Mistakes in the follower tracker's own rules are mutants, in tests/robustness/simulation/mutants.txt.
"""

from __future__ import annotations

import inspect
import sys
from types import ModuleType
from typing import Final

from demos._support import log as demo_log
from tests.robustness.replicated_log import model

BUGS: Final = {
    "no-caught-up": (model, ", caught_up=())", ", caught_up=view.ids)"),
    "no-fencing": (demo_log, "if leader_epoch < log.leader_epoch:", "if False:"),
    "early-acknowledgement": (demo_log, "wait_replicated(offset + 1)", "wait_replicated(0)"),
}
"""For each bug: a module, a text that occurs once in its source, and the replacement."""

CLEANUP_BUGS: Final = {
    "no-discard": (demo_log, "del self._logs[name]", "pass"),
    "discard-whole-topic": (
        demo_log,
        "removal.covers(log.topic_id, log.partition, log.leader_epoch)",
        "removal.topic_id == log.topic_id",
    ),
}
"""Like `BUGS`, for the model with faults in the metadata."""


def program_with(bug: str) -> model.Program:
    original, old, new = (BUGS | CLEANUP_BUGS)[bug]
    source = inspect.getsource(original)
    assert source.count(old) == 1, f"{original.__name__} must contain {old!r} once"
    changed = ModuleType(f"{original.__name__}_with_bug")
    changed.__package__ = original.__package__
    sys.modules[changed.__name__] = changed  # for `dataclass`
    exec(source.replace(old, new), vars(changed))
    if original is demo_log:
        return model.Program(broker=changed.LogBroker)
    return model.Program(own_controller=changed.run_own_controller)
