"""Keeps a copy of the ensemble's member list outside the data directory, in case the disk is replaced.

zoo.cfg lists only the members that bootstrapped the ensemble. A server with an empty disk that relied on it
could bootstrap a second ensemble. Each member therefore saves the current list next to zoo.cfg
(`membersFile`) before it acknowledges a reconfiguration, and compares that list with the disk at startup:

- A server with an empty disk uses the saved list. If the other servers in zoo.cfg have since been changed and
  differ from that list, it refuses to start.
- A server refuses to start if the list has other voters but zoo.cfg lists none.
- If the disk shows no other voters but a newer saved list does, the disk was restored from a backup.

A failure to save the list is not fatal. If zoo.cfg is outdated, too, a warning gives the correct lines.

The saved list can be missing or outdated, too. Members keep trying to connect to every member in their
configuration, so a member with an empty disk also learns the current list from their handshakes, and restarts
with it. Members that are bootstrapping an ensemble agree on the newest of their lists in the same way.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from pathlib import Path
from typing import Final
from zlib import crc32

from coord.config import Config
from coord.config.membership import Membership, have_same_quorums
from coord.errors import ConfigError, CoordError
from coord.internal.logs import fields
from coord.replica.members.peer_info import PeerInfo
from coord.server.startup.recovering_voter import VoteLoss, has_initialize_file, record_vote_loss
from coord.storage.files import (
    RestartRequired,
    StorageDamaged,
    StorageFailed,
    replace_durably,
    wrap_read_errors,
)
from coord.zab.interfaces import Epochs

log = logging.getLogger("coord.storage")

_HEADER: Final = """\
# The members of this server's ensemble. coord writes this file, and reads it when dataDir is empty.
# Delete it to bootstrap a new ensemble from the servers that zoo.cfg lists.
"""
_ZOO_CFG_HASH_PREFIX: Final = "# zoo.cfg "


class MembershipMismatch(CoordError):
    """zoo.cfg does not list the servers of this member's ensemble."""


