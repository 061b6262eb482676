"""The rules that every recipe follows, and the usual reasons why one of them cannot apply to a recipe."""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple


class Rule(Enum):
    GRANTS = "A block is never entered with a lost grant, and `lost` is true before anyone else can acquire."
    CANCELLATION = "A timeout or cancellation loses nothing and consumes nothing."
    EXPIRY = "After a session expires, the recipe restores itself or raises, and its state is true meanwhile."
    REPLACEMENT = "If an empty server repeats the old zxids, the recipe becomes current or raises."
    REFUSAL = "If access is denied in a new session, the recipe raises, or says so and recovers afterwards."
    RESTART = "A restarted participant that has a name is counted once."
    RESTART_COST = "A restart of a participant or of the server costs only what it must."
    LIMITS = "A changed limit takes effect as documented, in both directions, for running and new processes."
    ARGUMENTS = "Arguments are validated before any side effect, and an iterable is consumed once."
    WAITING = "A long wait says what it waits for, and churn cannot stall it indefinitely."
    LAYOUTS = "Beside kazoo or Curator on the same path, a recipe interoperates or raises `LayoutConflict`."
    PROCESSES = "A pickled recipe works as a copy, or the error says what to send instead."
    CONVENTIONS = "`timeout`, `wait` and the truth of a result mean the same in every call that can wait."


class Exemption(NamedTuple):
    rule: Rule
    reason: str


EXCLUDES_NOBODY = Exemption(Rule.GRANTS, "It gives out nothing that excludes others.")
NO_PARTICIPANTS = Exemption(Rule.RESTART, "It has no participants.")
UNCOUNTED_PARTICIPANTS = Exemption(
    Rule.RESTART, "It does not count its participants. A restarted one waits until its old grant has expired."
)
NO_LIMIT = Exemption(Rule.LIMITS, "It has no limit that a program chooses.")
NO_LAYOUT = Exemption(Rule.LAYOUTS, "It reads any znodes, and has no layout.")
ONLY_IN_COORD = Exemption(Rule.LAYOUTS, "kazoo and Curator have no such recipe.")
NEVER_WAITS = Exemption(
    Rule.CONVENTIONS,
    "None of its calls waits for a resource. `waiting_calls.OTHER_CALLS` has the reason for each.",
)
