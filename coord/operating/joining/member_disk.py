"""A ``--join`` member's disk: its local metadata, and the ensemble's record of each member id's disk.

Every data directory has a random *disk id*. A member id passes to another disk only on an operator's request,
because the old disk may return with votes that the new one does not know. `MemberDisk` is the local side, and
tells whether the member can start from its own data or has to find an ensemble first. `DiskRecords` is the
replicated side.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self
from urllib.parse import quote, unquote

from coord.config import Config
from coord.config.membership import Membership
from coord.errors import ConfigError, CoordError, NodeExists, NoNode
from coord.replica.members.deployment import Addresses
from coord.replica.members.divergence import how_to_compare
from coord.replica.members.peer_info import DISK_RECORDS
from coord.server.startup.disk_owner import claim_disk, lock_directories, write_owner_files
from coord.server.startup.former_addresses import FORMER, load_former, save_former
from coord.server.startup.recovering_voter import INITIALIZE, has_initialize_file, recorded_vote_loss
from coord.server.startup.saved_membership import parse_members_file
from coord.storage import metadata_files
from coord.storage.files import StorageDamaged, delete_files, has_data, replace_durably, wrap_os_errors
from coord.storage.metadata_files import COORD_DIR, Owner
from coord.storage.unfinished import require_finished
from coord.wire.records import ACL, Id, Perms
from coord.wire.tokens import HOW_TO_KEEP_TOKENS

if TYPE_CHECKING:
    from coord.client.client import Client
    from coord.state.machine import Machine

MEMBERS_FILE: Final = "members"
"""The saved configuration, in dataDir/coord. A member with server lines in zoo.cfg keeps it outside the data
directory, because it cannot discover the other members after it has lost its disk."""
JOIN_FILE: Final = "join"
"""The --join value, in dataDir/coord. A member that has moved and has another value is a copy."""
FENCE_FILE: Final = "stopped"
"""While this file is in dataDir/coord, the member does not serve. It contains the reason."""


@dataclass
class MemberDisk:
    owner: Owner  # the ids of the disk, its member and its ensemble
    has_data: bool
    """Whether the member can start from the data on this disk."""
    directory: Path
    _log_directory: Path
    lost_vote: bool = False
    """Whether the disk has a member's data, but may not vote because it was restored or damaged."""

    def set_member_id(self, member: int) -> None:
        """Store the member id that this disk has been given. Raises `StorageFailed`."""
        self._write_owner(self.owner._replace(member=member))

    def set_ensemble_id(self, ensemble: str) -> None:
        """Store the ensemble's id, unless one is stored already. Raises `StorageFailed`."""
        if ensemble and not self.owner.ensemble:
            self._write_owner(self.owner._replace(ensemble=ensemble))

    def _write_owner(self, owner: Owner) -> None:
        write_owner_files(self.directory, self._log_directory, owner)
        self.owner = owner

    def allow_bootstrap(self) -> None:
        """Let the member vote at once, because no other server has data. Raises `StorageFailed`."""
        marker = self.directory.parent / INITIALIZE
        with wrap_os_errors(marker):
            marker.touch()

    def fence(self, reason: str) -> None:
        """Keep this member from serving, also after a restart. Raises `StorageFailed`."""
        replace_durably(self.directory / FENCE_FILE, [f"{reason}\n".encode()])

    def why_fenced(self) -> str:
        """Return the reason that `fence` has stored, or "" if there is none. Raises `StorageFailed`."""
        with wrap_os_errors(self.directory / FENCE_FILE), suppress(FileNotFoundError):
            return (self.directory / FENCE_FILE).read_text(
                encoding="utf-8", errors="replace"
            ).strip() or "unknown"
        return ""

    def how_to_recover(self) -> str:
        """Return the operator's two options for a fenced member."""
        directories = dict.fromkeys((self.directory, self._log_directory))
        move = " && ".join(shlex.join(["mv", str(path), f"{path}.{self.owner.disk}"]) for path in directories)
        fence_file = shlex.quote(str(self.directory / FENCE_FILE))
        return (
            f"{how_to_compare(self.directory.parent)}. If this server has the right data, stop the other "
            f"side, run `rm {fence_file}` and restart this server. Otherwise run `{move}` and restart this "
            f"server, which then joins the other side as a new member. {HOW_TO_KEEP_TOKENS}"
        )

    def why_no_vote(self) -> str:
        """Return why a disk with a member's data has no vote, or "" if that is not the case."""
        if not self.lost_vote:
            return ""
        return recorded_vote_loss(self.directory) or "its disk has lost data"

    def former_addresses(self) -> Addresses:
        """Return the recorded addresses that this member must not use. Raises `StorageFailed`."""
        return load_former(self.directory / FORMER)

    def set_former_addresses(self, former: Addresses) -> None:
        """Raises `StorageFailed`."""
        if former != self.former_addresses():
            save_former(self.directory / FORMER, former)

    def join_name(self) -> str:
        """Return the --join value that this member had at its recorded address, or "" if it is unknown."""
        with suppress(StorageDamaged):
            match = metadata_files.load_line(self.directory / JOIN_FILE, re.compile(".*"), "a --join value")
            return unquote(match[0]) if match else ""
        return ""

    def set_join_name(self, name: str) -> None:
        """Raises `StorageFailed`."""
        if name != self.join_name():
            metadata_files.save_line(self.directory / JOIN_FILE, quote(name, safe=":,"))

    def saved_membership(self) -> Membership:
        return saved_membership_in(self.directory)


