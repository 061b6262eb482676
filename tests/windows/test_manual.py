"""The examples of the README and of the guide to testing run on Windows."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path

import pytest

from tests.windows.local_servers import clients_file, remove_directory
from tests.windows.programs import python, run
from tests.windows.variables import DISPOSABLE_PROFILE

ROOT = Path(__file__).parents[2]


def examples_of(page):
    return re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(encoding="utf-8"), re.DOTALL)


def run_readme(hosts):
    examples = examples_of("README.md")
    assert examples
    for example in examples:
        assert '"local:"' in example
        done = run(*python(example.replace('"local:"', repr(hosts))))
        assert done.stdout.strip()
        assert "Traceback" not in done.stderr


def test_the_readme_works_with_a_server(shared_server):
    run_readme(shared_server)


def test_the_readme_works_with_a_local_directory(local_directory):
    run_readme(f"local:{local_directory}")


@pytest.mark.skipif(
    DISPOSABLE_PROFILE not in os.environ, reason="it would use the user's own `local:` server"
)
def test_the_readme_works_as_written():
    directory = Path.home() / ".local/share/coord"
    assert not directory.exists()
    try:
        run_readme("local:")
        assert clients_file(directory).exists()
    finally:
        remove_directory(directory)


def test_the_guide_to_testing_works_in_another_project(tmp_path):
    """pytest must find the plugin by its entry point."""
    examples = examples_of("docs/howto/testing.md")
    for number, example in enumerate(examples):
        (tmp_path / f"test_example_{number}.py").write_text(example, encoding="utf-8")
    count = "".join(examples).count("def test_")
    assert f"{count} passed" in run(sys.executable, "-m", "pytest", "--quiet", cwd=tmp_path).stdout
