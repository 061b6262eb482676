"""The page "Set up production" works as written, and the runbook works on its ensemble. See `drill`."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.joining.hosts import can_have_namespaces
from tests.repository.docs.documents import ROOT
from tests.support.tools import missing_program, require

NOBODY = 65534


def missing_privileges() -> str:
    if not can_have_namespaces():
        return "the machines need root, unshare and ip"
    probe = ["setpriv", f"--reuid={NOBODY}", "test", "-r", str(ROOT / "coord"), "-a", "-x", sys.executable]
    return (
        "other users cannot read the checkout or run its Python" if subprocess.run(probe).returncode else ""
    )


@pytest.mark.nightly
@pytest.mark.timeout(600)  # it starts seven servers, and waits for several timeouts
def test_the_page_and_then_the_runbook_work_as_written() -> None:
    for program in ("openssl", "systemctl", "systemd-sysusers"):
        require(missing_program(program))
    has_prometheus = Path("/lib/systemd/system/prometheus.service").exists()
    require("" if has_prometheus else "Debian's package prometheus is not installed")
    require(missing_privileges())
    own_processes = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
    drill = [sys.executable, "-m", "tests.repository.docs.production.drill"]
    done = subprocess.run([*own_processes, *drill], cwd=ROOT, stdout=subprocess.PIPE, text=True)
    print(done.stdout)
    assert done.returncode == 0
    assert done.stdout.endswith("passed\n")