def saved_membership_in(coord_dir: Path) -> Membership:
    """Return the configuration that a joined member has saved in dataDir/coord, or an empty one."""
    try:
        return parse_members_file((coord_dir / MEMBERS_FILE).read_text(encoding="utf-8"))
    except (OSError, ValueError, ConfigError):
        return Membership()


@contextmanager
def open_member_disk(config: Config) -> Iterator[MemberDisk]:
    """Lock the data directories. Raises `DirectoryInUse`, `WrongDisk` and `StorageFailed`."""
    assert config.data_dir is not None
    assert config.log_dir is not None
    coord_dir = config.data_dir / COORD_DIR
    coord_log_dir = config.log_dir / COORD_DIR
    with lock_directories(coord_dir, coord_log_dir):
        require_finished(coord_dir)
        owner = claim_disk(coord_dir, coord_log_dir, None)
        has_files = has_data(coord_dir) or has_data(coord_log_dir)
        lost_vote = has_files and bool(owner.ensemble) and _is_recovering(coord_dir)
        can_start = (
            has_initialize_file(coord_dir) if lost_vote else has_files and not _is_recovering(coord_dir)
        )
        if not can_start and owner.member is None:
            # A VM image may have copied the disk id. No ensemble knows it yet, so it can be replaced.
            for directory in dict.fromkeys(path.resolve() for path in (coord_dir, coord_log_dir)):
                delete_files([directory / "owner"])
            owner = claim_disk(coord_dir, coord_log_dir, None)
        if not can_start:
            with wrap_os_errors(coord_dir):
                (coord_dir / MEMBERS_FILE).unlink(missing_ok=True)  # The ensemble sends a newer one.
                (config.data_dir / INITIALIZE).unlink(missing_ok=True)  # An interrupted bootstrap left it.
        yield MemberDisk(owner, can_start, coord_dir, coord_log_dir, lost_vote)


def _is_recovering(coord_dir: Path) -> bool:
    """Return whether the member has yet to recover its data from a leader. If the file `epochs` is damaged,
    return False and leave the diagnosis to the server's start."""
    try:
        saved = metadata_files.load_epochs(coord_dir)
    except StorageDamaged:
        return False
    return saved is not None and saved.recovering


# -- the ensemble's disk records -----------------------------------------------------------------------


PATH: Final = DISK_RECORDS
_REPLACED: Final = " replaced"
_RECORD_NAME: Final = re.compile(r"[0-9]{1,3}")
_READ_ONLY: Final = [ACL(Perms.READ, Id("world", "anyone"))]


def drop_records(machine: Machine) -> bool:
    """Delete the disk records from a state that becomes a new ensemble, and return whether there were any.
    The old disks cannot join that ensemble, so their ids are free again."""
    paths = [path for path in machine.tree.nodes if path.startswith(f"{PATH}/")]
    for path in sorted(paths, reverse=True):
        machine.tree.remove(path, machine.zxid)
    return bool(paths)


