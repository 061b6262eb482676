"""Reads a subtree and encodes it as an export (see `export_format`), for `coord export` and the web console.

The export is streamed in chunks to a function that the caller provides. It is not a snapshot: each znode has
the data and the ACL that it had at one moment. A znode that is deleted in the meantime is omitted, together
with the descendants that it has if it is created again. The server's own /zookeeper is omitted unless the
exported subtree is in it. Servers since 3.5 do not reveal which znodes are containers or have a TTL.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from coord import ACL, Client, CoordError, NoNode, Stat
from coord.client.compound_operations import send_together
from coord.client.operations import SingleRequest
from coord.limits import TTL_MS_MAX
from coord.tools.subtrees.export_format import Writer, Znode
from coord.tools.subtrees.sequence_counters import mark_sequential
from coord.tools.subtrees.walk import Walk, batches_to_read, for_each, get_acls, read_batch, without_missing
from coord.wire.paths import SYSTEM, is_within, parent_of
from coord.wire.records import CONTAINER_OWNER, TTL_OWNER

CHUNK_BYTES: Final = 64 * 1024
HIDDEN_HASH: Final = "x"
"""What servers send in place of a password hash to clients that may not change the ACL (ZOOKEEPER-1392)."""

_Acls = Mapping[str, tuple[Sequence[ACL], Stat]]


class _State(NamedTuple):
    """What a znode had at one moment."""

    data: bytes
    acl: Sequence[ACL]
    stat: Stat


class ZnodeKind(NamedTuple):
    """The kind of a znode, as far as its Stat's ephemeralOwner shows it."""

    ephemeral: bool = False
    container: bool = False
    ttl_ms: int | None = None


def kind_of(stat: Stat) -> ZnodeKind:
    owner = stat.ephemeral_owner
    if owner == 0:
        return ZnodeKind()
    if owner == CONTAINER_OWNER:
        return ZnodeKind(container=True)
    if owner & TTL_OWNER == TTL_OWNER:
        return ZnodeKind(ttl_ms=owner & TTL_MS_MAX)
    return ZnodeKind(ephemeral=True)


class Exporter:
    """Exports one subtree, and counts what the export lacks."""

    def __init__(self, zk: Client, writer: Writer, *, with_ephemerals: bool) -> None:
        self.writer = writer
        self._zk = zk
        self._with_ephemerals = with_ephemerals
        self._omitted: set[str] = set()
        self.skipped_ephemerals = 0
        self.last_skipped_ephemeral: str | None = None
        self.hidden_acls = 0
        """The number of ACLs with password hashes that the server hides from this client."""

    async def run(
        self, path: str, write: Callable[[bytes], Awaitable[object]], advance: Callable[[int], object]
    ) -> None:
        """Pass the export to `write` in chunks of about `CHUNK_BYTES`, and report the znodes to `advance`.
        Raises `NoAuth`, and `NoNode` if `path` is missing or is deleted before it is read."""
        chunk = self.writer.header()
        walk = Walk(self._zk, path, "export")
        while paths := await walk.next_many():
            exported = [znode_path for znode_path in paths if self._is_exported(znode_path, path)]
            acls = await get_acls(self._zk, exported, "export")
            self._omitted.update(znode_path for znode_path in exported if znode_path not in acls)
            sizes = {znode_path: stat.data_length for znode_path, (_, stat) in acls.items()}
            for batch in batches_to_read(sizes, sizes.__getitem__):
                records = self._records(batch, await self._read(acls, batch))
                for znode in await mark_sequential(self._zk, records, path):
                    chunk += self.writer.znode(znode)
                    advance(1)
                    if len(chunk) > CHUNK_BYTES:
                        await write(chunk)
                        chunk = b""
        if path in self._omitted and path != self.last_skipped_ephemeral:
            raise NoNode(path=path, operation="export")
        await write(chunk + self.writer.end())

    def _is_exported(self, path: str, root: str) -> bool:
        chroot = self._zk.chroot
        return not is_within(chroot + path, SYSTEM) or is_within(chroot + root, SYSTEM)

    async def _read(self, acls: _Acls, paths: Sequence[str]) -> dict[str, _State]:
        """Read the data of the znodes that still exist, and pair it with `acls` unless those are outdated."""
        states: dict[str, _State] = {}
        changed: list[str] = []
        for path, (data, stat) in without_missing(paths, await read_batch(self._zk, paths), "export").items():
            acl, earlier_stat = acls[path]
            if _has_same_acl(stat, earlier_stat):
                states[path] = _State(data, acl, stat)
            else:
                changed.append(path)
        return states | without_missing(changed, await for_each(changed, self._read_state), "export")

    async def _read_state(self, path: str) -> _State:
        """Read the data and the ACL together. In consecutive round trips, they might never match."""
        while True:
            reads: list[SingleRequest[Any]] = [self._zk._get(path), self._zk._get_acl(path)]
            (data, stat), (acl, acl_stat) = map(_or_raise, await send_together(reads))
            if _has_same_acl(stat, acl_stat):
                return _State(data, acl, stat)

    def _records(self, paths: Sequence[str], states: Mapping[str, _State]) -> list[Znode]:
        """Return the records for `paths`, in which parents come first, and remember the omitted znodes."""
        records: list[Znode] = []
        for path in paths:
            if path not in states or parent_of(path) in self._omitted:
                self._omitted.add(path)
                continue
            data, acl, stat = states[path]
            ephemeral, container, ttl_ms = kind_of(stat)
            if ephemeral and not self._with_ephemerals:
                self._omitted.add(path)
                self.skipped_ephemerals += 1
                self.last_skipped_ephemeral = path
            else:
                self.hidden_acls += any(map(is_hidden, acl))
                records.append(Znode(path, data, tuple(acl), ttl_ms, container, ephemeral))
        return records


def _or_raise(result: tuple[Any, Stat] | CoordError) -> tuple[Any, Stat]:
    if isinstance(result, CoordError):
        raise result
    return result


def _has_same_acl(stat: Stat, other: Stat) -> bool:
    return (stat.czxid, stat.aversion) == (other.czxid, other.aversion)


def is_hidden(entry: ACL) -> bool:
    return entry.id.scheme == "digest" and entry.id.id.rpartition(":")[2] == HIDDEN_HASH
