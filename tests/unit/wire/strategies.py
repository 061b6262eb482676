"""Hypothesis strategies for requests and for arbitrary values."""

from __future__ import annotations

from typing import Any

from hypothesis import strategies as st

from coord.wire.log_entry import Identities, Request
from coord.wire.records import Id, Op

TEXT = st.text(st.characters(exclude_categories=["Cs"]), max_size=10)
WHO: st.SearchStrategy[Identities] = st.lists(st.builds(Id, TEXT, TEXT), max_size=3).map(tuple)
LONGS = st.integers(-(1 << 63), (1 << 63) - 1)
OPS = st.sampled_from([int(op) for op in Op])
REQUESTS: st.SearchStrategy[list[Request]] = st.lists(
    st.tuples(LONGS, LONGS, OPS, WHO, st.binary(max_size=30)), min_size=1, max_size=8
)
ANYTHING: st.SearchStrategy[Any] = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False)
    | st.binary(max_size=48)
    | st.binary(min_size=16, max_size=16)
    | TEXT,
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(TEXT | st.integers(), inner, max_size=3),
    max_leaves=12,
)
