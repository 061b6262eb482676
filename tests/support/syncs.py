"""Replaces the system calls that make a file durable, on Linux and on macOS."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Callable

import pytest


def replace_syncs(patch: pytest.MonkeyPatch, sync: Callable[[int], None]) -> None:
    """Call `sync` instead of fsync, Linux's fdatasync and macOS's F_FULLFSYNC."""
    original = fcntl.fcntl

    def control(fd: int, command: int, *arguments: int | bytes) -> object:
        if command == getattr(fcntl, "F_FULLFSYNC", None):
            return sync(fd)
        return original(fd, command, *arguments)

    patch.setattr(fcntl, "fcntl", control)
    patch.setattr(os, "fsync", sync)
    patch.setattr(os, "fdatasync", sync, raising=False)