class SavedMembership:
    def __init__(self, config: Config, *, is_new: bool) -> None:
        """Load the saved list. `is_new` means that the disk is empty. Raises `MembershipMismatch`, or
        `StorageDamaged` if the list is needed and cannot be read."""
        self._file = config.members_file
        self._in_zoo_cfg = Membership(config.members, config.groups, config.weights)
        others = [
            f"{member_id}={member[:3]}"  # the host and the two member ports
            for member_id, member in config.members.items()
            if member_id != config.my_id
        ]
        self._zoo_cfg_hash = f"{_ZOO_CFG_HASH_PREFIX}{crc32(repr(sorted(others)).encode()):08x}"
        self._is_new = is_new
        self._saved = ""
        self._list = self._load()
        self.was_missing = self._list is None and not is_new
        """Whether the disk has data, but no list had been saved, as after a conversion to --join."""
        received = config.kept_members  # received in another member's handshake, perhaps long ago
        self._is_from_peer = received is not None and (
            self._list is None or received.version > self._list.version
        )
        if received is not None and self._is_from_peer:
            self.save(str(received))
            self._list = received
        self.config = self._with_saved_list(config)
        """The configuration with the saved list as `kept_members`, which applies until the log has a list."""
        self.disk_is_outdated = False
        """Whether the disk was restored from a time when this member was the sole voter."""

    @property
    def in_use(self) -> Membership | None:
        """The saved list without the changes from zoo.cfg, if it applies instead of a list in the log."""
        return self._list if self.config.kept_members is not None else None

    @property
    def must_wait_for_peers(self) -> bool:
        """Whether the disk is empty, and an existing ensemble may have yet to contact this member."""
        return self._is_new and self._file is not None and self.config.is_ensemble and not self._is_from_peer

    def reconcile(self, listed: Membership | None, coord_dir: Path, saved: Epochs) -> Epochs:
        """Compare the saved list with `listed`, the membership on the disk. Return the member's epochs,
        marked as recovering if the member must not vote. Raises `MembershipMismatch` and `StorageFailed`."""
        known, where = (self._list, self._file) if self._is_new else (listed, coord_dir)
        if self._list is not None and listed is not None and self._list.version > listed.version:
            known, where = self._list, self._file
            me = self.config.my_id
            # The disk lists no voter but this member, and the saved list has another one.
            self.disk_is_outdated = listed.voters <= {me} < self._list.voters | {me}
        if known is not None and len(known.voters) > 1 and not self.config.is_ensemble:
            lines = "\n  ".join(known.lines())
            raise MembershipMismatch(
                f"zoo.cfg lists no other servers, but according to {where} this server is a member of an "
                "ensemble. Restore these lines, or run `coord salvage --write` to continue alone:\n  "
                f"{lines}"
            )
        if self.disk_is_outdated:
            record_vote_loss(coord_dir, VoteLoss.RESTORED)
            log.warning(
                "this disk has lost acknowledged writes",
                extra=fields(reason=f"{self._file} lists members that joined later"),
            )
        joins = self.config.joins and not has_initialize_file(coord_dir)  # `coord init` creates the file
        if self.disk_is_outdated or (self._is_new and (self._is_from_peer or joins)):
            # An accepted epoch of 0 allows the member to bootstrap an ensemble.
            may_bootstrap = not (self.disk_is_outdated or joins)
            return Epochs(max(saved.accepted, int(not may_bootstrap)), saved.current, recovering=True)
        if listed is not None:
            self.save(str(listed))
            # Use the log's lists from now on: an uncommitted reconfiguration also needs a quorum of the old
            # members, which the saved list lacks.
            self.config = replace(self.config, kept_members=None)
        return saved

    def save(self, text: str) -> None:
        """Save `text`, the contents of /zookeeper/config. Blocks, and never raises."""
        content = f"{_HEADER}{self._zoo_cfg_hash}\n{text}\n"
        if self._file is None or content == self._saved:
            return
        try:
            replace_durably(self._file, [content.encode()])
        except StorageFailed as failure:
            members = Membership.from_text(text)
            if not have_same_quorums(members, self._in_zoo_cfg):
                log.warning(
                    "zoo.cfg is outdated, and the member list cannot be saved next to it: correct its "
                    "server lines, or this member may bootstrap a second ensemble after a disk replacement",
                    extra=fields(reason=failure, lines=" ".join(members.lines())),
                )
        self._saved = content

    def _load(self) -> Membership | None:
        """Return the saved list, or None if there is none."""
        if self._file is None:
            return None
        try:
            with wrap_read_errors(self._file):
                text = self._file.read_text(encoding="utf-8", errors="replace")
            membership = parse_members_file(text)
            if not membership.members:
                raise ConfigError("it lists no members")
        except (StorageFailed, StorageDamaged, ConfigError) as error:
            if isinstance(error.__cause__, FileNotFoundError):
                return None
            reason = f"{error}; correct or delete this member list"
            if self._is_new:
                raise StorageDamaged(self._file, 0, reason) from error
            log.warning("cannot read the saved member list", extra=fields(reason=reason))
            return None
        self._saved = text
        return membership

    def _with_saved_list(self, config: Config) -> Config:
        if self._list is None or not config.is_ensemble:
            return config
        if self._is_new and not self._is_from_peer:
            self._require_unchanged_zoo_cfg(config, self._list)
        # Keep this member's own line from zoo.cfg, because its address may have changed.
        own = config.members[config.my_id]
        role = self._list.members.get(config.my_id, own).role
        members = {**self._list.members, config.my_id: own._replace(role=role)}
        moved = replace(self._list, members=members)
        # If another member is listed at that address, keep the list as saved. That member will announce its
        # new address.
        is_free = next(moved.problems(), None) is None
        return replace(config, kept_members=moved if is_free else self._list)

    def _require_unchanged_zoo_cfg(self, config: Config, membership: Membership) -> None:
        """Raise `MembershipMismatch` if the other servers in zoo.cfg have changed since the list was saved.
        The files may have been copied to set up a different ensemble, which must not join this one."""
        in_zoo_cfg = {
            member_id: member[:3] for member_id, member in config.members.items() if member_id != config.my_id
        }
        in_saved_list = {
            member_id: member[:3]
            for member_id, member in membership.members.items()
            if member_id != config.my_id
        }
        if self._zoo_cfg_hash not in self._saved.splitlines() and in_zoo_cfg != in_saved_list:
            lines = "\n  ".join(membership.lines())
            raise MembershipMismatch(
                f"dataDir is empty, and zoo.cfg has changed since {self._file} was written. Delete that "
                f"file to start a different ensemble, or copy its lines into zoo.cfg:\n  {lines}"
            )


def parse_members_file(text: str) -> Membership:
    """Return the membership in the text of a members file. Raises `ConfigError`."""
    return Membership.from_text("\n".join(line for line in text.splitlines() if line[:1] != "#"))


class NewerMembership(RestartRequired):
    """The member must restart with the member list `members`."""

    def __init__(self, member: int, members: Membership) -> None:
        ids = ",".join(map(str, members.members))
        super().__init__(f"the disk is empty, and member {member} has a newer member list: {ids}")
        self.members = members


def check_for_newer_membership(config: Config, member: int, peer_info: PeerInfo) -> None:
    """Raise `NewerMembership` if the handshake of `member` has a newer list with voters that this member,
    whose disk is empty, does not know."""
    if not peer_info.ensemble and not peer_info.members_version:
        return  # the peer's list is also from zoo.cfg
    try:
        theirs = Membership.from_text(peer_info.members)
    except ConfigError:
        return  # from a later version of coord, which this member can still follow
    has_others = theirs.voters - config.membership.voters - {config.my_id}
    version = peer_info.members_version or 1  # 0 if its ensemble has not logged the list
    known = config.kept_members.version if config.kept_members else 0
    if config.my_id in theirs.members and has_others and version > known:
        raise NewerMembership(member, replace(theirs, version=version))
