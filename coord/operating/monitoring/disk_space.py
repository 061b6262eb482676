"""Measures the free space of a server's volumes for Prometheus, in a thread because a volume may hang."""

from __future__ import annotations

import shutil
from contextlib import suppress
from typing import Final

import trio

from coord.config import Config
from coord.server.threads import in_thread

POLL_SECONDS: Final = 15.0


class DiskSpace:
    def __init__(self, config: Config) -> None:
        self._directories = {directory for directory in (config.data_dir, config.log_dir) if directory}
        self.free_ratio: float | None = None
        """The free fraction of the fuller volume, or None if it is not known."""

    async def run(self) -> None:
        while True:
            with suppress(OSError):  # The next write reports a failed disk.
                self.free_ratio = await in_thread(self._measure, abandon_on_cancel=True)
            await trio.sleep(POLL_SECONDS)

    def _measure(self) -> float | None:
        volumes = map(shutil.disk_usage, self._directories)
        return min((volume.free / volume.total for volume in volumes if volume.total), default=None)
