"""Records the states in which a crash could leave a directory, at every step of an operation.

Example::

    with Crashes(root, tmp_path / "crashed") as crashes:
        ...  # anything that writes below `root`
    for image in crashes.images:
        ...  # a copy of `root`, as the next start would find it

The crash points are before each system call that syncs or changes a name, and at the end. Each yields two
copies. The first models a killed process, and has everything that was written. The second models a power
failure, and has each file's contents as of its last fsync, and the names as of the directory's last fsync. A
real disk may leave any state in between, but code that verifies checksums and handles both extremes handles
those, too.

The class intercepts the calls to `os`, and knows nothing about the file formats.
"""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Callable
from itertools import count
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import pytest


class PosixCrashes:
    WATCHED = ("fsync", "fdatasync", "rename", "unlink", "ftruncate")

    def __init__(self, root: Path, copies: Path) -> None:
        """Everything that is in `root` now counts as durable."""
        self.images: list[Path] = []
        self._root = root
        self._copies = copies
        self._patch = pytest.MonkeyPatch()
        self._open: dict[int, int] = {}  # inode -> descriptor; an open file's inode is not used again
        self._contents: dict[int, bytes] = {}
        self._names: dict[int, dict[str, int]] = {}
        self._seen: set[tuple[tuple[str, bytes], ...]] = set()

    def __enter__(self) -> Self:
        if sys.platform == "darwin":
            pytest.skip("observes fdatasync, which macOS lacks")
        self._make_all_durable()
        for name in self.WATCHED:
            self._patch.setattr(os, name, self._watching(name, getattr(os, name)))
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._patch.undo()
        self._record_crash_point()
        for fd in self._open.values():
            os.close(fd)

    def _make_all_durable(self) -> None:
        self._open_new_files()
        for inode, fd in self._open.items():
            self._synced(inode, fd)

    def _watching(self, name: str, call: Callable[..., Any]) -> Callable[..., Any]:
        def watched(target: Any, *args: Any, **options: Any) -> Any:
            self._record_crash_point()
            result = call(target, *args, **options)
            if "sync" in name:
                self._synced(os.fstat(target).st_ino, target)
            return result

        return watched

    def _open_new_files(self) -> None:
        for path in (self._root, *self._root.rglob("*")):
            inode = path.stat().st_ino
            if inode not in self._open:
                self._open[inode] = os.open(path, os.O_RDONLY)

    def _synced(self, inode: int, fd: int) -> None:
        self._open_new_files()
        if stat.S_ISDIR(os.fstat(fd).st_mode):
            self._names[inode] = {entry.name: entry.inode() for entry in os.scandir(fd)}
        elif inode in self._open:
            self._contents[inode] = self._content(inode)

    def _content(self, inode: int) -> bytes:
        fd = self._open[inode]
        return os.pread(fd, os.fstat(fd).st_size, 0)

    def _is_directory(self, inode: int) -> bool:
        return stat.S_ISDIR(os.fstat(self._open[inode]).st_mode)

    # -- copies ---------------------------------------------------------------------------------------

    def _record_crash_point(self) -> None:
        self._open_new_files()
        files: dict[str, bytes] = {}
        for path in self._root.rglob("*"):
            name = path.relative_to(self._root).as_posix()
            files |= {f"{name}/": b""} if path.is_dir() else {name: path.read_bytes()}
        self._keep(files)
        self._keep(self.after_power_failure())

    def after_power_failure(self) -> dict[str, bytes]:
        """Return the files that a power failure would leave now, by their paths relative to the root."""
        return self._durable(self._root.stat().st_ino, "")

    def _durable(self, directory: int, prefix: str) -> dict[str, bytes]:
        """Return the durable files, and the directories with a trailing slash, under their durable names."""
        files: dict[str, bytes] = {}
        for name, inode in self._names.get(directory, {}).items():
            if self._is_directory(inode):
                files |= {f"{prefix}{name}/": b"", **self._durable(inode, f"{prefix}{name}/")}
            else:
                files[prefix + name] = self._contents.get(inode, b"")
        return files

    def _keep(self, files: dict[str, bytes]) -> None:
        state = tuple(sorted(files.items()))
        if state not in self._seen:
            self._seen.add(state)
            copy = self._copies / str(len(self.images))
            for name, content in files.items():
                (copy / name).parent.mkdir(parents=True, exist_ok=True)
                if name.endswith("/"):
                    (copy / name).mkdir(exist_ok=True)
                else:
                    (copy / name).write_bytes(content)
            copy.mkdir(parents=True, exist_ok=True)
            self.images.append(copy)


class WindowsCrashes(PosixCrashes):
    """Keeps no file open, because that would prevent renames. Wine may therefore reuse an inode number, so a
    deleted file gets a negative number instead."""

    WATCHED = ("fsync", "replace", "unlink", "rmdir", "ftruncate")

    def __init__(self, root: Path, copies: Path) -> None:
        super().__init__(root, copies)
        self._paths: dict[int, Path] = {}
        self._directories: set[int] = set()
        self._unused_numbers = count(-1, -1)

    def _make_all_durable(self) -> None:
        self._open_new_files()
        for inode in self._paths:
            self._make_durable(inode)

    def _watching(self, name: str, call: Callable[..., Any]) -> Callable[..., Any]:
        watched = super()._watching(name, call)

        def noticing_deletions(*args: Any, **options: Any) -> None:
            watched(*args, **options)
            self._open_new_files()

        return noticing_deletions

    def _open_new_files(self) -> None:
        paths = {path.stat().st_ino: path for path in (self._root, *self._root.rglob("*"))}
        for inode in self._paths.keys() - paths.keys():
            self._renumber(inode, next(self._unused_numbers))
        self._directories |= {inode for inode, path in paths.items() if path.is_dir()}
        self._paths = paths

    def _renumber(self, old: int, new: int) -> None:
        for table in (self._contents, self._names):
            if old in table:
                table[new] = table.pop(old)
        for names in self._names.values():
            names.update({name: new for name, inode in names.items() if inode == old})
        if old in self._directories:
            self._directories ^= {old, new}

    def _synced(self, inode: int, fd: int) -> None:
        self._open_new_files()
        if inode in self._paths:
            self._make_durable(inode)

    def _make_durable(self, inode: int) -> None:
        path = self._paths[inode]
        if self._is_directory(inode):
            self._names[inode] = {child.name: child.stat().st_ino for child in path.iterdir()}
        else:
            self._contents[inode] = path.read_bytes()

    def _is_directory(self, inode: int) -> bool:
        return inode in self._directories


Crashes = WindowsCrashes if sys.platform == "win32" else PosixCrashes
