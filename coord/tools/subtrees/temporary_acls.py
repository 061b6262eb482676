"""The ACL entries that let an import create children below restricted parents."""

from __future__ import annotations

import hmac
import secrets
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from typing import Final, Self

import trio

from coord import ACL, Client, CoordError, Id, NoAuth, NoNode, Perms
from coord.tools.command_io import Output
from coord.tools.results import Note
from coord.tools.subtrees.export_format import Znode
from coord.tools.subtrees.walk import for_each
from coord.wire.digest_ids import digest_id

TEMPORARY_USER: Final = "coord-import"
RESTORE_SECONDS: Final = 5.0
"""How long an import that ends early may take to restore the ACLs."""


def password_for(secret: bytes, hosts: str, root: str) -> str:
    """Return a password for one destination. The servers receive it, so it must be useless elsewhere."""
    return hmac.digest(secret, f"{hosts} {root}".encode(), "sha256").hex()


class TemporaryAcls:
    """Lets an import create children below the `paths`, whose own ACLs would forbid that.

    Each of these parents gets an additional ACL entry, which is removed at the end of the ``async with``
    block. The entry is for a password that only the importing user has, so it gives no other client any
    permission.

    If the import ends early, the entries stay, because nothing else may allow the user to complete these
    parents. A later import with the same `password` uses and removes them. Without a `password`, a random one
    is used, and the entries are removed in any case.
    """

    def __init__(
        self, zk: Client, out: Output, paths: Collection[str], password: str | None, on_conflict: str
    ) -> None:
        self._zk = zk
        self._out = out
        self._mode_to_resume = "skip" if on_conflict == "fail" else on_conflict
        self._paths = set(paths)
        self._is_enabled = False
        self._is_resumable = password is not None
        self._password = password or secrets.token_hex(16)
        self._entry = ACL(Perms.ALL, Id("digest", digest_id(TEMPORARY_USER, self._password)))
        self._final: dict[str, Sequence[ACL]] = {}  # the ACLs to restore, by path

    def acl(self, znode: Znode) -> Sequence[ACL]:
        """Return the ACL with which to create the znode."""
        if not self._is_enabled or znode.path not in self._paths:
            return znode.acl
        return [*znode.acl, self._entry]

    def record_written(self, znodes: Iterable[Znode]) -> None:
        """Record that the znodes were written with the ACLs from `acl`, which must be replaced later."""
        for znode in znodes:
            if not self._is_enabled:
                self.omit(znode.path)
            elif znode.path in self._paths:
                self._final[znode.path] = znode.acl

    def omit(self, path: str) -> None:
        """Record that the znode has its final ACL and needs no entry."""
        self._paths.discard(path)

    async def enable(self) -> None:
        """Authenticate with the password. Without this call, entries are only removed, and never added."""
        self._is_enabled = True
        if self._paths:
            await self._zk.add_auth("digest", f"{TEMPORARY_USER}:{self._password}")

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is not None and self._is_resumable:
            self._report_kept_entries()
            return
        is_restored = False
        try:
            if kind is None:
                await self._set_final_acls()
                is_restored = True
        finally:
            if not is_restored:  # the import has failed, or was cancelled while restoring the ACLs
                with trio.move_on_after(RESTORE_SECONDS, shield=True), suppress(CoordError):
                    await self._set_final_acls()

    def _report_kept_entries(self) -> None:
        if self._final:
            message = (
                f"znodes that keep an ACL entry for the user {TEMPORARY_USER} until you resume the import "
                f"with --on-conflict {self._mode_to_resume}: {len(self._final)}"
            )
            self._out(Note(message))

    async def _set_final_acls(self) -> None:
        for result in await for_each(list(self._paths), self._set_final_acl):
            if isinstance(result, CoordError):
                raise result

    async def _set_final_acl(self, path: str) -> None:
        with suppress(NoNode):
            if path in self._final:
                await self._zk.set_acl(path, self._final[path])
            elif self._is_resumable:
                await self._remove_earlier_entry(path)

    async def _remove_earlier_entry(self, path: str) -> None:
        """Remove the entries that interrupted imports have left on a skipped parent."""
        try:
            acl, stat = await self._zk.get_acl(path)
        except NoAuth:  # the entry would have allowed the read
            return
        final = [entry for entry in acl if not is_temporary(entry)]
        if len(final) < len(acl):
            try:
                await self._zk.set_acl(path, final, version=stat.aversion)
            except NoAuth:
                message = (
                    f"{path} keeps an ACL entry for the user {TEMPORARY_USER}: to remove it, repeat the "
                    "import as the user who began it, on that machine and with the same connection string"
                )
                self._out(Note(message))


def is_temporary(entry: ACL) -> bool:
    return entry.id.scheme == "digest" and entry.id.id.startswith(f"{TEMPORARY_USER}:")
