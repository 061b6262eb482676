"""The file `former`: the recorded addresses that a member must not use because it has moved.

`replica.members.deployment` has the rules. The file is one line, such as ``1=zk1:3888 2=zk2:3888 crc=…``,
with URL quoting. It is absent on a member that has never moved, and older versions ignore it.
"""

from __future__ import annotations

import logging
import re
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import quote, unquote

import trio

from coord.config import Config
from coord.internal.logs import fields
from coord.replica.members.deployment import Addresses, Deployment, format_addresses, parse_addresses
from coord.server.threads import in_thread
from coord.storage.files import StorageDamaged, StorageFailed
from coord.storage.metadata_files import COORD_DIR, load_line, save_line

log = logging.getLogger("coord.storage")

FORMER: Final = "former"
_FORMAT: Final = re.compile(".*")


def load_former(file: Path) -> Addresses:
    """Return no addresses if the file is missing or corrupt. Raises `StorageFailed`."""
    try:
        match = load_line(file, _FORMAT, "former addresses")
    except StorageDamaged as damage:
        log.warning("lost the record of former addresses", extra=fields(reason=damage))
        return frozenset()
    return parse_addresses(unquote(match[0])) if match else frozenset()


def save_former(file: Path, former: Addresses) -> None:
    """Raises `StorageFailed`."""
    save_line(file, quote(format_addresses(former), safe=" =:"))


def log_move(former: Addresses) -> None:
    log.info(
        "this member has moved or is a copy, so it does not use the addresses in its data",
        extra=fields(former=format_addresses(former)),
    )


class FormerAddressFile:
    """Keeps the file equal to a running server's former addresses.

    A static member also keeps a copy next to its saved member list. That list outlives the disk, and may
    still have an address of the original.
    """

    def __init__(self, config: Config, deployment: Deployment) -> None:
        """Load the file into `deployment`. Raises `StorageFailed`."""
        self._deployment = deployment
        self._saving = trio.Lock()
        self._file = config.data_dir / COORD_DIR / FORMER if config.data_dir else None
        self._copy = None
        if self._file is not None and config.members_file is not None and not config.joins:
            self._copy = config.members_file.with_name(f"{config.members_file.name}.{FORMER}")
        self._saved = load_former(self._file) if self._file else frozenset()
        deployment.former = self._saved
        if self._copy is not None and not self._saved:
            with suppress(StorageFailed):
                deployment.former = load_former(self._copy)

    async def save(self) -> None:
        """Return when the current addresses are durable. Raises `StorageFailed`."""
        if self._deployment.former == self._saved:
            return
        async with self._saving:
            former = self._deployment.former
            if former != self._saved:
                await in_thread(self._write, former)
                self._saved = former

    def _write(self, former: Addresses) -> None:
        if self._file is not None:
            save_former(self._file, former)
        if self._copy is not None:
            with suppress(StorageFailed):  # The member list cannot be saved there, either.
                save_former(self._copy, former)
