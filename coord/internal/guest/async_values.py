"""The classes that coord uses from trio-util. No other module imports that package.

trio-util changes the objects that it imports, which fails if they are lazy, as under ``-X lazy_imports=all``.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def _without_implicit_laziness() -> Iterator[None]:
    """The mode applies to all threads, so this changes it only if it has to."""
    if sys.version_info >= (3, 15) and sys.get_lazy_imports() == "all":
        sys.set_lazy_imports("normal")
        try:
            yield
        finally:
            sys.set_lazy_imports("all")
    else:
        yield


with _without_implicit_laziness():
    from trio_util import AsyncBool, AsyncValue

__all__ = ["AsyncBool", "AsyncValue"]
