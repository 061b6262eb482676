"""Makes a file or a directory unreadable, also for root."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest


@contextmanager
def failing(calls: str, path: Path, code: int) -> Iterator[None]:
    """Let each function of `os` that `calls` names fail for `path` with the errno `code`.

    `pathlib` hides these errors in the block as it does from Python 3.14 on, so that a test fails with every
    version if the product relies on it.
    """

    def failing_version(function):
        def call(target, *arguments, **options):
            if isinstance(target, str | Path) and Path(target) == path:
                raise OSError(code, os.strerror(code), str(path))
            return function(target, *arguments, **options)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in calls.split():
            patch.setattr(os, name, failing_version(getattr(os, name)))
        patch.setattr(Path, "exists", lambda self: os.path.exists(self))
        patch.setattr(Path, "is_dir", lambda self: os.path.isdir(self))
        patch.setattr(Path, "is_file", lambda self: os.path.isfile(self))
        yield
