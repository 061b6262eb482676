"""Rebuilds the state of an Apache ZooKeeper from one of its snapshots and the transactions after it.

`Replay` applies transactions, and `ZooKeeperHistory` checks that they have no gaps. ZooKeeper's snapshots are
fuzzy: they may contain parts of later transactions, which are then applied again. These rules make that
harmless:

- If a znode to be created exists, it keeps its data and Stat, and gets the ACL of the transaction.
- A parent's count of created children (`creates`) and its pzxid only grow. (ZooKeeper corrects them only for
  `create`, and can issue a sequence number twice after a `create2`. Here they are always corrected.)
- A delete or update of a znode that does not exist is skipped.

Each znode is a *row*, a list in the layout of coord's own snapshots, which `TreeLoader` loads directly.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from coord.errors import ProtocolError
from coord.limits import TTL_MS_MAX
from coord.state import snapshot_codec
from coord.state.acl import OPEN_UNSAFE
from coord.state.machine import Machine
from coord.state.quotas import is_usage_znode
from coord.state.snapshot_codec import TreeLoader
from coord.state.tree import Tree
from coord.storage.zookeeper.snapshot import OPEN_ACL_ID, Snapshot
from coord.storage.zookeeper.transaction_log import (
    ERROR,
    Change,
    CloseSession,
    Create,
    Delete,
    LogEntry,
    OpenSession,
    SetAcl,
    SetData,
    changes_in,
)
from coord.wire.paths import BUILT_IN, CONFIG, ROOT, parent_of
from coord.wire.records import ACL
from coord.zab.history import epoch_of

# Column indexes of a row. The first is the path, the last the *lifetime*: a TTL, 0 (container) or None.
_DATA = 1
_ACL = 2
_MZXID = 4
_MTIME = 6
_VERSION = 7
_AVERSION = 8
_OWNER = 9
_CREATES = 10
_PZXID = 11

CHANGES_BYTES: Final = 8 * 1024 * 1024
"""The approximate size of an `Op.LAST_CHANGES` entry, which holds the changes since the migrated snapshot."""

_NO_USAGE: Final = b"count=0,bytes=0"
"""The stored data of a quota's ``zookeeper_stats``. ZooKeeper must be able to parse it after a rollback."""

_LIFETIME_KINDS: Final = (0xFF0000, 0x800000)
"""The upper 24 bits of an ephemeralOwner that encodes a TTL. The first value is for TTL znodes, the second
for containers (with a TTL of 0) and ZooKeeper 3.5.3's TTL znodes. Session ids of members 255 and 128 can have
the same bits."""


