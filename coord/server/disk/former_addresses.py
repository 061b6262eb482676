"""The file `former`: the recorded addresses that a member must not use because it has moved.

`replica.members.deployment` has the rules. The file is one line, such as ``1=zk1:3888 2=zk2:3888 crc=…``,
with URL quoting. It is absent on a member that has never moved, and older versions ignore it.
"""

from __future__ import annotations

import logging
import re
from pathlib import Path
from typing import Final
from urllib.parse import quote, unquote

import trio

from coord.logs import fields
from coord.replica.members.deployment import Addresses, Deployment, format_addresses, parse_addresses
from coord.server.threads import in_thread
from coord.storage.files import StorageDamaged
from coord.storage.metadata_files import load_line, save_line

log = logging.getLogger("coord.storage")

FORMER: Final = "former"
_FORMAT: Final = re.compile(".*")


def load_former(coord_dir: Path) -> Addresses:
    """Return no addresses if the file is missing or corrupt. Raises `StorageFailed`."""
    try:
        match = load_line(coord_dir / FORMER, _FORMAT, "former addresses")
    except StorageDamaged as damage:
        log.warning("lost the record of former addresses", extra=fields(reason=damage))
        return frozenset()
    return parse_addresses(unquote(match[0])) if match else frozenset()


def save_former(coord_dir: Path, former: Addresses) -> None:
    """Raises `StorageFailed`."""
    save_line(coord_dir / FORMER, quote(format_addresses(former), safe=" =:"))


def log_move(former: Addresses) -> None:
    log.info(
        "this member has moved or is a copy, so it does not use the addresses in its data",
        extra=fields(former=format_addresses(former)),
    )


class FormerAddressFile:
    """Keeps the file equal to a running server's former addresses."""

    def __init__(self, coord_dir: Path | None, deployment: Deployment) -> None:
        """Load the file into `deployment`. There is no file if `coord_dir` is None. Raises
        `StorageFailed`."""
        self._coord_dir = coord_dir
        self._deployment = deployment
        self._saving = trio.Lock()
        if coord_dir is not None:
            deployment.former = load_former(coord_dir)
        self._saved = deployment.former

    async def save(self) -> None:
        """Return when the current addresses are durable. Raises `StorageFailed`."""
        if self._coord_dir is None or self._deployment.former == self._saved:
            return
        async with self._saving:
            former = self._deployment.former
            if former != self._saved:
                await in_thread(save_former, self._coord_dir, former)
                self._saved = former
