"""Programs and packages that only some tests need.

On a developer's machine, a test whose tool is missing is skipped, with the reason. With
``COORD_TEST_REQUIRE_TOOLS=1``, as in CI, it fails instead, so that a broken installation cannot hide tests.
What cannot be installed (another operating system, root, IPv6) is an ordinary ``pytest.skip``.

Synopsis::

    @pytest.mark.needs(missing_program("zsh"))
    def test_completion():
        gevent = require_module("gevent")
"""

from __future__ import annotations

import importlib
import os
import shutil
from types import ModuleType

import pytest


def require(missing: str | None) -> None:
    """Skip or fail the current test if `missing` is not empty. It says which tool is missing."""
    if not missing:
        return
    if os.environ.get("COORD_TEST_REQUIRE_TOOLS") == "1":
        pytest.fail(f"{missing}. Install it, or unset COORD_TEST_REQUIRE_TOOLS to skip this test", False)
    pytest.skip(missing, allow_module_level=True)


def missing_program(name: str) -> str:
    """Return the argument for `require` or the marker ``needs``."""
    return "" if shutil.which(name) else f"{name} is not installed"


def skip_unless_files_allowed(count: int) -> None:
    """Skip the current test if the hard limit of open files, which `ulimit -n` lowers, is below `count`."""
    import resource  # Windows lacks it

    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard_limit != resource.RLIM_INFINITY and hard_limit < count:
        pytest.skip(reason=f"the test needs {count} open files, but the hard limit is {hard_limit}")


def require_module(name: str) -> ModuleType:
    """Import a module of an optional package, or else skip or fail the current test."""
    try:
        return importlib.import_module(name)
    except ImportError as error:
        require(f"the module {name} cannot be imported ({error})")
        raise