class Replay:
    def __init__(self, snapshot: Snapshot | None) -> None:
        """Load the snapshot, or only the built-in znodes if it is None. Raises `StorageDamaged`."""
        self.sessions: dict[int, int] = {}
        """The timeout of each session in milliseconds, by session id."""
        self._rows: dict[str, list[Any]] = {}
        self._ephemerals: dict[int, set[str]] = {}
        self._ttl_rows: dict[int, list[list[Any]]] = {}
        """The snapshot's rows whose ephemeralOwner was read as a TTL, by that value."""
        self._acls: dict[tuple[ACL, ...], int] = {OPEN_UNSAFE: 0}
        """The index of each ACL, as used in the rows."""
        self.changed: set[str] = set()
        """The paths whose rows have changed since the last call of `machine`."""
        self._new: set[str] = set()  # The changed paths that did not exist at that call.
        self._missing_acls: dict[int, int] = {}
        """The ids of ACLs that the snapshot lacks, by their negative index."""
        if snapshot is None:
            self._add_built_ins()
        else:
            self._load(snapshot)

    def _load(self, snapshot: Snapshot) -> None:
        self.sessions = snapshot.sessions
        numbers = {number: self._index_of(acl) for number, acl in snapshot.acls.items()}
        numbers[OPEN_ACL_ID] = 0
        for path, data, acl, *times, version, creates, aversion, owner, pzxid in snapshot.znodes():
            index = numbers.get(acl)
            if index is None:  # The ACL is newer than the snapshot's ACL table; the log may have it.
                index = numbers[acl] = -1 - len(self._missing_acls)
                self._missing_acls[index] = acl
            stat = [version, aversion, owner, creates, pzxid, None]
            row = self._rows[path or ROOT] = [path or ROOT, data, index, *times, *stat]
            if owner < 0 and owner >> 40 & 0xFFFFFF in _LIFETIME_KINDS and owner not in self.sessions:
                row[_OWNER], row[-1] = 0, owner & TTL_MS_MAX
                self._ttl_rows.setdefault(owner, []).append(row)
            elif owner:
                self._set_owner(row, owner)
        self._add_built_ins()

    def _add_built_ins(self) -> None:
        """Add the built-in znodes that an older ZooKeeper version did not have."""
        tree = Tree.with_built_ins()
        for path in sorted(BUILT_IN - self._rows.keys()):
            node = tree.nodes[path]
            acl = self._index_of(node.acl.entries)
            self._rows[path] = [path, node.data, acl, 0, 0, 0, 0, node.version, node.aversion, 0, 0, 0, None]

    def apply(self, entry: LogEntry) -> None:
        """Apply a transaction. Raises `ProtocolError` if ZooKeeper 3.4 to 3.9 cannot have written it."""
        for change in changes_in(entry):
            self._change(change, entry)

    def _change(self, change: Change, entry: LogEntry) -> None:
        match change:
            case Create():
                self._create(change, entry)
            case SetData(path, data, version):
                if row := self._rows.get(path):
                    self.changed.add(path)
                    row[_DATA], row[_VERSION] = data, version
                    row[_MZXID], row[_MTIME] = entry.zxid, entry.time_ms
            case Delete(path):
                self._delete(path, entry.zxid)
            case SetAcl(path, acl, aversion):
                if row := self._rows.get(path):
                    self.changed.add(path)
                    row[_ACL], row[_AVERSION] = self._index_of(acl), aversion
            case OpenSession(timeout_ms):
                self.sessions[entry.session_id] = timeout_ms
                # The snapshot may have ephemeral znodes of a session that is newer than its session table.
                # The owner of such a znode may have been mistaken for a TTL.
                for row in self._ttl_rows.pop(entry.session_id, ()):
                    if self._rows.get(row[0]) is row:
                        self._set_owner(row, entry.session_id)
            case CloseSession(paths):
                self.sessions.pop(entry.session_id, None)
                for path in (*paths, *self._ephemerals.get(entry.session_id, ())):
                    self._delete(path, entry.zxid)
                self._ephemerals.pop(entry.session_id, None)

    def _create(self, create: Create, entry: LogEntry) -> None:
        path, data, acl, session, lifetime, parent_creates = create
        parent = self._rows.get(parent_of(path))
        if parent is None:
            return
        row = self._rows.get(path)
        if row is None and path not in self.changed:
            self._new.add(path)
        self.changed.update((path, parent_of(path)))
        if row is None:
            zxid, time_ms = entry.zxid, entry.time_ms
            stat = [zxid, zxid, time_ms, time_ms, 0, 0, 0, 0, zxid, lifetime]
            row = self._rows[path] = [path, data, 0, *stat]
            if session:
                self._set_owner(row, session)
        row[_ACL] = self._index_of(acl)
        if parent_creates == -1:  # The transaction does not record the count.
            parent_creates = parent[_CREATES] + 1
        if parent_creates > parent[_CREATES]:
            parent[_CREATES], parent[_PZXID] = parent_creates, entry.zxid

    def _delete(self, path: str, zxid: int) -> None:
        row = self._rows.pop(path, None)
        if path in self._new:  # It was created and deleted, so the net change is none.
            self._new.remove(path)
            self.changed.remove(path)
        elif row is not None:
            self.changed.add(path)
        if row is not None and row[_OWNER]:
            self._ephemerals[row[_OWNER]].discard(path)
        parent = self._rows.get(parent_of(path))
        if parent is not None and zxid > parent[_PZXID]:
            parent[_PZXID] = zxid
            self.changed.add(parent_of(path))

    def _set_owner(self, row: list[Any], session_id: int) -> None:
        row[_OWNER], row[-1] = session_id, None
        self._ephemerals.setdefault(session_id, set()).add(row[0])

    def _index_of(self, acl: tuple[ACL, ...]) -> int:
        return self._acls.setdefault(acl, len(self._acls))

    @property
    def znodes(self) -> int:
        """The number of znodes."""
        return len(self._rows)

    # -- the result -------------------------------------------------------------------------------------

    def delete_orphans(self, zxid: int) -> int:
        """Delete the ephemeral znodes of sessions that do not exist, as ZooKeeper does when it starts. Return
        how many there were."""
        paths = [
            path
            for owner in self._ephemerals.keys() - self.sessions.keys()
            for path in self._ephemerals[owner]
        ]
        for path in paths:
            self._delete(path, zxid)
        return len(paths)

    def machine(self, zxid: int) -> Machine:
        """Return the current state with this zxid, and reset `changed`. Raises `ProtocolError` if a znode
        lacks its parent or its ACL."""
        self.changed.clear()
        self._new.clear()
        self._reset_unreplicated_fields()
        machine = Machine()
        machine.zxid, machine.tree = zxid, Tree()
        acls = [machine.tree.acls.intern(entries) for entries in self._acls]
        rows = [self._rows[path] for path in sorted(self._rows)]
        lacking = next((row for row in rows if row[_ACL] < 0), None) if self._missing_acls else None
        if lacking is not None:
            raise ProtocolError(
                f"the ACL of {lacking[0]}, number {self._missing_acls[lacking[_ACL]]}, is missing"
            )
        loader = TreeLoader(machine.tree, acls)
        loader.add(rows)
        loader.finish()
        for session_id, timeout_ms in self.sessions.items():
            machine.sessions.add(session_id, timeout_ms)
        return machine

    def _reset_unreplicated_fields(self) -> None:
        """Reset what ZooKeeper changes without a transaction, because it differs between the members' files.

        `ZKDatabase.initConfigInZKDatabase` sets the configuration, which does not apply to coord.
        `DataTree.updateQuotaStat` sets the usage of a quota, which both coord and ZooKeeper measure when they
        load a tree.
        """
        self._reset_config()
        for path, row in self._rows.items():
            if is_usage_znode(path):
                row[_DATA] = _NO_USAGE

    def _reset_config(self) -> None:
        """Discard ZooKeeper's member list, but keep the znode's ACL, which decides who may reconfigure."""
        config = self._rows[CONFIG]
        config[_DATA] = b""
        config[_MZXID] = config[_MTIME] = config[_VERSION] = 0

    def last_changes(self) -> Iterator[bytes]:
        """Yield the changes since the last call of `machine`, as the bodies of `Op.LAST_CHANGES` entries."""
        self._reset_config()
        paths = sorted(self.changed)
        deleted = [path for path in paths if path not in self._rows]
        rows: list[list[Any]] = []
        size = 0
        for row in (self._rows[path] for path in paths if path in self._rows):
            rows.append(row)
            size += len(row[0]) + len(row[_DATA] or b"")
            if size > CHANGES_BYTES:
                yield self._encoded(deleted, rows)
                deleted = []
                rows = []
                size = 0
        yield self._encoded(deleted, rows)

    def _encoded(self, deleted: list[str], rows: list[list[Any]]) -> bytes:
        used = {index: number for number, index in enumerate({row[_ACL] for row in rows})}
        all_acls = list(self._acls)
        return snapshot_codec.encode_last_changes(
            self.sessions,
            deleted,
            [all_acls[index] for index in used],
            [[*row[:_ACL], used[row[_ACL]], *row[_ACL + 1 :]] for row in rows],
        )


