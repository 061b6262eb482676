"""A reference model of ZooKeeper's znodes: one dict of plain records, which is copied for every multi.

The model is slow, but obviously correct, and it shares no code with `coord.state`. It makes its checks in
ZooKeeper's order, and raises `Rejected` if one fails.
"""

from __future__ import annotations

import re
from copy import copy
from dataclasses import dataclass, field

from coord.errors import ErrorCode as E
from coord.wire.records import ACL, EventType, Id, Stat

CREATED, DELETED = EventType.CREATED, EventType.DELETED
DATA, CHILDREN = EventType.DATA_CHANGED, EventType.CHILDREN_CHANGED
SPECIAL = ("/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config")
IMPLICIT = -2
VALID = re.compile(r"/|(/(?!\.\.?(/|$))[^/\x00-\x1f\x7f-\x9f\ud800-\uf8ff\ufff0-\U0010ffff]+)+")


class Rejected(Exception):
    def __init__(self, code: E) -> None:
        super().__init__(code)
        self.code = code


@dataclass
class Znode:
    data: bytes | None
    acl: list[ACL]
    czxid: int
    ctime: int
    owner: int = 0
    lifetime: int | None = None
    mzxid: int = 0
    mtime: int = 0
    version: int = 0
    aversion: int = 0
    creates: int = 0
    deletes: int = 0
    pzxid: int = 0


