"""A user id other than root's, and the marker for tests that switch to it."""

from __future__ import annotations

import os

import pytest

SERVICE = 12_345
only_root = pytest.mark.skipif(
    hasattr(os, "geteuid") and os.geteuid() != 0, reason="only root can give files away"
)
