"""A short run in the simulated Kubernetes. `python -m tests.integration.joining.scaling` is the long one."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.integration.joining.hosts import can_have_namespaces


@pytest.mark.nightly
def test_pods_come_and_go() -> None:
    if not can_have_namespaces():
        pytest.skip("networks of its own need root, unshare and ip")
    command = [sys.executable, "-m", "tests.integration.joining.scaling", "--most", "3", "--least", "1"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    print(done.stdout)
    assert done.stdout.endswith("passed\n"), done.stderr
