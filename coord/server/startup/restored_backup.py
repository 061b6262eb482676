"""Detects that a member's disk was restored from a backup. Such a disk may lack accepted epochs (promises to
leaders) and acknowledged writes, so the member must not vote until it has caught up.

A member takes a unique, increasing *start number* (an incarnation number) whenever it starts, and appends it
to the file `starts`. It also takes one every hour, so that a backup of a running server is detected, too. The
other members remember its latest start numbers, and report them in the handshake. If they report a number
that is missing from the file and later than the file's first number, the disk is an old backup. The member
records that, and restarts as a *recovering* (non-voting) member with a new file. If no other member votes, it
only logs a warning.

Only the starts of a server that can vote are recorded (see `MemberChecks.on_handshake`). Otherwise a replaced
machine that boots again would make its replacement look like a backup.

The file is in both `coord_dir` (dataDir/coord) and `coord_log_dir` (dataLogDir/coord), so the two files
differ if only one directory was restored. A restore of both is not detected if no connected member remembers
a start number that the backup lacks.
"""

from __future__ import annotations

import logging
import re
import secrets
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from threading import Lock
from typing import Final

import trio

from coord.config.membership import Membership
from coord.errors import ConfigError
from coord.internal.logs import fields
from coord.replica.members.peer_info import PeerInfo
from coord.server.startup.recovering_voter import VoteLoss, record_vote_loss
from coord.server.threads import in_thread
from coord.storage import metadata_files
from coord.storage.files import RestartRequired, StorageDamaged, UnknownFormat
from coord.storage.metadata_files import PEER_STARTS_MAX, PeerStarts, Starts

log = logging.getLogger("coord.storage")

RENEW_SECONDS: Final = 3600

REPORTED_BY_PEERS: Final = (
    "other members have seen a later state of this disk, so it was restored from a backup"
)
"""The result of `restore_evidence` if other members have revealed the restore."""

OUTSIDER_ID_OFFSET: Final = 1000
"""The file `met` lists an outsider under its id plus this number, which older versions ignore."""

STARTS_SENT: Final = 100

_RANDOM_BITS = 32
_START_NUMBER: Final = re.compile("[0-9a-f]{1,32}")


class DiskRestored(RestartRequired):
    """The disk is an old copy. This is already recorded on it, so the next start will not vote."""


def restore_evidence(coord_dir: Path, coord_log_dir: Path) -> str:
    """Return why the disk's own files show that it was restored, or "" if they do not.

    Raises `UnknownFormat` or `StorageFailed`.
    """
    in_data = _load_starts_if_valid(coord_dir)
    in_log = _load_starts_if_valid(coord_log_dir)
    if any(starts is not None and starts.restored for starts in (in_data, in_log)):
        return REPORTED_BY_PEERS
    # The log directory is written first, so after a crash its file may have one additional start number.
    if in_data and in_log and in_data.numbers[-1] not in in_log.numbers[-2:]:
        return (
            f"{coord_dir} and {coord_log_dir} are from different points in time: one of them was restored "
            "from a backup"
        )
    return ""


def record_start(
    coord_dir: Path, coord_log_dir: Path, my_id: int, *, is_new: bool, has_history: bool
) -> StartTracker:
    """Durably record a new start number. Raises `UnknownFormat` or `StorageFailed`.

    If `is_new`, the member has no promises to keep, so its earlier start numbers are forgotten. If
    `has_history` is true (the disk has data) and the file `starts` is missing, every start number that other
    members remember counts as missing.
    """
    in_data = _load_starts_if_valid(coord_dir)
    in_log = _load_starts_if_valid(coord_log_dir)
    # Prefer dataDir: if a number is only in dataLogDir, its process died before it told any member.
    # With 0 as the first number, every reported number is later than the first, and so counts as missing.
    former = in_data or in_log or Starts((0,) * has_history)
    number = _next_start_number([*former.numbers, *(in_log.numbers if in_log else ())])
    starts = Starts((number,) if is_new else (*former.numbers, number))
    _save_starts(coord_dir, coord_log_dir, starts)
    try:
        peer_starts = metadata_files.load_peer_starts(coord_dir)
    except UnknownFormat:
        raise
    except StorageDamaged as damage:
        log.warning("lost the record of other members' starts", extra=fields(reason=damage))
        peer_starts = {}
    return StartTracker(coord_dir, coord_log_dir, my_id, starts, peer_starts)


