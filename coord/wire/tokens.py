"""Fencing tokens as the commands accept and describe them. Sans-I/O."""

from __future__ import annotations

import re
from typing import Final

from coord.limits import RAISED_TOKEN_MAX

HOW_TO_KEEP_TOKENS: Final = (
    "Discarded data may have granted higher fencing tokens: `coord inspect` prints its highest one, so pass "
    "that to `coord raise-tokens --above` on the side that you keep"
)
"""The advice that must follow any advice to discard a history."""

_EXACT_FLOAT_MAX: Final = 1 << 53
"""A 64-bit floating-point number can represent every integer up to this one."""


def parse_fencing_token(text: str) -> int:
    """Parse the token that later ones must exceed, in decimal or as ``0x…``. Raises `ValueError`."""
    if not re.fullmatch(r"[0-9]{1,40}|0x[0-9a-fA-F]{1,40}", text):
        raise ValueError(f"expected a fencing token such as 21474836771 or 0x500000123, got {text!r}")
    token = int(text, 16 if text.startswith("0x") else 10)
    if token > RAISED_TOKEN_MAX:
        raise ValueError(
            f"expected a fencing token of at most {RAISED_TOKEN_MAX}, got {text}, which would leave only "
            f"{epochs_after(token):,} epochs for elections and restarts; check where this value comes from"
        )
    return token


def epochs_after(token: int) -> int:
    """Return how many later epochs a signed 64-bit zxid has room for."""
    return max(0, (1 << 31) - 1 - (token >> 32))


def last_token_of(epoch: int) -> int:
    """Return the highest token that the leader of this epoch can grant."""
    return (epoch + 1 << 32) - 1


def precision_note(floor: int) -> str:
    """Return a note if the tokens above `floor` are too large for floating-point numbers, or else ""."""
    if floor < _EXACT_FLOAT_MAX - 1:
        return ""
    return (
        "These tokens exceed 2^53, so JavaScript, jq and Lua in Redis round them. Compare them as 64-bit "
        'integers or as padded strings: see "Fencing tokens" in the manual.'
    )
