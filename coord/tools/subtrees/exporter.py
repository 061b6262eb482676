"""Reads a subtree and encodes it as an export (see `export_format`), for `coord export` and the web console.

The export is streamed in chunks to a function that the caller provides. It is not a snapshot: each znode has
the state in which it was read, and a znode that is deleted in the meantime is omitted. The server's own
/zookeeper is omitted unless the exported subtree is in it. Servers since 3.5 do not reveal which znodes are
containers or have a TTL.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final, NamedTuple

from coord import ACL, Client, Stat
from coord.limits import TTL_MS_MAX
from coord.tools.subtrees.export_format import Writer, Znode
from coord.tools.subtrees.sequence_counters import mark_sequential
from coord.tools.subtrees.walk import Walk, batches_to_read, for_each, read_batch, without_missing
from coord.wire.records import CONTAINER_OWNER, TTL_OWNER

SYSTEM: Final = "/zookeeper"
CHUNK_BYTES: Final = 64 * 1024
HIDDEN_HASH: Final = "x"
"""What servers send in place of a password hash to clients that may not change the ACL (ZOOKEEPER-1392)."""

_Acls = Mapping[str, tuple[Sequence[ACL], Stat]]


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
        self.skipped_ephemerals = 0
        self.last_skipped_ephemeral: str | None = None
        self.hidden_acls = 0
        """The number of ACLs with password hashes that the server hides from this client."""

    async def run(
        self, path: str, write: Callable[[bytes], Awaitable[object]], advance: Callable[[int], object]
    ) -> None:
        """Pass the export to `write` in chunks of about `CHUNK_BYTES`, and report the znodes to `advance`.
        Raises `NoNode` and `NoAuth`."""
        chunk = self.writer.header()
        walk = Walk(self._zk, path, "export")
        while paths := await walk.next_many():
            exported = [znode_path for znode_path in paths if self._is_exported(znode_path, path)]
            acls = await self._read_acls(exported)
            sizes = {znode_path: stat.data_length for znode_path, (_, stat) in acls.items()}
            for batch in batches_to_read(sizes, sizes.__getitem__):
                znodes = await mark_sequential(self._zk, await self._read(acls, batch), path)
                for znode in znodes:
                    chunk += self.writer.znode(znode)
                    advance(1)
                    if len(chunk) > CHUNK_BYTES:
                        await write(chunk)
                        chunk = b""
        await write(chunk + self.writer.end())

    def _is_exported(self, path: str, root: str) -> bool:
        chroot = self._zk.chroot
        return not _is_system(chroot + path) or _is_system(chroot + root)

    async def _read_acls(self, paths: Sequence[str]) -> _Acls:
        return without_missing(paths, await for_each(paths, self._zk.get_acl), "export")

    async def _read(self, earlier_acls: _Acls, paths: Sequence[str]) -> list[Znode]:
        """Read the znodes' data, and omit deleted and skipped znodes. An ACL that has changed is read again,
        so that it is not older than the data."""
        nodes = without_missing(paths, await read_batch(self._zk, paths), "export")
        acls = {
            path: earlier_acls[path]
            for path, (_, stat) in nodes.items()
            if _acl_identity(stat) == _acl_identity(earlier_acls[path][1])
        }
        acls |= await self._read_acls([path for path in nodes if path not in acls])
        existing = (path for path in nodes if path in acls)
        return [znode for path in existing for znode in self._znode(path, nodes[path], acls[path][0])]

    def _znode(self, path: str, node: tuple[bytes, Stat], acl: Sequence[ACL]) -> list[Znode]:
        """Return a list with the znode's record, or [] for a skipped ephemeral znode."""
        data, stat = node
        ephemeral, container, ttl_ms = kind_of(stat)
        if ephemeral and not self._with_ephemerals:
            self.skipped_ephemerals += 1
            self.last_skipped_ephemeral = path
            return []
        self.hidden_acls += any(map(is_hidden, acl))
        return [Znode(path, data, tuple(acl), ttl_ms, container, ephemeral)]


def _acl_identity(stat: Stat) -> tuple[int, int]:
    return stat.czxid, stat.aversion


def _is_system(server_path: str) -> bool:
    return f"{server_path}/".startswith(f"{SYSTEM}/")


def is_hidden(entry: ACL) -> bool:
    return entry.id.scheme == "digest" and entry.id.id.rpartition(":")[2] == HIDDEN_HASH
