"""Apache ZooKeeper of any version, as a process.

Debian's 3.8 runs if it is installed. ``ZOOKEEPER_CLASSPATH='/somewhere/*'`` names the jars of another
version, with all that it needs: Maven's ``dependency:copy-dependencies`` puts them into one directory.
"""

from __future__ import annotations

from benchmarks.harness.java import CLASSPATH
from tests.support.servers import Implementation, ServerProcess


class ZooKeeperProcess(ServerProcess):
    """Runs ZooKeeper if `implementation` is ``Implementation.ZOOKEEPER``, and coord at the same address
    after it is changed."""

    classpath = CLASSPATH
    arguments: tuple[str, ...] = ()
    """Additional arguments for `coord serve`."""

    def _command(self) -> list[str]:
        command = super()._command()
        if self.implementation is Implementation.COORD:
            return [*command, *self.arguments]
        if self.classpath:
            command[command.index("-cp") + 1] = self.classpath
        return command
