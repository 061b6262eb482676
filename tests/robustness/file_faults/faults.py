"""The ways in which a file operation can fail, and the observer that injects one of them at one site."""

from __future__ import annotations

import errno
import mmap
import os
import signal
from dataclasses import dataclass
from typing import Literal

from tests.robustness.file_faults.interception import Site

ALLOCATIONS = frozenset({"create", "write", "mkdir", "link"})
CHANGES = ALLOCATIONS | {"truncate", "rename", "unlink", "rmdir"}
LOOKUPS = frozenset({"open", "list", "stat"})


@dataclass(frozen=True)
class Failure:
    name: str
    code: int | None
    """The error number, or None if the process is killed instead."""
    operations: frozenset[str]
    """The operations that can fail in this way."""
    persists_for: Literal["nothing", "file", "disk"] = "nothing"
    """Where the later ones of these operations fail, too."""


KILL = Failure("SIGKILL", None, CHANGES)
ERRORS = (
    Failure("one EIO", errno.EIO, CHANGES | LOOKUPS | {"read", "sync", "setattr"}),
    Failure("persistent EIO", errno.EIO, frozenset({"read", "sync"}), persists_for="file"),
    Failure("persistent ENOSPC", errno.ENOSPC, ALLOCATIONS, persists_for="disk"),
    Failure("persistent EACCES", errno.EACCES, LOOKUPS | {"create"}, persists_for="file"),
    Failure("one EMFILE", errno.EMFILE, frozenset({"open", "create", "list"})),
    Failure("one ENOLCK", errno.ENOLCK, frozenset({"lock"})),
)


class Fault:
    """An observer that strikes one occurrence of a site. The first occurrence has the number 1."""

    def __init__(self, failure: Failure, site: Site, occurrence: int = 1) -> None:
        self.failure = failure
        self.site = site
        self.occurrence = occurrence
        self._seen = memoryview(mmap.mmap(-1, 4)).cast("I")  # The test and its forks share this counter.

    def __str__(self) -> str:
        return f"{self.failure.name} at occurrence {self.occurrence} of the {self.site}"

    @property
    def has_struck(self) -> bool:
        return self._seen[0] >= self.occurrence

    def __call__(self, site: Site) -> None:
        if self.has_struck:
            if self._persists_at(site):
                self._strike()
        elif site == self.site:
            self._seen[0] += 1
            if self.has_struck:
                self._strike()

    def _persists_at(self, site: Site) -> bool:
        if site.operation not in self.failure.operations:
            return False
        if self.failure.persists_for == "file":
            return site.file == self.site.file
        return self.failure.persists_for == "disk"

    def _strike(self) -> None:
        if self.failure.code is None:
            signal.raise_signal(signal.SIGKILL)
        else:
            raise OSError(self.failure.code, os.strerror(self.failure.code))
