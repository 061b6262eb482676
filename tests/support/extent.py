"""How many seeds, examples and rounds the randomized tests try. ``COORD_TEST_EXTENT`` selects the extent.

===================  ===============  ===============
COORD_TEST_EXTENT    Used by          ``extent(100)``
===================  ===============  ===============
``quick``            ``make quick``   10
``usual`` (default)  ``make test``    20
``nightly``          the nightly run  2,000
===================  ===============  ===============

The nightly run therefore tries 100 times as many as ``make test``.

Synopsis::

    @settings(max_examples=extent(50))

    for bit in range(0, bits, STRIDE): ...

    @pytest.mark.parametrize("members", [3, nightly_only(5)])
"""

from __future__ import annotations

import os
from typing import Any, Final

import pytest

_EXTENT: Final = os.environ.get("COORD_TEST_EXTENT", "usual")
_FACTORS: Final = {"quick": 0.1, "usual": 0.2, "nightly": 20}
if _EXTENT not in _FACTORS:
    raise ValueError(f"COORD_TEST_EXTENT must be one of {', '.join(_FACTORS)}, but is {_EXTENT!r}")

QUICK: Final = _EXTENT == "quick"
NIGHTLY: Final = _EXTENT == "nightly"

STRIDE: Final = 11 if QUICK else 1
"""Exhaustive tests try every case (each await, each bit). ``make quick`` tries every eleventh."""


def extent(count: int) -> int:
    """Scale `count` as in the table above. The result is at least 1."""
    return max(1, round(count * _FACTORS[_EXTENT]))


def nightly_only(value: object, **options: Any) -> Any:
    """A parameter with the marker ``nightly``, which ``make test-all`` omits."""
    return pytest.param(value, marks=pytest.mark.nightly, **options)