def free_id(taken: Collection[int], limit: int) -> int:
    """Return the lowest member id that is not taken. Raises `CoordError` if there is none."""
    member = next((member for member in range(1, limit + 1) if member not in taken), None)
    if member is None:
        raise CoordError(
            f"all ids from 1 to {limit} belong to disks that were in the ensemble: list them with "
            "`coord ls /zookeeper/disks`, and run `coord leave --member ID --forget` for a destroyed disk"
        )
    return member


async def _read_text(zk: Client, path: str) -> str:
    """Return the text of a record, into which a client may have written any bytes."""
    data, _ = await zk.get(path)
    return data.decode(errors="ignore")


class DiskRecords:
    """The znodes that assign member ids to disks: ``/zookeeper/disks/3`` contains the disk id of member 3.

    Only an operator deletes a record, so a disk that returns after years still owns its id. The suffix
    `_REPLACED` marks a member that others removed because it was unreachable. It may rejoin, unlike a member
    that was told to leave. The parent znode lists the ids of all ensembles that the tree has belonged to.
    """

    def __init__(self, zk: Client, known: dict[int, str]) -> None:
        self._zk = zk
        self._records = known

    @classmethod
    async def read(cls, zk: Client) -> Self:
        """Read all records. `zk` must be a client of the super user."""
        try:
            await zk.create(PATH, acl=_READ_ONLY)
        except NodeExists:
            pass
        known = dict[int, str]()
        for name in filter(_RECORD_NAME.fullmatch, await zk.children(PATH)):
            with suppress(NoNode):  # an operator has just deleted it
                known[int(name)] = await _read_text(zk, f"{PATH}/{name}")
        return cls(zk, known)

    def __contains__(self, member: int) -> bool:
        return member in self._records

    def id_of(self, disk: str) -> int | None:
        return next(
            (member for member, text in self._records.items() if text.removesuffix(_REPLACED) == disk), None
        )

    def belongs_to_other_disk(self, member: int, disk: str) -> bool:
        """Return whether the member id is recorded for a disk other than `disk`."""
        return self._records.get(member, disk).removesuffix(_REPLACED) != disk

    def was_replaced(self, member: int) -> bool:
        return self._records.get(member, "").endswith(_REPLACED)

    async def register(
        self, disk: str, taken: Collection[int], limit: int, avoided: Collection[int] = ()
    ) -> int:
        """Return the member id of this disk, and allocate one if it has none. The ids in `taken` belong to
        other members. Those in `avoided` were once in use, and are chosen last. Raises `CoordError` if no id
        is left."""
        while (member := self.id_of(disk)) is None:
            used = {*taken, *self._records}
            try:
                candidate = free_id({*used, *avoided}, limit)
            except CoordError:
                candidate = free_id(used, limit)
            try:
                await self._zk.create(f"{PATH}/{candidate}", disk.encode(), acl=_READ_ONLY)
                self._records[candidate] = disk
            except NodeExists:  # Another disk was faster, or this is a retry.
                self._records[candidate] = await _read_text(self._zk, f"{PATH}/{candidate}")
        return member

    async def set_disk(self, member: int, disk: str) -> None:
        """Record that the member has this disk."""
        if self._records.get(member) != disk:
            await self._write(member, disk)

    async def add_ensemble(self, ensemble: str, *, always_write: bool = False) -> None:
        """Add the id to the list of ensembles that the znode tree has belonged to."""
        known = (await _read_text(self._zk, PATH)).split()
        if always_write or ensemble not in known:
            await self._zk.set(PATH, " ".join(dict.fromkeys([*known, ensemble])).encode())

    async def forget(self, member: int) -> None:
        """Delete the record, so that another disk can get the id."""
        with suppress(NoNode):
            await self._zk.delete(f"{PATH}/{member}")
        self._records.pop(member, None)

    async def mark_replaced(self, member: int) -> None:
        await self._write(member, self._records.get(member, "").removesuffix(_REPLACED) + _REPLACED)

    async def _write(self, member: int, text: str) -> None:
        try:
            await self._zk.create(f"{PATH}/{member}", text.encode(), acl=_READ_ONLY)
        except NodeExists:
            await self._zk.set(f"{PATH}/{member}", text.encode())
        self._records[member] = text
