"""Runs the trio tests of this directory in virtual time."""

from tests.support.virtual_time import pytest_itemcollected  # noqa: F401 (pytest calls it)
