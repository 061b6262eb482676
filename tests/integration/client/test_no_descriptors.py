"""An import needs a file descriptor, so a client imports nothing while it recovers from a fault."""

import subprocess
import sys

import pytest

from tests.support.servers import Implementation, ServerProcess
from tests.support.waiting import WAIT_SECONDS

pytestmark = pytest.mark.slow

PROGRAM = """
import logging, resource, sys, threading
from coord.blocking import connect

class Outage(logging.Handler):
    is_logged = threading.Event()

    def emit(self, record):
        if record.getMessage().startswith("no connection to"):
            self.is_logged.set()

logging.getLogger("coord.client").addHandler(Outage(logging.WARNING))
with connect(sys.argv[1], timeout=40) as zk:
    zk.create("/alive")
    modules = set(sys.modules)
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, limits[1]))
    print("exhausted", flush=True)
    print("outage", Outage.is_logged.wait(float(sys.argv[2])), flush=True)
    input()
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    print("exists", zk.exists("/alive") is not None, "imported", sorted(set(sys.modules) - modules))
"""


def test_a_client_recovers_when_descriptors_are_free_again(tmp_path):
    with ServerProcess(tmp_path, implementation=Implementation.COORD) as server:
        hosts = f"localhost:{server.port},127.0.0.1:{server.port}"
        command = [sys.executable, "-c", PROGRAM, hosts, str(WAIT_SECONDS)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:
            try:
                assert program.stdout.readline() == "exhausted\n"
                server.kill()
                assert program.stdout.readline() == "outage True\n"
                server.start()
                assert program.communicate("\n", WAIT_SECONDS)[0] == "exists True imported []\n"
            finally:
                program.kill()
