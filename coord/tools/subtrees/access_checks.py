"""Asks the server what an import may do, with writes that cannot succeed and therefore change nothing.

Only the server can evaluate every kind of ACL. It validates a new ACL first, then checks the permission, and
compares the version last. A read-only server refuses all writes, so a dry run there skips these checks.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import trio

from coord import (
    ACL,
    OPEN_ACL,
    BadVersion,
    Client,
    Id,
    InvalidACL,
    NoAuth,
    NodeExists,
    NoNode,
    NotReadOnly,
    Perms,
    RequestFailed,
    Unimplemented,
)
from coord.wire.paths import parent_of

WRONG_VERSION: Final = 2**31 - 1


class AccessChecks:
    """The checks of one import. The `require` methods raise `NoAuth` with the missing permission."""

    def __init__(self, zk: Client) -> None:
        self._zk = zk
        self._identities: list[Id] | None = None
        self._lock = trio.Lock()

    async def identities(self) -> list[Id]:
        """Return the client's identities, or none if the server cannot report them."""
        async with self._lock:
            if self._identities is None:
                try:
                    self._identities = await self._zk.who_am_i()
                except Unimplemented:  # before ZooKeeper 3.7
                    self._identities = []
            return self._identities

    async def accepts_digest(self, path: str) -> bool:
        """Whether the digest scheme is enabled. Trying `add_auth` instead would make the client unusable."""
        try:
            await self._zk.set_acl(path, [ACL(Perms.ALL, Id("digest", "a:b"))], version=WRONG_VERSION)
        except InvalidACL:
            return False
        except RequestFailed:
            pass
        return True

    async def may_fill(self, path: str) -> bool:
        """Whether the client may read the znode, and create and delete its children."""
        child = f"{path.rstrip('/')}/coord-import-{secrets.token_hex(4)}"
        transaction = self._zk.transaction()
        transaction.check(path, version=-1)
        transaction.create(child, acl=OPEN_ACL)
        transaction.delete(child)
        transaction.delete(child)
        try:
            with suppress(NoNode):
                await transaction.commit()
        except RequestFailed:
            return False
        return True

    async def require_create(self, path: str) -> None:
        transaction = self._zk.transaction()
        transaction.create(path, acl=OPEN_ACL)
        transaction.create(path, acl=OPEN_ACL)
        try:
            with suppress(NodeExists, NotReadOnly):
                await transaction.commit()
        except NoAuth:
            message = f"creating the znode requires the CREATE permission on {parent_of(path)}"
            raise NoAuth(message, path=path, operation="import") from None

    async def require_write(self, path: str, data: bytes | None = b"") -> None:
        """Also raises `RequestTooLarge` if the server would refuse `data`."""
        try:
            with suppress(BadVersion, NotReadOnly):
                await self._zk.set(path, data, version=WRONG_VERSION)
        except NoAuth:
            raise cannot_replace(path, "WRITE") from None

    async def require_admin(self, path: str, acl: Sequence[ACL]) -> None:
        """Also raises `InvalidACL` if the server would refuse `acl`."""
        try:
            with suppress(BadVersion, NotReadOnly):
                await self._zk.set_acl(path, acl, version=WRONG_VERSION)
        except NoAuth:
            raise cannot_replace(path, "ADMIN") from None


def cannot_replace(path: str, permission: str) -> NoAuth:
    message = (
        f"{path} was not changed, because replacing it requires the {permission} permission; "
        "import as a user who has that permission"
    )
    return NoAuth(message, path=path, operation="import")
