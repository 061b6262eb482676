"""Downloads Java libraries with Maven, from the repositories in the user's Maven settings.

Synopsis::

    jars = await fetch_jars("kafka-3.9.1", pom_of({"org.apache.kafka:kafka_2.13": "3.9.1"}))
"""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import trio

CACHE: Final = "COORD_DOWNLOADS"
"""The environment variable with the directory for downloads."""


class JarsMissing(Exception):
    """The libraries cannot be downloaded or run on this machine. The message gives the reason."""


def downloads() -> Path:
    """Return the download directory: ``COORD_DOWNLOADS``, or a subdirectory of the user's cache."""
    if chosen := os.environ.get(CACHE):
        return Path(chosen)
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "coord"


def pom_of(libraries: Mapping[str, str]) -> str:
    """Return a pom.xml that depends on `libraries`, which maps ``group:artifact`` to a version."""
    dependencies = "".join(
        "<dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version></dependency>".format(
            *library.split(":"), version
        )
        for library, version in libraries.items()
    )
    return (
        '<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>'
        "<groupId>coord</groupId><artifactId>jars</artifactId><version>1</version>"
        f"<dependencies>{dependencies}</dependencies></project>"
    )


async def fetch_jars(name: str, pom: str) -> Path:
    """Return the directory with the dependencies of `pom`. Download them unless they are cached as `name`."""
    jars = downloads() / name
    if jars.exists():
        return jars
    if shutil.which("mvn") is None:
        raise JarsMissing(f"mvn, which downloads {name}, is not installed")
    jars.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=jars.parent) as directory:
        (Path(directory) / "pom.xml").write_text(pom)
        command = ["mvn", "--batch-mode", "--quiet", "-Dstyle.color=never", "dependency:copy-dependencies"]
        command += ["-DincludeScope=runtime", "-DoutputDirectory=jars"]
        done = await trio.run_process(
            command, cwd=directory, capture_stdout=True, stderr=subprocess.STDOUT, check=False
        )
        if done.returncode:
            errors = done.stdout.decode(errors="replace").split("[ERROR] ")[1:]
            raise JarsMissing(
                f"mvn cannot get {name}: {errors[0].splitlines()[0] if errors else done.returncode}"
            )
        (Path(directory) / "jars").rename(jars)
    return jars