class StartTracker:
    """Holds the start numbers of this member and of the other members while the server runs."""

    def __init__(
        self, coord_dir: Path, coord_log_dir: Path, my_id: int, starts: Starts, peer_starts: PeerStarts
    ) -> None:
        self._coord_dir = coord_dir
        self._coord_log_dir = coord_log_dir
        self._my_id = my_id
        self._starts = starts
        self._first_of_this_run = starts.numbers[-1]
        self._peer_starts = self._saved = dict(peer_starts)
        self._saving = trio.Lock()
        self._is_restarting = False
        self._writing = Lock()  # taken by the event loop and by threads

    @property
    def start(self) -> str:  # for `PeerInfo.start`: this member's current start number
        return f"{self._starts.numbers[-1]:x}"

    @property
    def met(self) -> str:  # for `PeerInfo.peer_starts`: the start numbers that it has seen from other members
        return metadata_files.format_peer_starts(self._peer_starts)

    @property
    def recent(self) -> str:  # for `PeerInfo.starts`
        return " ".join(f"{number:x}" for number in self._starts.numbers[-STARTS_SENT:])

    def is_from_this_run(self, starts: Starts) -> bool:
        """Whether this run of the server has written that version of the file `starts`."""
        last = starts.numbers[-1]
        return last >= self._first_of_this_run and last in self._starts.numbers

    def has_lost_starts(self, member: int, recent: str) -> bool:
        """Whether another member's `recent` lacks a start that this member has recorded for it. That member
        reaches the same verdict in `unknown_starts`."""
        numbers = [int(number, 16) for number in _START_NUMBER.findall(recent)]
        return bool(numbers and _lost_starts(numbers, self._peer_starts.get(member, ())))

    async def record_peer(self, member: int, peer_info: PeerInfo, *, may_vote: bool = True) -> None:
        """Check the start numbers in a member's handshake, and durably record its own if it `may_vote`. Its
        messages may be processed only after this returns. Raises `DiskRestored` or `StorageFailed`."""
        self._check_for_restore(member, peer_info)
        if may_vote:
            await self._record_start(member, peer_info)

    async def record_outsider(self, member: int, peer_info: PeerInfo) -> None:
        """Durably record the start number of a server of another deployment, which may be a copy. It is kept
        apart, so that it never marks the original's disk. Raises `StorageFailed`."""
        is_replacement = not peer_info.ensemble  # A server without data is no copy.
        await self._record_start(member if is_replacement else member + OUTSIDER_ID_OFFSET, peer_info)

    async def _record_start(self, member: int, peer_info: PeerInfo) -> None:
        try:
            number = int(peer_info.start, 16)
        except ValueError:
            return  # a server without a disk
        if number not in self._peer_starts.get(member, ()):
            self._peer_starts = {
                **self._peer_starts,
                member: (*self._peer_starts.get(member, ()), number)[-PEER_STARTS_MAX:],
            }
        if number in self._saved.get(member, ()):
            return
        async with self._saving:
            if self._saved != self._peer_starts:
                saving = self._peer_starts
                await in_thread(metadata_files.save_peer_starts, self._coord_dir, saving)
                self._saved = saving

    async def run(self, notify_peers: Callable[[], None]) -> None:
        """Take a new start number every hour, and notify the other members. Raises `StorageFailed`."""
        while True:
            await trio.sleep(RENEW_SECONDS)
            await in_thread(self.renew)
            notify_peers()

    def renew(self) -> None:
        """Take a new start number. Blocks. Raises `StorageFailed`."""
        with self._writing:
            if not self._is_restarting:
                numbers = self._starts.numbers
                starts = Starts((*numbers, _next_start_number(numbers)))
                _save_starts(self._coord_dir, self._coord_log_dir, starts)
                self._starts = starts

    def unknown_starts(self, met: str, *, as_outsider: bool = False) -> list[int]:
        """Return this member's starts that another member has recorded, and that this disk has lost.
        `as_outsider` includes those that it recorded while this member was in another deployment."""
        peer_starts = metadata_files.parse_peer_starts(met)
        reported = peer_starts.get(self._my_id, ())
        if as_outsider:
            reported += peer_starts.get(self._my_id + OUTSIDER_ID_OFFSET, ())
        return _lost_starts(self._starts.numbers, reported)

    def _check_for_restore(self, member: int, peer_info: PeerInfo) -> None:
        unknown = self.unknown_starts(peer_info.peer_starts)
        if not unknown or self._is_restarting:
            return
        voters: frozenset[int] = frozenset()
        with suppress(ConfigError):
            voters = Membership.from_text(peer_info.members).voters
        if voters <= {self._my_id}:
            log.warning(
                "this disk was restored from a backup, and no other member votes",
                extra=fields(told_by=member),
            )
            return
        self._mark_restored(VoteLoss.RESTORED, max(unknown))
        raise DiskRestored(
            f"member {member} has seen a later state of {self._coord_dir}, so it was restored from a backup"
        )

    def mark_stale(self, reason: str) -> None:
        """Record that the disk is an old copy, on evidence other than start numbers, and raise `DiskRestored`
        to restart the member. Do nothing if it is already restarting. Also raises `StorageFailed`."""
        if not self._is_restarting:
            self._mark_restored(VoteLoss.STALE)
            raise DiskRestored(f"{self._coord_dir} is stale: {reason}")

    def _mark_restored(self, loss: VoteLoss, *unknown: int) -> None:
        self._is_restarting = True
        # Block the event loop, so that this member sends nothing until the mark is durable. The evidence may
        # not be reported again, because other members remember only the latest start numbers.
        with self._writing:
            record_vote_loss(self._coord_dir, loss)
            _save_starts(
                self._coord_dir, self._coord_log_dir, Starts((*self._starts.numbers, *unknown), restored=True)
            )


def _lost_starts(numbers: Sequence[int], recorded: Iterable[int]) -> list[int]:
    """Return the `recorded` starts that are missing from a disk's `numbers`, and later than their first."""
    return [number for number in recorded if number > numbers[0] and number not in numbers]


def _load_starts_if_valid(directory: Path) -> Starts | None:
    """Return None if the file is missing or corrupt."""
    try:
        return metadata_files.load_starts(directory)
    except UnknownFormat:
        raise
    except StorageDamaged as damage:
        log.warning("lost the record of earlier starts", extra=fields(reason=damage))
        return None


def _next_start_number(numbers: Iterable[int]) -> int:
    """Return a start number above all `numbers`. It uses the time, unless the clock was set back."""
    last = max(numbers, default=0) >> _RANDOM_BITS
    return max(time.time_ns() // 1_000_000, last + 1) << _RANDOM_BITS | secrets.randbits(_RANDOM_BITS)


def _save_starts(coord_dir: Path, coord_log_dir: Path, starts: Starts) -> None:
    for directory in dict.fromkeys((coord_log_dir, coord_dir)):
        metadata_files.save_starts(directory, starts)
