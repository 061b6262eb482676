"""Prints benchmark results, and describes the machine and the versions that they were measured with."""

from __future__ import annotations

import os
import platform
import sys
import sysconfig
from collections.abc import Mapping, Sequence
from importlib.metadata import version
from pathlib import Path
from typing import NamedTuple

from coord import __version__

# -- the environment of a measurement --------------------------------------------------------------


def environment(command: str, server: str, rounds: int, load: float, warm_up: str) -> dict[str, str]:
    """Describe the conditions of a measurement. `load` is the load average before it started."""
    return {
        "command": command,
        "server": server,
        "versions": versions("coord", "kazoo", "trio"),
        "machine": machine(),
        "load": f"{load:.1f} before the first round",
        "rounds": f"the median of {rounds}, the libraries taking turns",
        "warm-up": warm_up,
    }


def versions(*packages: str) -> str:
    """The versions of these packages and of Python."""
    # The metadata of an editable installation keeps the version that coord had when it was installed.
    listed = " ".join(f"{name} {__version__ if name == 'coord' else version(name)}" for name in packages)
    return f"{listed} Python {platform.python_version()} ({python_build()})"


def python_build() -> str:
    """Describe whether this Python has profile-guided optimization, which saves 20 to 33 % of the time.

    The builds of Linux distributions have it, although their configuration may not show it.
    """
    if "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or ""):
        return "optimised"
    return "the system's" if sys.base_prefix == "/usr" else "not optimised"


def machine() -> str:
    """The machine, in one line."""
    release = ".".join(platform.release().split(".")[:2])
    return f"{os.cpu_count()} cores, {_cpu_model()}, {platform.system()} {release}"


def _cpu_model() -> str:
    try:
        lines = Path("/proc/cpuinfo").read_text(encoding="utf-8").splitlines()
    except OSError:
        return platform.machine()
    models = [line.partition(":")[2].strip() for line in lines if line.startswith("model name")]
    return models[0] if models else platform.machine()


# -- tables ----------------------------------------------------------------------------------------


class Figure(NamedTuple):
    """One measured number."""

    name: str
    unit: str
    value: float


def print_environment(command: str, packages: Sequence[str] = ("coord", "trio")) -> None:
    """Print the command, the versions, the machine and its load."""
    print(f"command:  {command}")
    print(f"versions: {versions(*packages)}")
    print(f"machine:  {machine()}, load {os.getloadavg()[0]:.1f} before the first measurement\n")


def print_table(title: str, columns: Mapping[str, Sequence[Figure]]) -> None:
    """Print one row per name and unit, in order of first appearance."""
    names = list(
        dict.fromkeys((figure.name, figure.unit) for column in columns.values() for figure in column)
    )
    width = max([len(title), *(len(name) for name, _ in names)])
    print(f"{title:{width}}  {'':12}" + "".join(f"{column:>14}" for column in columns))
    for name, unit in names:
        cells = [_value_of(name, unit, figures) for figures in columns.values()]
        print(f"{name:{width}}  {unit:12}" + "".join(f"{cell:>14}" for cell in cells))
    print(flush=True)


def _value_of(name: str, unit: str, figures: Sequence[Figure]) -> str:
    return next(
        (format_number(figure.value) for figure in figures if (figure.name, figure.unit) == (name, unit)), ""
    )


def format_number(value: float) -> str:
    """Format with three significant digits, but keep all digits before the decimal point."""
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.1f}" if abs(value) >= 10 else f"{value:.2f}"
