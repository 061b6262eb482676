"""Tells an observer about each file operation of this process, before the operation takes place.

Synopsis::

    intercept(root, print)
    (root / "name").write_text("text")  # prints the sites of a `create` and of a `write`

An observer makes the operation fail by raising `OSError`. The interception replaces Python's interface to the
operating system and is never undone, so only a forked child may use it.
"""

from __future__ import annotations

import builtins
import fcntl
import io
import os
import re
import sys
import traceback
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import IO, Any, NamedTuple

import coord


class Site(NamedTuple):
    """A file operation in coord's code, described so that it is equal in all runs of a scenario."""

    operation: str
    file: str
    """The path relative to the root, with N in place of each zxid, process id and random name."""
    callers: str
    """coord's functions on the stack with their line numbers, from the innermost to the outermost."""

    def __str__(self) -> str:
        return f"{self.operation} of {self.file} in {self.callers}"


Observer = Callable[[Site], None]


class _RawFile(io.FileIO):
    """The layer below a file's buffer. Unlike those of its base class, its methods can be replaced."""


_FUNCTIONS = {
    "open": (os, "open"),
    "list": (os, "listdir", "scandir"),
    "stat": (os, "stat", "lstat", "statvfs"),
    "read": (os, "pread"),
    "write": (os, "pwrite"),
    "truncate": (os, "ftruncate"),
    "sync": (os, "fsync", "fdatasync"),
    "mkdir": (os, "mkdir"),
    "rmdir": (os, "rmdir"),
    "link": (os, "link"),
    "unlink": (os, "unlink", "remove"),
    "rename": (os, "rename", "replace"),
    "setattr": (os, "chmod", "fchmod", "utime"),
    "lock": (fcntl, "flock"),
}
_METHODS = {"read": "read", "readall": "read", "readinto": "read", "write": "write", "truncate": "truncate"}

_VARYING_PART = re.compile(r"[0-9a-f]{8,}|(?<=\.)[0-9]+(?=\.)")
_PACKAGE = f"{Path(coord.__file__).parent}/"


def intercept(root: Path, observer: Observer) -> None:
    """Call `observer` before each operation on `root` or a file below it, in this process and its forks."""
    for operation, (module, *names) in _FUNCTIONS.items():
        for name in names:
            setattr(module, name, _observed(getattr(module, name), operation, root, observer))
    for name, operation in _METHODS.items():
        setattr(_RawFile, name, _observed(getattr(_RawFile, name), operation, root, observer))
    builtins.open = _open
    io.open = _open


def _observed(function: Callable[..., Any], operation: str, root: Path, observer: Observer) -> Any:
    def call(target: Any = ".", *arguments: Any, **options: Any) -> Any:
        path = _path_of(target, options.get("dir_fd"))
        if f"{path}/".startswith(f"{root}/"):
            creates = operation == "open" and arguments[0] & os.O_CREAT
            file = _VARYING_PART.sub("N", os.path.relpath(path, root))
            try:
                observer(Site("create" if creates else operation, file, _callers()))
            except OSError as error:
                if isinstance(target, str | os.PathLike):  # The error of a descriptor names no file.
                    error.filename = os.fspath(target)
                raise
        return function(target, *arguments, **options)

    return call


def _path_of(target: Any, directory: int | None = None) -> str:
    """Return the absolute path of a file that is given as a name, a descriptor or a file object."""
    if hasattr(target, "fileno"):
        target = target.fileno()
    if isinstance(target, int):
        return os.readlink(f"/proc/self/fd/{target}")
    parent = "" if directory is None else _path_of(directory)
    return os.path.abspath(os.path.join(parent, os.fsdecode(target)))


def _callers() -> str:
    stack = traceback.walk_stack(sys._getframe())
    own = [(frame.f_code, line) for frame, line in stack if frame.f_code.co_filename.startswith(_PACKAGE)]
    return " < ".join(f"{code.co_name}:{line}" for code, line in own) or "a thread"


def _open(
    file: Any,
    mode: str = "r",
    buffering: int = -1,
    encoding: str | None = None,
    errors: str | None = None,
    newline: str | None = None,
    closefd: bool = True,
    opener: Callable[[str, int], int] | None = None,
) -> IO[Any]:
    """Like the built-in `open`, whose system calls cannot be intercepted because it is written in C."""
    name = file if isinstance(file, int) else os.fspath(file)
    raw = _RawFile(name, mode.replace("t", ""), closefd, opener or partial(os.open, mode=0o666))
    if buffering == 0:
        return raw
    size = buffering if buffering > 1 else io.DEFAULT_BUFFER_SIZE
    if "+" in mode:
        buffered = io.BufferedRandom(raw, size)
    elif "r" in mode:
        buffered = io.BufferedReader(raw, size)
    else:
        buffered = io.BufferedWriter(raw, size)
    if "b" in mode:
        return buffered
    return io.TextIOWrapper(buffered, encoding, errors, newline, line_buffering=buffering == 1)
