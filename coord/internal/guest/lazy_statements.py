"""Runs the import statements that Python 3.15 defers under ``-X lazy_imports=all``.

Such a statement runs when its name is first used, in any thread, so a fork could interrupt it. `lazy_imports`
therefore runs those of the client, the recipes and trio in advance, while a fork has to wait.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from importlib import import_module
from typing import Final

_CLIENT_PACKAGES: Final = (
    *(f"coord.{name}." for name in ("bridge", "client", "internal", "recipes", "security", "wire")),
    "trio.",
)
_resolved: Final[set[str]] = set()
"""The modules that have no lazy imports left."""


def resolve_all() -> None:
    while unresolved := _unresolved_modules():
        for name in unresolved:
            for attribute in list(vars(import_module(name))):
                with suppress(ImportError):  # trio has names that exist only on other systems
                    getattr(sys.modules[name], attribute)
            _resolved.add(name)


def _unresolved_modules() -> list[str]:
    return [name for name in list(sys.modules) if name.startswith(_CLIENT_PACKAGES) and name not in _resolved]
