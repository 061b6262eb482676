"""How much is tried: little by ``make quick``, more by ``make test``, far more by ``make nightly``.

Synopsis::

    SEEDS = extent(80)

    @settings(max_examples=extent(50))

    @pytest.mark.parametrize("members", [3, by_night(5)])
"""

from __future__ import annotations

import os
from typing import Any, Final

import pytest

_EXTENT: Final = os.environ.get("COORD_TEST_EXTENT", "usual")
_TIMES: Final = {"quick": 0.1, "usual": 0.2, "nightly": 20}

NIGHTLY: Final = _EXTENT == "nightly"


def extent(many: int) -> int:
    """How many seeds, examples or rounds this run tries, where `many` would leave little to chance."""
    return max(1, round(many * _TIMES[_EXTENT]))


def by_night(value: object, **options: Any) -> Any:
    """A parameter that only ``make nightly`` tries."""
    return pytest.param(value, marks=pytest.mark.nightly, **options)
