"""Lays out the graph of imports between packages, from the rules in `tests/repository/import_rules.py`.

Each package is placed above the packages that it imports. Transitive imports get no arrow.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import pairwise
from typing import Final

from docs.extensions.graph import Arrow, Graph

TITLES: Final = {"coord": "coord (public names)"}


def build(table: Mapping[str, tuple[str, ...]]) -> Graph:
    """Return the graph for `table`, which lists what each package may import. A module stands for its
    package."""
    below = {
        package: {_package_of(imported, table) for imported in imports} - {package, ""}
        for package, imports in table.items()
        if package != "coord.__main__"
    }
    below = {
        package: {imported for imported in packages if imported in below}
        for package, packages in below.items()
    }
    direct = {package: packages - _indirect_imports(packages, below) for package, packages in below.items()}
    depth = _depths(direct)
    steps, bends = _split_arrows(direct, depth)
    texts = {package: TITLES.get(package, package.removeprefix("coord.")) for package in direct}
    arrows = [
        Arrow(package, imported)
        for package, packages in sorted(steps.items())
        for imported in sorted(packages)
    ]
    return Graph(_rows(steps, depth), texts, arrows, bends)


def _package_of(name: str, table: Mapping[str, tuple[str, ...]]) -> str:
    matches = [key for key in table if name == key or (name.startswith(key + ".") and key != "coord")]
    return max(matches, key=len, default="")


def _indirect_imports(packages: set[str], below: Mapping[str, set[str]]) -> set[str]:
    """Return the packages that `packages` import, directly or indirectly."""
    reached: set[str] = set()
    pending = [imported for package in packages for imported in below[package]]
    while pending:
        imported = pending.pop()
        if imported not in reached:
            reached.add(imported)
            pending.extend(below[imported])
    return reached


def _depths(direct: Mapping[str, set[str]]) -> dict[str, int]:
    """Return the row of each package. Row 0 is at the top, and each package is as high as its importers
    allow."""
    above = {
        package: {neighbor for neighbor, packages in direct.items() if package in packages}
        for package in direct
    }
    depth: dict[str, int] = {}

    def find(package: str) -> int:
        if package not in depth:
            depth[package] = 1 + max((find(neighbor) for neighbor in above[package]), default=-1)
        return depth[package]

    for package in direct:
        find(package)
    for package in direct:  # move a package without importers down to just above its imports
        if not above[package] and direct[package]:
            depth[package] = min(depth[neighbor] for neighbor in direct[package]) - 1
    return depth


def _split_arrows(
    direct: Mapping[str, set[str]], depth: dict[str, int]
) -> tuple[dict[str, set[str]], set[str]]:
    """Split each arrow into segments between adjacent rows. Add the rows of the bends to `depth`."""
    steps: dict[str, set[str]] = {package: set() for package in direct}
    bends = set()
    for package, packages in direct.items():
        for imported in packages:
            last = package
            for row in range(depth[package] + 1, depth[imported]):
                bend = f"{package}>{imported}>{row}"
                depth[bend] = row
                bends.add(bend)
                steps[last].add(bend)
                steps[bend] = set()
                last = bend
            steps[last].add(imported)
    return steps, bends


def _rows(steps: Mapping[str, set[str]], depth: Mapping[str, int]) -> list[list[str]]:
    above = {
        package: {importer for importer, packages in steps.items() if package in packages}
        for package in steps
    }
    numbers = range(min(depth.values()), max(depth.values()) + 1)
    rows = [sorted(package for package in steps if depth[package] == number) for number in numbers]
    for _ in range(8):
        for upper, lower in pairwise(rows):
            _sort(lower, upper, above)
        for lower, upper in pairwise(rows[::-1]):
            _sort(upper, lower, steps)
    return rows


def _sort(row: list[str], other: list[str], neighbours: Mapping[str, set[str]]) -> None:
    """Sort a row by the mean position of each package's neighbors in the other row."""

    def middle(package: str) -> float:
        positions = [
            other.index(neighbor) / len(other) for neighbor in neighbours[package] if neighbor in other
        ]
        return sum(positions) / len(positions) if positions else 0.5

    row.sort(key=middle)
