"""A Curator client that stays connected while a test changes the ensemble."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.interop.curator.driver import JARS, JAVA


@contextmanager
def bystander(servers: str) -> Iterator[Callable[[], list[str]]]:
    """Yield a function that returns the servers that Curator uses, or none if it cannot read."""
    jars = ":".join(str(JAVA / f"{jar}.jar") for jar in (*JARS, "zookeeper", "slf4j-nop"))
    source = Path(__file__).with_name("Bystander.java")
    command = ["java", "-XX:TieredStopAtLevel=1", "-cp", jars, str(source), servers]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as java:

        def used_servers() -> list[str]:
            print(file=java.stdin, flush=True)
            return java.stdout.readline().replace(",", " ").split()

        try:
            yield used_servers
        finally:
            java.kill()
