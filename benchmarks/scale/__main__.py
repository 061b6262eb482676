"""``python -m benchmarks.scale``: compares coord with Apache ZooKeeper at large sizes.

Each entry of `PARTS` is a generator that starts its own servers in a temporary directory and yields figures.
Each part runs for one server implementation after the other, and is repeated until a JVM is warm.

Synopsis::

    python -m benchmarks.scale
    python -m benchmarks.scale znodes --znodes 100000
    python -m benchmarks.scale sessions watches --only coord
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from benchmarks.harness.output import Figure, print_environment, print_table
from benchmarks.harness.servers import Implementation, installed
from benchmarks.harness.warm_up import COMPILER_SHARE, ColdJVMError
from benchmarks.scale import clients, members, readers, regions, sizes, znodes

Part = Callable[[Implementation, Path, argparse.Namespace], Iterator[Figure]]

PARTS: Final[dict[str, tuple[str, Part]]] = {
    "znodes": (
        "{0.znodes:,} znodes of 100 bytes",
        lambda implementation, directory, options: znodes.measure(
            implementation, directory, options.znodes, options.seconds
        ),
    ),
    "sessions": (
        "{0.sessions:,} idle sessions",
        lambda implementation, directory, options: clients.idle_sessions(
            implementation, directory, options.sessions, options.seconds
        ),
    ),
    "watches": (
        "{0.watches:,} watches on one znode",
        lambda implementation, directory, options: clients.watches(
            implementation, directory, options.watches
        ),
    ),
    "line": (
        "{0.waiters:,} waiters for one lock",
        lambda implementation, directory, options: clients.lock_queue(
            implementation, directory, options.waiters
        ),
    ),
    "children": (
        "{0.children:,} children of one znode",
        lambda implementation, directory, options: sizes.children(
            implementation, directory, options.children
        ),
    ),
    "ephemerals": (
        "{0.ephemerals:,} ephemeral znodes of one session",
        lambda implementation, directory, options: sizes.ephemerals(
            implementation, directory, options.ephemerals
        ),
    ),
    "locks": (
        "{0.locks:,} locks of one client",
        lambda implementation, directory, options: sizes.locks(implementation, directory, options.locks),
    ),
    "values": (
        "{0.values:,} values of 1 MB",
        lambda implementation, directory, options: sizes.values(implementation, directory, options.values),
    ),
    "readers": (
        "a server with readers, {0.copied:,} znodes",
        lambda implementation, directory, options: readers.measure(implementation, directory, options.copied),
    ),
    "regions": (
        "members in regions, 20 ms from each other",
        lambda implementation, directory, options: regions.measure(implementation, directory),
    ),
    "members": (
        "up to {0.members} members",
        lambda implementation, directory, options: members.measure(
            implementation, directory, options.seconds, options.members
        ),
    ),
}
"""The title and the measuring function of each part, by its name on the command line."""


def main(argv: Sequence[str]) -> int:
    """Measure, print, and return the exit status."""
    parser = _parser()
    options = parser.parse_args(argv)
    if unknown := set(options.parts) - PARTS.keys():
        parser.error(f"there is no part {', '.join(sorted(unknown))}")
    print_environment(" ".join(["python -m benchmarks.scale", *argv]))
    implementations = [
        implementation for implementation in installed() if options.only in (None, implementation)
    ]
    for name in options.parts or PARTS:
        title, part = PARTS[name]
        try:
            columns = {
                implementation.value: _measure(part, implementation, options)
                for implementation in implementations
            }
        except ColdJVMError as error:
            print(f"benchmarks: {error}", file=sys.stderr)
            return 1
        print_table(title.format(options), columns)
    return 0


def _measure(part: Part, implementation: Implementation, options: argparse.Namespace) -> list[Figure]:
    """Return the figures of one part. If it fails, print the error and return the figures so far."""
    figures: list[Figure] = []
    with tempfile.TemporaryDirectory(prefix="scale-") as directory:
        try:
            figures.extend(part(implementation, Path(directory), options))
        except ColdJVMError:
            raise
        except OSError as failure:
            print(f"{implementation}: {failure}", file=sys.stderr)
    shares = sorted(figure for figure in figures if figure.name == COMPILER_SHARE)
    return [figure for figure in figures if figure not in shares] + shares[-1:]


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.scale", description="Measure the server at large sizes."
    )
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)}; default: all")
    parser.add_argument(
        "--only",
        choices=[implementation.value for implementation in Implementation],
        help="measure only this server",
    )
    for name, default in (
        ("znodes", 1_000_000),
        ("sessions", 10_000),
        ("watches", 10_000),
        ("waiters", 1_000),
        ("children", 1_000_000),
        ("ephemerals", 150_000),
        ("locks", 10_000),
        ("values", 200),
        ("copied", 50_000),
        ("members", 7),
    ):
        parser.add_argument(f"--{name}", type=int, default=default, metavar="N", help=f"default: {default:,}")
    parser.add_argument(
        "--seconds",
        type=float,
        default=10.0,
        metavar="S",
        help="duration of each load or idle period; default: 10",
    )
    return parser


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
