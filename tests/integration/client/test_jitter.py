"""Forked processes pause for different times, even if the program has seeded `random`."""

import subprocess
import sys

import pytest

from tests.support.waiting import WAIT_SECONDS

PROGRAM = """
import os, random
from coord.internal.guest.randomness import system_random

system_random.random()
child = os.fork()
random.seed(1)
os.write(1, b"%r " % system_random.uniform(0, 1))
if child:
    os.waitpid(child, 0)
"""


@pytest.mark.slow
@pytest.mark.posix("forks")
def test_a_forked_child_gets_its_own_numbers():
    first, second = subprocess.check_output([sys.executable, "-c", PROGRAM], timeout=WAIT_SECONDS).split()
    assert first != second
