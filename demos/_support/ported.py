"""The command line of the demos that implement the same program with kazoo and with coord.

It runs one version or both, each against a new server.

Synopsis::

    def main(argv: Sequence[str] | None = None) -> int:
        return run_demo("kazoo_job", __doc__, run_with_kazoo, run_with_coord, argv)
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Awaitable, Callable, Sequence
from importlib.util import find_spec

from coord.testing import server_in_thread

from .ending import ends_quietly
from .runner import run_interruptibly


@ends_quietly
def run_demo(
    name: str,
    text: str | None,
    with_kazoo: Callable[[str], None],
    with_coord: Callable[[str], Awaitable[None]],
    argv: Sequence[str] | None,
) -> int:
    """Run each selected version against a new, empty server. Return the exit status."""
    options = _parser(name, text or "").parse_args(argv)
    versions: dict[str, Callable[[str], None]] = {
        "kazoo": with_kazoo,
        "coord": lambda hosts: run_interruptibly(lambda: with_coord(hosts)),
    }
    chosen = [options.version] if options.version else list(versions)
    if "kazoo" in chosen and find_spec("kazoo") is None:
        print(
            f"coord demo {name}: kazoo is not installed: pip install kazoo, or choose --with coord",
            file=sys.stderr,
        )
        return 1
    for version in chosen:
        print(f"with {version}:", flush=True)
        with server_in_thread() as server:
            versions[version](server.connect_string)
    return 0


def report(text: str) -> None:
    """Print an indented line of output."""
    print(f"  {text}", flush=True)


def _parser(name: str, text: str) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog=f"coord demo {name}",
        description=text.partition("Synopsis::")[0],
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--with", dest="version", choices=("kazoo", "coord"), help="run only this version")
    return parser
