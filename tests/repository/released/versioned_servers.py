"""Servers that run the code of a release or of this checkout, and can change it whenever they start."""

from __future__ import annotations

import sys

from benchmarks.harness.wire import four_letter_word, serves
from coord.wire.server_status import parse_status
from tests.support.servers import HOST, Implementation, ServerProcess, free_port
from tests.support.waiting import wait_until

SERVE = "import sys, coord.__main__ as program; print(program.__file__, flush=True); sys.exit(program.main())"


def python_for(source):
    """The start of a command whose process, and each of its children, imports coord from `source`."""
    return ["env", f"PYTHONPATH={source}", sys.executable, "-P"]


class Server(ServerProcess):
    """A server that can change its version whenever it starts."""

    def __init__(self, directory, config):
        super().__init__(
            directory, {"maxSessionTimeout": "120000", **config}, implementation=Implementation.COORD
        )
        self.source = None

    def launch(self, source):
        """Stop the server if it is running, and start it from `source` without waiting."""
        assert self.stop() == 0, self.tail()
        self.source = source
        self.spawn()

    def wait_until_it_serves(self):
        wait_until(lambda: serves(self.port, 10), lambda: f"a session on this server:\n{self.tail()}")
        programs = [line for line in self.log.read_text().splitlines() if line.endswith("__main__.py")]
        assert programs[-1] == str(self.source / "coord/__main__.py")

    def restart_from(self, source):
        self.launch(source)
        self.wait_until_it_serves()

    @property
    def leads(self):
        return parse_status(four_letter_word(self.port, "srvr")).mode == "leader"

    def _command(self):
        *_, config = super()._command()
        return [*python_for(self.source), "-c", SERVE, "serve", config]


def ensemble_of(stack, directory, source, config=()):
    """Start three members from `source`, and return them once they serve. `stack` kills them."""
    members = {f"server.{member}": f"{HOST}:{free_port()}:{free_port()}" for member in (1, 2, 3)}
    config = {"initLimit": "10", "syncLimit": "5", **members, **dict(config)}
    servers = [Server(directory / str(member), config) for member in (1, 2, 3)]
    for member, server in enumerate(servers, start=1):
        (server.directory / "data").mkdir()
        (server.directory / "data/myid").write_text(f"{member}\n")
        stack.callback(server.kill)
        server.launch(source)
    for server in servers:
        server.wait_until_it_serves()
    return servers


def leader_of(servers):
    return wait_until(lambda: [server for server in servers if server.process and server.leads])[0]