@dataclass
class ReferenceModel:
    nodes: dict[str, Znode] = field(default_factory=dict)
    sessions: dict[int, int] = field(default_factory=dict)
    events: list[tuple[EventType, str]] = field(default_factory=list)
    zxid: int = 0
    time_ms: int = 0
    identities: tuple[Id, ...] = ()
    has_implicit_parents: bool = False

    def __post_init__(self) -> None:
        for path in SPECIAL:
            self.nodes[path] = Znode(b"", [ACL(31, Id("world", "anyone"))], 0, 0)
        self.nodes["/"].deletes = -1
        self.nodes["/zookeeper"].deletes = -2
        self.nodes["/zookeeper/config"].acl = [ACL(1, Id("world", "anyone"))]
        self.nodes["/zookeeper/config"].aversion = -1

    def children(self, path: str) -> list[str]:
        prefix = path.rstrip("/") + "/"
        below = (other[len(prefix) :] for other in self.nodes if other.startswith(prefix) and other != path)
        return sorted(name for name in below if "/" not in name)

    def stat(self, path: str) -> Stat:
        node, size = self.nodes[path], len(self.nodes[path].data or b"")
        cversion = node.creates + node.deletes
        return Stat(
            node.czxid,
            node.mzxid,
            node.ctime,
            node.mtime,
            node.version,
            cversion,
            node.aversion,
            node.owner,
            size,
            len(self.children(path)),
            node.pzxid,
        )

    def allowed(self, path: str, perm: int) -> bool:
        return any(
            acl.perms & perm and (acl.id == Id("world", "anyone") or acl.id in self.identities)
            for acl in self.nodes[path].acl
        )

    def fixed(self, acl: list[ACL]) -> list[ACL]:
        result: list[ACL] = []
        for entry in acl:
            if entry.id.scheme == "auth":
                own = [ACL(entry.perms, who) for who in self.identities if who.scheme == "digest"]
                if not own:
                    raise Rejected(E.INVALID_ACL)
                result += own
            elif entry.id.scheme in ("world", "digest"):
                result.append(entry)
            else:
                raise Rejected(E.INVALID_ACL)
        if not result:
            raise Rejected(E.INVALID_ACL)
        return [entry for at, entry in enumerate(result) if entry not in result[:at]]

    # -- operations -------------------------------------------------------------------------------------

    def create(
        self,
        session_id: int,
        path: str,
        data: bytes | None,
        acl: list[ACL],
        flags: int,
        lifetime: int | None = None,
    ) -> str:
        if flags not in ((5, 6) if lifetime else (0, 1, 2, 3, 4)):
            raise Rejected(E.BAD_ARGUMENTS)
        if "/" not in path or "\0" in path:
            raise Rejected(E.BAD_ARGUMENTS)
        acl = self.fixed(acl)
        parent = path.rpartition("/")[0] or "/"
        if parent not in self.nodes:
            raise Rejected(E.NO_NODE)
        if not self.allowed(parent, 4):
            raise Rejected(E.NO_AUTH)
        if flags in (2, 3, 6):
            path += str(self.nodes[parent].creates).rjust(10, "0")
        if not VALID.fullmatch(path):
            raise Rejected(E.BAD_ARGUMENTS)
        if path in self.nodes:
            raise Rejected(E.NODE_EXISTS)
        if self.nodes[parent].owner:
            raise Rejected(E.NO_CHILDREN_FOR_EPHEMERALS)
        self.nodes[path] = Znode(
            data, acl, self.zxid, self.time_ms, session_id if flags in (1, 3) else 0, lifetime
        )
        node = self.nodes[path]
        node.mzxid = node.pzxid = self.nodes[parent].pzxid = self.zxid
        node.mtime = self.time_ms
        self.nodes[parent].creates += 1
        self.events += [(CREATED, path), (CHILDREN, parent)]
        if flags in (2, 6):
            self.claim(parent)
        above = self.nodes[parent]
        is_new_container = above.lifetime == 0 and above.czxid == self.zxid and not above.data
        if self.has_implicit_parents and node.owner and is_new_container:
            above.lifetime = IMPLICIT
        return path

    def create_alone(
        self,
        session_id: int,
        path: str,
        data: bytes | None,
        acl: list[ACL],
        flags: int,
        parents: tuple[int, list[ACL]] | None = None,
    ) -> str:
        """A plain create outside a multi. `parents` has the persistent depth and the ancestors' ACL."""
        try:
            return self.create(session_id, path, data, acl, flags)
        except Rejected as rejected:
            may_use = rejected.code == E.NO_AUTH and path in self.nodes and self.allowed(path, 2 | 4 | 16)
            if (rejected.code == E.NODE_EXISTS or may_use) and flags in (0, 4):
                self.claim(path)
            if not (rejected.code == E.NO_NODE and flags in (1, 3) and parents and self.has_implicit_parents):
                raise
        persistent_depth, ancestors_acl = parents
        names = path.split("/")
        before = self.snapshot()
        try:
            for depth in range(1, len(names) - 1):
                if (parent := "/".join(names[: depth + 1])) not in self.nodes:
                    self.create(session_id, parent, b"", acl if depth == len(names) - 2 else ancestors_acl, 0)
                    self.nodes[parent].lifetime = IMPLICIT if depth > persistent_depth else None
            return self.create(session_id, path, data, acl, flags)
        except Rejected:
            self.restore(before)
            raise Rejected(E.NO_NODE) from None

    def claim(self, path: str) -> None:
        if self.nodes[path].lifetime == IMPLICIT:
            self.nodes[path].lifetime = None

    def enable_implicit_parents(self) -> None:
        if self.has_implicit_parents:
            return
        self.has_implicit_parents = True
        for path, node in self.nodes.items():
            kinds = {bool(self.nodes[f"{path.rstrip('/')}/{name}"].owner) for name in self.children(path)}
            if node.lifetime == 0 and node.data and node.version > 0 and False not in kinds:
                node.lifetime = None
            if node.lifetime == 0 and not node.data and node.creates > 0 and kinds != {False}:
                node.lifetime = IMPLICIT

    def delete(self, path: str, version: int) -> None:
        if "/" not in path or "\0" in path or path in SPECIAL:
            raise Rejected(E.BAD_ARGUMENTS)
        parent = path.rpartition("/")[0] or "/"
        if parent not in self.nodes:
            raise Rejected(E.NO_NODE)
        if not self.allowed(parent, 8):
            raise Rejected(E.NO_AUTH)
        if path not in self.nodes:
            raise Rejected(E.NO_NODE)
        if version not in (-1, self.nodes[path].version):
            raise Rejected(E.BAD_VERSION)
        if self.children(path):
            raise Rejected(E.NOT_EMPTY)
        self.drop(path)

    def drop(self, path: str) -> None:
        parent = path.rpartition("/")[0] or "/"
        del self.nodes[path]
        self.nodes[parent].deletes += 1
        self.nodes[parent].pzxid = self.zxid
        self.events += [(DELETED, path), (CHILDREN, parent)]

    def check(self, path: str, version: int, perm: int = 1) -> None:
        if not VALID.fullmatch(path):
            raise Rejected(E.BAD_ARGUMENTS)
        if path not in self.nodes:
            raise Rejected(E.NO_NODE)
        if not self.allowed(path, perm):
            raise Rejected(E.NO_AUTH)
        if version not in (-1, self.nodes[path].version):
            raise Rejected(E.BAD_VERSION)

    def set_data(self, path: str, data: bytes | None, version: int) -> Stat:
        self.check(path, version, 2)
        node = self.nodes[path]
        node.data, node.mzxid, node.mtime = data, self.zxid, self.time_ms
        node.version += 1
        self.claim(path)
        self.events.append((DATA, path))
        return self.stat(path)

    def set_members(self, text: bytes) -> None:
        """The permission was checked before."""
        path = "/zookeeper/config"
        node = self.nodes[path]
        node.data, node.version, node.mzxid, node.mtime = text, -1, self.zxid, self.time_ms
        self.events.append((DATA, path))

    def set_acl(self, path: str, acl: list[ACL], aversion: int) -> Stat:
        if not VALID.fullmatch(path):
            raise Rejected(E.BAD_ARGUMENTS)
        acl = self.fixed(acl)
        if path not in self.nodes:
            raise Rejected(E.NO_NODE)
        if not self.allowed(path, 16):
            raise Rejected(E.NO_AUTH)
        node = self.nodes[path]
        if aversion not in (-1, node.aversion):
            raise Rejected(E.BAD_VERSION)
        node.acl = acl
        node.aversion += 1
        self.claim(path)
        return self.stat(path)

    def close_session(self, session_id: int) -> None:
        del self.sessions[session_id]
        for path in sorted(self.nodes):
            if self.nodes[path].owner == session_id:
                self.drop(path)

    def reap(self, path: str) -> None:
        if path not in self.nodes:
            raise Rejected(E.NO_NODE)
        if self.nodes[path].lifetime is None:
            raise Rejected(E.BAD_ARGUMENTS)
        if path not in self.reapable():
            raise Rejected(E.NOT_EMPTY)
        self.drop(path)

    def reapable(self) -> set[str]:
        return {
            path
            for path, node in self.nodes.items()
            if node.lifetime is not None and not self.children(path)
            if (node.creates > 0 if node.lifetime <= 0 else self.time_ms - node.mtime > node.lifetime)
        }

    def snapshot(self) -> tuple[dict[str, Znode], dict[int, int]]:
        return {path: copy(node) for path, node in self.nodes.items()}, dict(self.sessions)

    def restore(self, snapshot: tuple[dict[str, Znode], dict[int, int]]) -> None:
        self.nodes, self.sessions = snapshot
        self.events = []