_COUNTER: Final = 0xFFFF_FFFF  # The lower half of a zxid.


@dataclass
class ZooKeeperState:
    machine: Machine
    """The complete state, except that it has no key for session passwords yet."""
    epoch: int
    """The highest epoch that the ZooKeeper server knew."""
    transactions: int
    """The number of transactions that were applied on top of the snapshot."""
    warnings: list[str]
    files: list[Path] = field(default_factory=list)
    """The snapshot and the log files that were read."""


class ZooKeeperHistory:
    """The state of a ZooKeeper at one zxid, which advances as consecutive transactions are added."""

    def __init__(self, replay: Replay, zxid: int) -> None:
        """`replay` has the state at `zxid`, and may contain parts of later transactions."""
        self.zxid = zxid
        """The zxid of the last transaction."""
        self._replay = replay
        self._transactions = 0

    def add(self, entry: LogEntry) -> None:
        """Apply the next transaction. Raises `ProtocolError` after a gap or for an unknown type."""
        zxid = entry.zxid
        # ZooKeeper's transaction log also has requests that it could not decode. They reuse the last zxid.
        if entry.type == ERROR and (zxid == self.zxid or (zxid > self.zxid and not zxid & _COUNTER)):
            return
        # Zxids are consecutive, and the counter restarts at 1 in a new epoch.
        if zxid != self.zxid + 1 and (zxid & _COUNTER != 1 or zxid <= self.zxid):
            raise ProtocolError(
                f"zxid 0x{zxid:x} follows 0x{self.zxid:x}: the transactions between them are missing"
            )
        try:
            self._replay.apply(entry)
        except ProtocolError as error:
            raise ProtocolError(f"an unknown transaction: {error}") from None
        self.zxid = zxid
        self._transactions += 1

    def state(self) -> ZooKeeperState:
        """Return the current state. Raises `ProtocolError` if the znodes do not form a valid tree."""
        warnings = []
        if deleted_count := self._replay.delete_orphans(self.zxid):
            warnings.append(f"deleted {deleted_count} ephemeral znodes whose sessions had ended")
        machine = self._replay.machine(self.zxid)
        return ZooKeeperState(machine, epoch_of(self.zxid), self._transactions, warnings)

    def state_since(self, tree: Tree) -> ZooKeeperState:
        """Return the current state, and make `last_changes` report the differences from `tree`."""
        state = self.state()
        self._replay.changed |= _differing(tree, state.machine.tree)
        return state

    @property
    def znodes(self) -> int:
        """The number of znodes."""
        return self._replay.znodes

    @property
    def changes(self) -> int:
        """The number of znodes that have changed since the last call of `state`."""
        return len(self._replay.changed)

    def last_changes(self) -> Iterator[bytes]:
        """Yield the changes since the last call of `state`, as the bodies of `Op.LAST_CHANGES` entries."""
        self._replay.delete_orphans(self.zxid)
        return self._replay.last_changes()


def _differing(first: Tree, second: Tree) -> set[str]:
    """Return the paths of the znodes that differ between the two trees."""

    def contents(tree: Tree, path: str) -> tuple[object, ...]:
        node = tree.nodes[path]
        return node.data, node.acl.entries, node.creates, node.pack_stat(), tree.lifetimes.get(path)

    both = first.nodes.keys() & second.nodes.keys()
    different = {path for path in both if contents(first, path) != contents(second, path)}
    return different | (first.nodes.keys() ^ second.nodes.keys())
