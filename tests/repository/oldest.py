"""Runs tests with the oldest version of each dependency that pyproject.toml allows::

    python -m tests.repository.oldest [--only ENVIRONMENT] [PYTEST_OPTION ...]

A lower bound must name an existing release, because exactly that version is installed. There are two virtual
environments, since the oldest frameworks conflict with the bounds of the extras `admin` and `cli`. A new
extra belongs to the environment "core", and each of its packages needs an entry in `CORE_TESTS`.

This module uses only the standard library.
"""

from __future__ import annotations

import argparse
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

ROOT = Path(__file__).parents[2]

DEVELOPMENT_EXTRAS = ("dev", "docs", "nightly", "test")
"""Users do not install these."""
FRAMEWORK_EXTRAS = ("apscheduler", "celery", "django", "fastapi", "starlette")
LARGE_EXTRAS = ("torch",)
"""Each of these has a make target of its own, which gets its version from ``--print``."""

CORE_TESTS = {
    "hatchling": ["tests/repository/test_installed.py"],
    "trio": [
        "tests/unit/client/test_cancellation.py",
        "tests/unit/client/test_sessions_live.py",
        "tests/unit/bridge/test_asyncio.py",
        "tests/unit/bridge/test_portal.py",
        "tests/unit/bridge/test_threads.py",
        "tests/unit/recipes/locks/test_lock.py",
        "tests/unit/server/test_server.py",
        "tests/unit/testing/test_ensemble.py",
    ],
    "trio-util": [
        "tests/unit/client/test_guards.py",
        "tests/unit/recipes/caches/test_config.py",
        "tests/unit/recipes/test_primitives.py",
    ],
    "cbor2": [
        "tests/unit/wire/test_log_entry.py",
        "tests/unit/wire/test_peer_codec.py",
        "tests/unit/storage/test_formats.py",
        "tests/integration/storage/test_large_znodes.py",
        "tests/integration/cli/test_export_format.py",
    ],
    "click": [
        "tests/integration/cli/test_every_command.py",
        "tests/integration/cli/test_main.py",
        "tests/integration/cli/test_completion.py",
        "tests/integration/cli/test_shell_script.py",
        "tests/unit/cli/test_scheduled_jobs.py",
    ],
    "rich": ["tests/integration/cli/test_views.py", "tests/integration/cli/test_tree.py"],
    "prompt-toolkit": ["tests/integration/cli/test_shell.py"],
    "cronsim": ["tests/unit/recipes/timetables/test_schedules.py"],
    "opentelemetry-api": ["tests/unit/client/test_opentelemetry.py"],
    "cryptography": ["tests/unit/security/test_key_stores.py"],
    "gssapi": ["tests/unit/security/test_kerberos.py", "tests/integration/security/test_kerberos_client.py"],
    "hypercorn": ["tests/unit/web/test_http_server.py", "tests/unit/operating/test_admin_ports.py"],
    "starlette": [
        "tests/unit/console/test_api.py",
        "tests/unit/console/test_live.py",
        "tests/unit/console/test_security.py",
    ],
    "dnspython": ["tests/interop/test_srv_records.py"],
}
"""For each package, the tests that exercise coord's use of it."""

FRAMEWORK_TESTS = {
    name: [
        "tests/integration/frameworks",
        "tests/repository/docs/test_schedulers.py",
        "tests/repository/docs/test_web_pages.py",
    ]
    for name in FRAMEWORK_EXTRAS
}

TEST_TOOLS = (
    *("pytest>=9,<10", "pytest-trio", "pytest-asyncio", "pytest-timeout"),
    *("hypothesis", "pexpect", "pyte", "trustme"),
)

_REQUIREMENT = re.compile(r"(?P<name>[\w.-]+)(\[[\w,-]+\])?>=(?P<version>[\d.]+)(,<[\d.]+)?")


class Environment(NamedTuple):
    versions: Mapping[str, str]
    """The oldest version of each package."""
    tests: Sequence[str]
    tools: Sequence[str]
    """What else the tests need. pip chooses the newest versions that fit."""
    pytest_options: Sequence[str] = ()


def read_pyproject() -> dict[str, Any]:
    return tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))


