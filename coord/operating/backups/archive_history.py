"""The file `history`, which says whose files a subdirectory of the archive contains.

A copy of a disk has the ids of its original, and reuses its zxids. Only its addresses and its lineage tell it
apart. The file is one line, such as ``addresses=zk1:3888,zk2:3888 lineage=… host=zk1 crc=…``, with URL
quoting. docs/design/security.md has the rules.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final, NamedTuple, Self
from urllib.parse import quote, unquote

from coord.config import Config
from coord.replica.members.deployment import addresses_in
from coord.replica.members.divergence import format_lineage, parse_lineage
from coord.storage.files import StorageDamaged, UnknownFormat
from coord.storage.metadata_files import load_line, save_line
from coord.wire.peer_messages import Lineage
from coord.zab.lineage import missing_commit

HISTORY_FILE: Final = "history"
MEMBER_DIRECTORY: Final = re.compile(r"\d+(\.\d+)?")
"""The member's id. Each further history with that id has a suffix, as in ``1.2``."""

_FORMAT: Final = re.compile(r"addresses=(\S*) lineage=(\S*) host=(\S*).*")  # later versions may add fields


class History(NamedTuple):
    addresses: frozenset[str]
    """The addresses that identify the writer's deployment. A standalone server has none."""
    lineage: Lineage
    host: str
    """The writer's host name, for messages."""

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse the result of `str`."""
        match = _FORMAT.fullmatch(text)
        assert match is not None
        addresses, lineage, host = map(unquote, match.groups())
        return cls(frozenset(filter(None, addresses.split(","))), parse_lineage(lineage), host)

    def __str__(self) -> str:
        addresses = quote(",".join(sorted(self.addresses)), safe=",:")
        lineage = quote(format_lineage(self.lineage), safe="=")
        return f"addresses={addresses} lineage={lineage} host={quote(self.host)}"

    def lacks_commit_of(self, other: History) -> bool:
        return missing_commit(self.lineage, other.lineage) > 0

    def conflicts_with(self, other: History) -> bool:
        """Whether the two belong to different deployments, or have diverged."""
        if self.addresses and other.addresses and self.addresses.isdisjoint(other.addresses):
            return True
        return self.lacks_commit_of(other) and other.lacks_commit_of(self)

    def may_continue(self, recorded: History) -> bool:
        """Whether a server with this history may write to the subdirectory that `recorded` describes."""
        if not self.addresses:  # A standalone server has no leader from which it could catch up.
            return not self.lacks_commit_of(recorded)
        return not self.conflicts_with(recorded)


def deployment_addresses(config: Config) -> frozenset[str]:
    """Return the addresses that the operator has configured. The other lines of a joined member come from
    its disk, so a copy would share them with its original."""
    if not config.is_ensemble:
        return frozenset()
    lines = {config.my_id: config.members[config.my_id]} if config.joins else config.members
    listed = [f"{address.host}:{address.port}" for address in addresses_in(lines) if not address.is_wildcard]
    join_hosts = filter(None, config.join_name.lower().split(","))
    return frozenset([*listed, *join_hosts])


def load_history(directory: Path) -> History | None:
    """Return None if the file is missing or corrupt. Raises `StorageFailed` and `UnknownFormat`."""
    try:
        match = load_line(directory / HISTORY_FILE, _FORMAT, "the history of an archive")
    except UnknownFormat:
        raise
    except StorageDamaged:
        return None
    return History.parse(match[0]) if match else None


def save_history(directory: Path, history: History) -> None:
    """Raises `StorageFailed`."""
    save_line(directory / HISTORY_FILE, str(history))
