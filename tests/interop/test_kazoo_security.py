"""kazoo's own tests of TLS and SASL, unmodified: its harness starts three members with the zoo.cfg, the Java
key stores and the JAAS file that it writes for ZooKeeper."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.servers import free_port_range
from tests.support.tools import require_module

AS_JAVA = Path(__file__).parent / "as_java"


@pytest.mark.nightly
def test_kazoos_own_tests_of_tls_and_sasl(tmp_path: Path) -> None:
    for library in ("jks", "OpenSSL"):
        require_module(library)
    (tmp_path / "zookeeper-3.8.0.jar").touch()  # what the harness looks for
    log = tmp_path / "coord.log"
    tests = ["kazoo.tests.test_sasl", "kazoo.tests.test_client"]
    ran = subprocess.run(
        [
            *(sys.executable, "-W", "ignore", "-m", "pytest", "-q", "-p", "no:cacheprovider"),
            *("-p", "no:coord", "-c", os.devnull, "--rootdir", str(tmp_path)),
            *("--pyargs", *tests, "-k", "SASL or SSL"),
        ],
        cwd=tmp_path,
        env={
            **os.environ,
            "PATH": f"{AS_JAVA}:{os.environ['PATH']}",
            "COORD_PYTHON": sys.executable,
            "COORD_LOG": str(log),
            "ZOOKEEPER_PATH": str(tmp_path),
            "ZOOKEEPER_VERSION": "3.8.0",
            "ZOOKEEPER_PORT_OFFSET": str(free_port_range(30).start),  # ten for each member
            "PYTEST_ADDOPTS": "",
        },
        capture_output=True,
        text=True,
    )
    # The two that are skipped want a Kerberos realm of their own.
    assert re.search(r"\b5 passed, 2 skipped", ran.stdout), ran.stdout + ran.stderr + log.read_text()[-5000:]
    assert log.read_text().count("tls=only") >= 3
