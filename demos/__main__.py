"""`coord demo` and `python -m demos`: finds a demo and runs it.

Without a name, it runs the broker cluster. A demo is a module of this package whose name does not start with
an underscore. It has a ``main(argv) -> exit status``, and the first line of its docstring is its title.

Synopsis::

    coord demo                               # the broker cluster; its options can follow
    coord demo scheduler
    coord demo --list
"""

from __future__ import annotations

import pkgutil
import sys
from collections.abc import Sequence
from importlib import import_module
from typing import Final

from . import __path__ as package_paths
from ._support.ending import ends_quietly

DEFAULT: Final = "broker_cluster"


@ends_quietly
def main(argv: Sequence[str] | None = None) -> int:
    """Run one demo; returns its exit status, which is 0 if all of its claims held."""
    arguments = list(sys.argv[1:] if argv is None else argv)
    if arguments == ["--list"]:
        for name in names():
            print(f"coord demo {name}\n    {title(name)}")
        return 0
    name = arguments.pop(0) if arguments and not arguments[0].startswith("-") else DEFAULT
    if name not in names():
        print(f"coord demo: there is no demo {name}; there are: {', '.join(names())}", file=sys.stderr)
        return 2
    return int(import_module(f".{name}", __package__).main(arguments))


def names() -> list[str]:
    """The names of the demos, beginning with the one that is the default."""
    modules = [module.name for module in pkgutil.iter_modules(package_paths)]
    return [DEFAULT, *(name for name in modules if not name.startswith("_") and name != DEFAULT)]


def title(name: str) -> str:
    """The title of a demo."""
    return (import_module(f".{name}", __package__).__doc__ or "").partition("\n")[0]


if __name__ == "__main__":
    sys.exit(main())
