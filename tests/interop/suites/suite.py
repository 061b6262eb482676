"""One suite of tests in Java: its libraries, its classes, and which of its tests are left out."""

from __future__ import annotations

import re
import shutil
import subprocess
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Final

import trio

from demos._support.maven import JarsMissing, fetch_jars

HERE: Final = Path(__file__).parent


class Missing(Exception):
    """The suite is unavailable on this machine. The message gives the reason."""


@dataclass(frozen=True)
class Suite:
    """`NAME/pom.xml` has the libraries, `NAME/tests.txt` the classes."""

    name: str
    title: str
    package: str
    """The common prefix of its class names."""
    main: str
    """The class that runs JUnit when the servers are coord's."""
    own_classes: tuple[str, ...]
    """The files in the directory ``java`` that replace the suite's own classes."""

    @cached_property
    def version(self) -> str:
        """The version of the first library."""
        found = re.search(r"<version>([^<]+)</version></dep", (HERE / self.name / "pom.xml").read_text())
        assert found is not None
        return found[1]

    @cached_property
    def left_out(self) -> dict[str, dict[str, str]]:
        """Return the classes in file order, each with its excluded tests and their reasons."""
        classes: dict[str, dict[str, str]] = {}
        for line in (HERE / self.name / "tests.txt").read_text().splitlines():
            if line.startswith("  "):
                test, reason = line.strip().split(": ", 1)
                classes[next(reversed(classes))][test] = reason
            elif line and not line.startswith("#"):
                classes[line] = {}
        return classes

    def libraries(self) -> Path:
        """The directory with the jars. Maven downloads them the first time; raises `Missing` if it cannot."""
        for program in ("java", "javac"):
            if shutil.which(program) is None:
                raise Missing(f"{program} is not installed (apt-get install openjdk-17-jdk-headless)")
        pom = (HERE / self.name / "pom.xml").read_text()
        try:
            return trio.run(fetch_jars, f"{self.name}-suite-{self.version}", pom)
        except JarsMissing as error:
            raise Missing(str(error)) from None

    def compile(self, jars: Path, directory: Path) -> Path:
        """Compile our classes into the directory, and return it."""
        sources = [str(HERE / "java" / source) for source in self.own_classes]
        command = ["javac", "-J-XX:-UsePerfData", "-nowarn", "-d", str(directory), "-cp", f"{jars}/*"]
        subprocess.run([*command, "-sourcepath", str(HERE / "java"), *sources], check=True)
        return directory


SUITES: Final = {
    "zookeeper": Suite(
        "zookeeper",
        "Apache ZooKeeper",
        "org.apache.zookeeper.",
        "coord.Main",
        (
            "coord/Main.java",
            "org/apache/zookeeper/server/NIOServerCnxnFactory.java",
            "org/apache/zookeeper/server/NettyServerCnxnFactory.java",
            "org/apache/zookeeper/test/JMXEnv.java",
        ),
    ),
    "curator": Suite(
        "curator",
        "Apache Curator",
        "org.apache.curator.",
        "org.junit.platform.console.ConsoleLauncher",
        ("org/apache/curator/test/ZooKeeperServerEmbeddedAdapter.java",),
    ),
}
