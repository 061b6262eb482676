"""Configures and runs ``coord serve`` on Windows."""

from __future__ import annotations

import socket
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from coord.operating.commands.ensemble import free_ports
from tests.support.waiting import WAIT_SECONDS
from tests.windows.programs import COORD, Program, python

HOST: Final = "127.0.0.1"
SESSION_SECONDS: Final = 40
"""The longest session timeout that a server grants by default. A busy machine does not reach it."""


def free_port() -> int:
    return free_ports([0])[0]


def coord_after(preparation: str) -> list[str]:
    """Return a command like `COORD`, whose process first runs the code `preparation`."""
    return python(f"{preparation}\nimport runpy\nrunpy.run_module('coord', run_name='__main__')")


class Server:
    """A server with its zoo.cfg and its data in `directory`. It keeps its port and data when it restarts."""

    def __init__(self, start: Callable[..., Program], directory: Path, *settings: str) -> None:
        self.port = free_port()
        self.address = f"{HOST}:{self.port}"
        self.data_dir = directory / "data"
        self.config_file = directory / "zoo.cfg"
        self._start = start
        lines = [
            f"dataDir={self.data_dir.as_posix()}",
            f"clientPort={self.port}",
            f"clientPortAddress={HOST}",
            "4lw.commands.whitelist=*",
            *settings,
        ]
        directory.mkdir(parents=True, exist_ok=True)
        self.config_file.write_text("\n".join(lines) + "\n", encoding="utf-8")

    def launch(self, command: Sequence[str] = COORD) -> Program:
        """Start the process, without waiting for it."""
        return self._start(*command, "serve", self.config_file)

    def start(self, command: Sequence[str] = COORD) -> Program:
        program = self.launch(command)
        program.expect("serving clients")
        return program

    def four_letter_word(self, word: str) -> str:
        with socket.create_connection((HOST, self.port), WAIT_SECONDS) as sock, sock.makefile() as answer:
            sock.sendall(word.encode())
            return answer.read()


def stop(server: Program) -> None:
    """Press Ctrl-C, and check that the server shuts down cleanly."""
    server.press_ctrl_c()
    assert server.wait() == 0, server.output
    assert "Traceback" not in server.output
