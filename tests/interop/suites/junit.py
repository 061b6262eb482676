"""Runs the classes of a suite with JUnit, each in a JVM of its own, and reads the reports."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import xml.etree.ElementTree as ElementTree
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from tests.interop.suites.suite import HERE, Suite

CLASS_SECONDS: Final = 900
"""A class that takes longer is killed, and counts as failed."""

_JAVA: Final = (
    "-Xmx512m",
    "-XX:ActiveProcessorCount=2",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:-UsePerfData",
)
_ZOOKEEPER_PROPERTIES: Final = (
    # as ZooKeeper's own build sets them
    "-Dzookeeper.DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=",
    "-Dzookeeper.4lw.commands.whitelist=*",
    "-Dzookeeper.admin.enableServer=false",
)
_CLASS_PROPERTIES: Final = {"org.apache.zookeeper.test.BufferSizeTest": ("-Djute.maxbuffer=100",)}
"""The properties that a class sets only after its first server has started. A server in another process needs
them at its start."""


@dataclass
class Outcome:
    """The results of the tests of one class."""

    passed: int = 0
    skipped: int = 0
    """The number of tests that the suite itself has skipped."""
    failed: dict[str, str] = field(default_factory=dict)
    """The message of each failed test, by name."""


class JUnit:
    """Runs classes of a suite on coord or, without `classes`, on the suite's own ZooKeeper."""

    def __init__(self, suite: Suite, jars: Path, classes: Path | None, data: Path) -> None:
        """`data` is the directory of the key stores."""
        self._suite = suite
        self._jars = jars
        self._classes = classes
        self._data = data

    def run(self, name: str, left_out: Sequence[str]) -> Outcome:
        """Run a class without the tests that are left out."""
        with tempfile.TemporaryDirectory(prefix="coord-suite-") as directory:
            command = self._command(Path(directory), f"{self._suite.package}{name}", left_out)
            process = subprocess.Popen(
                command,
                cwd=directory,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
            try:
                output, _ = process.communicate(timeout=CLASS_SECONDS)
            except subprocess.TimeoutExpired:
                return Outcome(failed={"all": f"not finished after {CLASS_SECONDS} s"})
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
            outcome = _read_reports(Path(directory))
        if process.returncode and not outcome.failed:
            last = output.decode(errors="replace").strip().splitlines()[-1:]
            outcome.failed["all"] = last[0] if last else f"the JVM ended with status {process.returncode}"
        return outcome

    def _command(self, directory: Path, name: str, left_out: Sequence[str]) -> list[str]:
        classes = f"{self._classes}:" if self._classes else ""
        main = self._suite.main if self._classes else "org.junit.platform.console.ConsoleLauncher"
        command = ["java", *_JAVA, f"-Djava.io.tmpdir={directory}", f"-Dbuild.test.dir={directory}"]
        command += [f"-Dtest.data.dir={self._data}"]
        command += [f"-Dcoord.python={sys.executable}", f"-Dcoord.forks={HERE / 'forks.py'}"]
        command += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=off", *_ZOOKEEPER_PROPERTIES]
        command += _CLASS_PROPERTIES.get(name, ())
        command += ["-cp", f"{classes}{self._jars}/*", main, "execute", "--disable-banner", "--details=none"]
        command += [f"--select-class={name}", f"--reports-dir={directory}"]
        return command + [f"--exclude-methodname=.*#{test}" for test in left_out]


def _read_reports(directory: Path) -> Outcome:
    outcome = Outcome()
    for test, message in _cases(directory):
        if message is None:
            outcome.passed += 1
        elif test:
            outcome.failed[test] = message
        else:
            outcome.skipped += 1
    return outcome


def _cases(directory: Path) -> Iterator[tuple[str, str | None]]:
    """Yield each test's name, and its message if it failed. A skipped test has no name."""
    for report in directory.glob("TEST-*.xml"):
        for case in ElementTree.parse(report).getroot().iter("testcase"):
            problems = [found for kind in ("failure", "error") if (found := case.find(kind)) is not None]
            if case.find("skipped") is not None:
                yield "", ""
            elif problems:
                yield case.get("name", "?"), " ".join((problems[0].get("message") or "").split())
            else:
                yield case.get("name", "?"), None
