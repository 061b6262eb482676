"""The rule for an option that names what a command acts on, such as `--put-back`.

click and argparse keep only the last value of a repeated option. That lets a user override a setting in an
alias, but it would silently leave a part of the work undone here. Different values are therefore an error.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

RUN_FOR_EACH: Final = "run the command once for each"
KEEP_ONE: Final = "keep only one of them"


def why_ambiguous(values: Iterable[object], advice: str = RUN_FOR_EACH) -> str:
    """Return the error message if an option was given different `values`, or "" otherwise."""
    distinct = dict.fromkeys(map(str, values))
    if len(distinct) <= 1:
        return ""
    return f"expected one value, got {' and '.join(map(repr, distinct))}; {advice}"
