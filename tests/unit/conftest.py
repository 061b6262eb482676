"""Unit tests run in pytest's process. One that starts another process fails."""

from tests.support.process_guard import (  # noqa: F401 (pytest calls them)
    pytest_runtest_call,
    pytest_runtest_setup,
)
