"""Generates, plays and shrinks sequences of operator actions."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path
from random import Random

from tests.robustness.operators.actions import AbandonedFilesReturned, Operator
from tests.robustness.operators.machine import Machine
from tests.robustness.operators.rules import Violation

WEIGHTS = {
    "write": 10,
    "start": 3,
    "stop": 2,
    "kill": 3,
    "backup": 2,
    "repeat": 3,
    "salvage": 1,
    "salvage:write": 3,
    "abandon": 2,
    "restore:backup:move": 1,
    "restore:backup:empty": 1,
    "restore:directory:move": 1,
    "copy:cp": 0.5,
    "copy:archive": 0.5,
    "copy:tar": 0.5,
    "copy:files": 1.5,
    "copy:follow": 0.5,
    "clone": 1,
    "link:log:absolute": 2,
    "link:log:relative": 1,
    "link:snapshots:absolute": 2,
    "link:snapshots:relative": 1,
    "unmount:log:empty": 2,
    "unmount:log:absent": 1,
    "unmount:snapshots:empty": 2,
    "unmount:snapshots:absent": 1,
    "unmount:logdir:empty": 1.5,
    "unmount:data:empty": 1,
    "mount": 3,
    "logdir:moved": 2,
    "logdir:unmoved": 1,
    "logdir:files": 1,
}
"""The relative frequency of each action. A change gives every seed another sequence."""
ACTIONS_PER_SEQUENCE = 14
KINDS_PER_SEQUENCE = 7
"""A sequence uses only some kinds of actions, and so reaches deeper states than a uniform mix would."""
WRITES_FOR_SNAPSHOT = 4
ENDING = ("mount", "start", "stop")


def generate(seed: int) -> list[str]:
    random = Random(seed)
    all_kinds = sorted(set(map(_kind_of, WEIGHTS)))
    kinds = {"write", "mount", *random.sample(all_kinds, KINDS_PER_SEQUENCE)}
    choices = [action for action in WEIGHTS if _kind_of(action) in kinds]
    weights = [WEIGHTS[action] for action in choices]
    actions = ["write"] * random.choice([1, WRITES_FOR_SNAPSHOT])
    for action in random.choices(choices, weights, k=ACTIONS_PER_SEQUENCE):
        actions += [*_preparation_for(action), action]
    return actions


def _kind_of(action: str) -> str:
    return action.partition(":")[0]


def _preparation_for(action: str) -> list[str]:
    """Return the actions that create the volume that `action` unmounts."""
    if _kind_of(action) != "unmount":
        return []
    volume = action.split(":")[1]
    link = f"link:{volume}:absolute"
    return [link] if link in WEIGHTS else ["logdir:moved", "write"]


def play(actions: Sequence[str], say: Callable[[str], None] = lambda text: None) -> dict[str, Violation]:
    """Perform the actions and the `ENDING` on a new machine. Return the violations by their kind."""
    violations = []
    with tempfile.TemporaryDirectory(prefix="operators-") as root:
        operator = Operator(Machine(Path(root)), lambda text: say("    " + text.replace(f"{root}/", "")))
        try:
            with closing(operator.server):
                for action in [*actions, *ENDING]:
                    say(action)
                    operator.perform(action)
        except Violation as violation:
            violations.append(violation)
        except AbandonedFilesReturned:
            pass
        except Exception as error:
            error.add_note(f"To replay the sequence, run: {replay_command(actions)}")
            raise
    return {violation.kind: violation for violation in [*operator.poor_advice, *violations]}


def shrink(actions: list[str], kind: str) -> list[str]:
    """Remove ever smaller runs of actions, as long as the violation of this kind remains."""
    size = max(1, len(actions) // 3)
    while size:
        for start in reversed(range(0, len(actions), size)):
            fewer = actions[:start] + actions[start + size :]
            if kind in play(fewer):
                actions = fewer
        size //= 2
    return actions


def replay_command(actions: Sequence[str]) -> str:
    return f'python -m tests.robustness.operators --replay "{" ".join(actions)}"'
