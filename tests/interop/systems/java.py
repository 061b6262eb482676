"""Java systems: their jars from Maven Central, and programs of ours that start them."""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from demos._support.kafka import SMALL
from demos._support.maven import JarsMissing, fetch_jars, pom_of
from tests.interop.systems.trial import Missing, Trial, output_of

PROGRAMS = Path(__file__).parent / "programs"
HEAP_MEGABYTES = 256


@dataclass(frozen=True)
class Java:
    """What the programs of one system have in common."""

    classes: str
    """The class path."""
    options: tuple[str, ...]

    def command(
        self, main_class: str, *arguments: str, properties: Mapping[str, object] | None = None
    ) -> list[str]:
        """The command line that runs a program."""
        own = [f"-D{name}={value}" for name, value in (properties or {}).items()]
        options = [f"-Xmx{HEAP_MEGABYTES}m", *SMALL, *self.options, *own]
        return ["java", *options, "-cp", self.classes, main_class, *arguments]


async def java_with(
    trial: Trial, name: str, libraries: Mapping[str, str], *programs: str, options: Sequence[str] = ()
) -> Java:
    """Get the libraries (``group:artifact`` and version) with all that they need, and compile those of
    `PROGRAMS` that are named. `options` are for the Java virtual machine. The directory ``classes`` of the
    trial is first in the class path, for configuration files.
    """
    if shutil.which("javac") is None:
        raise Missing("javac is not installed (apt-get install openjdk-17-jdk-headless)")
    try:
        jars = await fetch_jars(f"{name}-{next(iter(libraries.values()))}", pom_of(libraries))
    except JarsMissing as error:
        raise Missing(error) from None
    classes, temporary = trial.directory / "classes", trial.directory / "tmp"
    classes.mkdir()
    temporary.mkdir()
    sources = [str(PROGRAMS / f"{program}.java") for program in programs]
    if sources:
        await output_of(["javac", "-nowarn", "-d", str(classes), "-cp", f"{jars}/*", *sources])
    return Java(f"{classes}:{jars}/*", (f"-Djava.io.tmpdir={temporary}", *options))
