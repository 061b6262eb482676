"""Compares the interface of the imported coord with the records of released versions.

An interface is a set of lines, such as ``coord ls -R`` or ``coord.Client.get(path, *, watch=)``. A later
version must have every line of a record. Only signatures may differ, if every old call still works.

Run as a program, this module writes the interface of the imported coord to a file.
"""

from __future__ import annotations

import argparse
import re
import tempfile
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path

RECORDS = Path(__file__).with_name("records")

_SIGNATURE = re.compile(r"([\w.]+)\((.*)\)")
_MODULE = re.compile(r"(coord\.aio|coord\.blocking|coord\.recipes|coord|recipes)(\..*)")


def read_record(path: Path) -> set[str]:
    """Read a record, in which ``{coord,coord.aio}.connect`` stands for two lines."""
    lines = set()
    for line in path.read_text(encoding="utf-8").splitlines():
        modules, rest = line[1:].split("}", 1) if line.startswith("{") else ("", line)
        lines |= {module + rest for module in modules.split(",")}
    return lines


def recorded_lines() -> set[str]:
    return {line for path in RECORDS.glob("*.txt") for line in read_record(path)}


def write_record(path: Path, lines: Iterable[str]) -> None:
    modules = defaultdict(list)
    for line in sorted(lines):
        match = _MODULE.fullmatch(line)
        module, rest = match.groups() if match else ("", line)
        modules[rest].append(module)
    text = "".join(
        f"{{{','.join(names)}}}{rest}\n" if len(names) > 1 else f"{names[0]}{rest}\n"
        for rest, names in sorted(modules.items())
    )
    path.write_text(text, encoding="utf-8")


def incompatibilities(released: set[str], current: set[str]) -> list[str]:
    """Return what a user of `released` would miss in `current`."""
    signatures = dict(match.groups() for match in map(_SIGNATURE.fullmatch, current) if match)
    found = []
    for line in sorted(released - current - signatures.keys()):
        match = _SIGNATURE.fullmatch(line)
        if match and match[1] in signatures:
            found += [f"{match[1]}: {problem}" for problem in _compare(match[2], signatures[match[1]])]
        else:
            found.append(f"missing: {line}")
    return found


def _parse(signature: str) -> tuple[list[str], dict[str, bool]]:
    """Return the positional parameters in order, and for each parameter whether it is optional."""
    words = signature.split(", ") if signature else []
    end = next((index for index, word in enumerate(words) if word.startswith("*")), len(words))
    optional = {word.rstrip("="): word.endswith("=") or word[0] == "*" for word in words if word != "*"}
    return [word.rstrip("=") for word in words[:end]], optional


def _compare(released: str, current: str) -> Iterator[str]:
    (old_order, old), (new_order, new) = _parse(released), _parse(current)
    for name in old:
        if name not in new and (name[0] == "*" or "**kwargs" not in new):
            yield f"the parameter {name} is missing"
    for name, optional in new.items():
        if not optional and old.get(name, True):
            yield f"the parameter {name} is now required"
    if new_order[: len(old_order)] != old_order:
        yield f"the positional parameters were {old_order}, and are now {new_order}"


def main() -> None:
    parser = argparse.ArgumentParser(description="Write the interface of the imported coord to a file.")
    parser.add_argument("file", type=Path)
    parser.add_argument("--ports", type=int, nargs="+", help="also start servers, on these free ports")
    parser.add_argument(
        "--find-keys", action="store_true", help="also try keys of zoo.cfg that no record has"
    )
    options = parser.parse_args()

    # These modules import coord, and the last two import modules that the oldest releases do not have.
    from tests.repository.released.chart_interface import chart_interface
    from tests.repository.released.command_interface import accepted_keys, command_interface
    from tests.repository.released.python_interface import python_interface

    keys = {line.split()[1] for line in recorded_lines() if line.startswith("zoo.cfg ")}
    lines = {*python_interface(), *command_interface(), *accepted_keys(keys, search=options.find_keys)}
    lines.update(chart_interface())
    if options.ports:
        from tests.repository.released.recipe_output import recipe_output
        from tests.repository.released.server_interface import server_interface

        with tempfile.TemporaryDirectory() as directory:
            lines.update(server_interface(Path(directory), options.ports))
            lines.update(recipe_output(Path(directory)))
    write_record(options.file, lines)


if __name__ == "__main__":
    main()