def lower_bounds(requirements: Iterable[str]) -> dict[str, str]:
    """Return the oldest allowed version of each package. References to coord's own extras are skipped, as
    are packages for Windows, because these tests run on Linux."""
    bounds: dict[str, str] = {}
    for requirement in requirements:
        if requirement.startswith("coord[") or requirement.endswith("; sys_platform == 'win32'"):
            continue
        match = _REQUIREMENT.fullmatch(requirement)
        if match is None:
            raise ValueError(f"expected NAME>=VERSION in pyproject.toml, got {requirement!r}")
        name, version = match["name"], match["version"]
        if bounds.setdefault(name, version) != version:
            raise ValueError(f"expected one lower bound for {name}, got {bounds[name]} and {version}")
    return bounds


def _tests_of(packages: Iterable[str], table: Mapping[str, Sequence[str]]) -> list[str]:
    if missing := [name for name in packages if name not in table]:
        raise ValueError(f"expected tests for {', '.join(missing)}: add them to tests/repository/oldest.py")
    return sorted({path for name in packages for path in table[name]})


def environments(pyproject: Mapping[str, Any]) -> dict[str, Environment]:
    """Raises ValueError if a dependency has no lower bound or no tests."""
    runtime, extras = pyproject["project"]["dependencies"], pyproject["project"]["optional-dependencies"]
    core_extras = [
        name for name in extras if name not in DEVELOPMENT_EXTRAS + FRAMEWORK_EXTRAS + LARGE_EXTRAS
    ]
    optional = [requirement for name in core_extras for requirement in extras[name]]
    core = lower_bounds([*pyproject["build-system"]["requires"], *runtime, *optional])
    frameworks = lower_bounds(requirement for name in FRAMEWORK_EXTRAS for requirement in extras[name])
    return {
        "core": Environment(
            versions=core,
            tests=_tests_of(core, CORE_TESTS),
            tools=["freezegun", "httpx2", "kazoo", "opentelemetry-sdk", "prometheus-client", "sphinx"],
        ),
        # The test client of the oldest Starlette needs an httpx before 0.28, and leaves streams open. Old
        # frameworks use deprecated functions.
        "frameworks": Environment(
            versions=lower_bounds(runtime) | frameworks,
            tests=_tests_of(frameworks, FRAMEWORK_TESTS),
            tools=["flask", "gunicorn", "httpx<0.28", "hypercorn", "psycopg[binary]"],
            pytest_options=["-W", "ignore::DeprecationWarning", "-W", "ignore::ResourceWarning"],
        ),
    }


def _pins(versions: Mapping[str, str]) -> list[str]:
    return [f"{name}=={version}" for name, version in versions.items()]


def passes(environment: Environment, directory: Path, pytest_options: Sequence[str]) -> bool:
    """Create the virtual environment in `directory`, and run its tests."""
    versions = dict(environment.versions)
    if "gssapi" in versions and not shutil.which("krb5-config"):
        # Its tests are then skipped or fail, as `tests.support.tools` describes.
        print("gssapi is left out, because compiling it needs krb5-config: run .ci/install all")
        del versions["gssapi"]
    print(f"Installing into {directory}: {' '.join(_pins(versions))}", flush=True)

    python = directory / "bin" / "python"
    install = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile"]
    pytest = [python, "-m", "pytest", "-m", "not (browser or java)", *environment.pytest_options]
    commands = [
        [sys.executable, "-m", "venv", "--clear", directory],
        [*install, "--editable", ".", *_pins(versions), *TEST_TOOLS, *environment.tools],
        [*pytest, *pytest_options, *environment.tests],
    ]
    return all(subprocess.run(command, cwd=ROOT, check=False).returncode == 0 for command in commands)


def main() -> int:
    pyproject = read_pyproject()
    known = environments(pyproject)
    parser = argparse.ArgumentParser(description="Test the oldest allowed dependencies.", allow_abbrev=False)
    parser.add_argument("--only", choices=known, help="test only this environment")
    parser.add_argument("--print", choices=LARGE_EXTRAS, help="only print the oldest versions of this extra")
    options, pytest_options = parser.parse_known_args()
    if options.print:
        print(*_pins(lower_bounds(pyproject["project"]["optional-dependencies"][options.print])))
        return 0

    names = [options.only] if options.only else list(known)
    results = {name: passes(known[name], ROOT / "build" / "oldest" / name, pytest_options) for name in names}
    for name, passed in results.items():
        print(f"{name}: {'passed' if passed else 'FAILED'}")
    return 0 if all(results.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
