"""Replaces a znode's data and ACL, so that neither the old nor the new data is exposed under the other's ACL.

No request sets both. The data is set first, because the new ACL could forbid that. If the new ACL drops a
reader, the znode gets an intermediate ACL before that, with which the importing user can always resume.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from coord import (
    ACL,
    CREATOR_ACL,
    BadVersion,
    Client,
    InvalidACL,
    NoAuth,
    Perms,
    QuotaExceeded,
    RequestFailed,
    Stat,
)
from coord.tools.server_queries import is_member_list
from coord.tools.subtrees.access_checks import AccessChecks, cannot_replace
from coord.tools.subtrees.acl_rules import AUTHENTICATED_SCHEMES, drops_readers, intersection
from coord.tools.subtrees.export_format import Znode
from coord.tools.subtrees.temporary_acls import TEMPORARY_USER, TemporaryAcls
from coord.wire.records import ANYONE


class Replacer:
    """Replaces existing znodes. With `dry_run`, it only checks the permissions."""

    def __init__(self, zk: Client, checks: AccessChecks, acls: TemporaryAcls, *, dry_run: bool) -> None:
        self._zk = zk
        self._checks = checks
        self._temporary_acls = acls
        self._dry_run = dry_run

    async def replace(self, znode: Znode) -> None:
        """Raises `NoNode` if the znode is missing. `NoAuth` and `InvalidACL` are raised before any change."""
        while True:
            with suppress(BadVersion):  # Another client, such as a second import, has changed the ACL.
                return await self._try_to_replace(znode)

    async def _try_to_replace(self, znode: Znode) -> None:
        path = znode.path
        try:
            old, stat = await self._zk.get_acl(path)
        except NoAuth:
            raise cannot_replace(path, "ADMIN") from None
        new = self._temporary_acls.acl(znode)
        if new != znode.acl and _is_unchanged(old, znode.acl) and await self._checks.may_fill(path):
            self._temporary_acls.omit(path)
            new = znode.acl
        sets_acl = not _is_unchanged(old, new)
        # A needless write of empty data would keep `watch_config` from applying its default.
        stays_empty = not (znode.data or stat.data_length or sets_acl)
        sets_data = not stays_empty and not is_member_list(self._zk, path)
        if sets_acl:
            await self._checks.require_admin(path, new)
        if self._dry_run:
            if sets_data:
                await self._checks.require_write(path)
            return
        if sets_data and drops_readers(old, new):
            await self._set_protected_data(znode, old, new, stat)
        elif sets_data:
            await self._set_data(znode)
        if sets_acl:
            await self._zk.set_acl(path, new)
        self._temporary_acls.record_written([znode])

    async def _set_data(self, znode: Znode) -> None:
        try:
            await self._zk.set(znode.path, znode.data)
        except NoAuth:
            raise cannot_replace(znode.path, "WRITE") from None

    async def _set_protected_data(
        self, znode: Znode, old: Sequence[ACL], new: Sequence[ACL], stat: Stat
    ) -> None:
        await self._checks.require_write(znode.path, znode.data)
        own = await self._own_entries(old)
        intermediate = [*intersection(old, new), *own]
        try:
            stat = await self._zk.set_acl(znode.path, intermediate, version=stat.aversion)
        except InvalidACL:  # the old ACL uses a scheme that has since been disabled
            schemes = {"world", "ip", "auth", *(entry.id.scheme for entry in new)}
            intermediate = [entry for entry in intermediate if entry.id.scheme in schemes]
            stat = await self._zk.set_acl(znode.path, intermediate, version=stat.aversion)
        try:
            await self._set_data(znode)
        except QuotaExceeded:  # after other errors, such as a timeout, the new data may have been written
            with suppress(RequestFailed):
                await self._zk.set_acl(znode.path, old, version=stat.aversion)
            raise

    async def _own_entries(self, old: Sequence[ACL]) -> Sequence[ACL]:
        """Return the entries that let the user finish the znode, even from another machine."""
        identities = await self._checks.identities()
        if any(who.scheme in AUTHENTICATED_SCHEMES and who.id != TEMPORARY_USER for who in identities):
            return CREATOR_ACL
        if any(who.scheme == "super" for who in identities):
            return [ACL(0, ANYONE)]  # an ACL must not be empty
        return [ACL(entry.perms & ~Perms.READ, entry.id) for entry in old]


def _is_unchanged(old: Sequence[ACL], new: Sequence[ACL]) -> bool:
    """Whether the ACLs are known to be equal. Without ADMIN, a client sees ``x`` for each password hash."""
    is_hidden = any(entry.id.scheme == "digest" and entry.id.id.endswith(":x") for entry in old)
    return not is_hidden and list(old) == list(new)
