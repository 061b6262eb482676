"""`coord.testing` can be imported without a test framework."""

import subprocess
import sys

import pytest


@pytest.mark.slow
def test_no_test_framework_is_needed():
    """`trio.testing` imports pytest if it is installed, so the program makes both imports fail."""
    code = "import sys; sys.modules.update(pytest=None, hypothesis=None); import coord.testing"
    assert subprocess.run([sys.executable, "-c", code]).returncode == 0
