"""Simulates a power failure under a server that runs in this process.

`PowerFailure` extends `Crashes`, which knows the two extremes, to the states in between: each sector of a
file that was written since its last sync has any of the contents that it has had since then.
"""

from __future__ import annotations

import os
from collections import defaultdict
from threading import RLock

from tests.unit.storage.crashes import Crashes

SECTOR_BYTES = 512


class PowerFailure(Crashes):
    """The power fails before the `countdown`th write, sync or change of a name, or at the end of the block.

    The server does not notice. `images[0]` is the directory that the next start would find, and `has_failed`
    tells the test to disregard all later replies.
    """

    def __init__(self, root, copies, chance, countdown):
        super().__init__(root, copies)
        self.has_failed = False
        self.countdown, self._chance = countdown, chance
        self._versions = defaultdict(list)  # by inode, the contents after each write since the last sync
        self._lock = RLock()

    def __enter__(self):
        super().__enter__()
        self._patch.setattr(os, "pwrite", self._watching("pwrite", os.pwrite))
        return self

    def __exit__(self, *error):
        self.countdown = 0
        super().__exit__(*error)

    def _watching(self, name, call):
        watched = super()._watching(name, call)

        def exclusively(target, *args, **options):
            with self._lock:
                if self.has_failed:
                    return call(target, *args, **options)
                result = watched(target, *args, **options)
                if name == "pwrite":
                    if (inode := os.fstat(target).st_ino) not in self._open:
                        self._open_new_files()
                    if inode in self._open:
                        self._versions[inode].append(self._content(inode))
                return result

        return exclusively

    def _open_new_files(self):
        for path in (self._root, *self._root.rglob("*")):
            if (path.is_file() or path.is_dir()) and (inode := path.stat().st_ino) not in self._open:
                self._open[inode] = os.open(path, os.O_RDONLY)

    def _synced(self, inode, fd):
        super()._synced(inode, fd)
        self._versions.pop(inode, None)
        if inode in self._names:  # the server's socket is not copied
            names = self._names[inode].items()
            self._names[inode] = {name: entry for name, entry in names if entry in self._open}

    def _record_crash_point(self):
        self.countdown -= 1
        if self.countdown <= 0 and not self.has_failed:
            self.has_failed = True
            self._open_new_files()
            for inode, versions in self._versions.items():
                self._contents[inode] = self._mix([self._contents.get(inode, b""), *versions])
            self._keep(self._durable(self._root.stat().st_ino, ""))

    def _mix(self, versions):
        chance = self._chance
        size, lost_share = len(chance.choice(versions)), chance.choice([0.2, 0.5, 1])
        sectors = []
        for start in range(0, size, SECTOR_BYTES):
            is_lost = chance.random() < lost_share
            version = chance.choice([versions[0], chance.choice(versions)]) if is_lost else versions[-1]
            sectors.append(version[start : start + SECTOR_BYTES].ljust(SECTOR_BYTES, b"\0"))
        return b"".join(sectors)[:size]
