"""Sets the ACL of a whole subtree, for ``setAcl -R`` and the web console.

A descendant's ACL is *custom* unless it is the open ACL, the top's ACL or the new ACL. The top changes last,
so an interrupted change leaves no ACL that counts as custom when the change is repeated.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final, NoReturn

from coord import ACL, OPEN_ACL, READ_ACL, BadArguments, BadVersion, Client, Id, NoAuth, NoNode, Stat
from coord.tools.command_io import Output
from coord.tools.formats import printable
from coord.tools.results import Note, StatResult
from coord.tools.server_queries import is_member_list
from coord.tools.subtrees.access_checks import WRONG_VERSION, AccessChecks
from coord.tools.subtrees.acl_rules import is_stored_form
from coord.tools.subtrees.commands import find_all
from coord.tools.subtrees.walk import PATHS_PER_STEP, batches, for_each, get_acls, without_missing

OPERATION: Final = "setAcl"

Confirm = Callable[[str, Mapping[str, Stat]], Collection[str]]
"""Receives the top's path and the znodes that have a custom ACL. It returns the paths of those that may be
changed, or raises an error to refuse the whole change."""


def _refuse(path: str, custom: Mapping[str, Stat]) -> NoReturn:
    message = (
        f"znodes with a custom ACL: {len(custom)}, such as {next(iter(custom))}; use --force to overwrite "
        "their ACLs permanently"
    )
    raise BadArguments(message, path=path, operation=OPERATION)


async def set_all_acls(
    zk: Client,
    out: Output,
    path: str,
    acl: list[ACL],
    *,
    version: int = -1,
    top_version: int | None = None,
    with_stat: bool = False,
    force: bool = False,
    confirm: Confirm = _refuse,
) -> None:
    """Set the ACL of every znode in the subtree at `path`.

    The whole subtree is listed first, because the new ACL may forbid listing it. A znode that is deleted
    after that is skipped, even if it is the top. Nothing changes if the top cannot be changed.

    `version` applies to every znode, as in zkCli. `top_version` applies only to the top, and is ignored if
    the top already has the new ACL, as it does after a change whose reply was lost.

    Unless `force` is true, `confirm` decides about custom ACLs before any change. By default, it raises
    `BadArguments`. A znode that gets a custom ACL later keeps it, and a note says so.
    """
    _, *descendants = await find_all(zk, out, path, OPERATION)
    uses_auth = any(entry.id.scheme == "auth" for entry in acl)
    identities = await AccessChecks(zk).identities() if uses_auth else []
    try:
        with suppress(BadVersion):  # The server checks the ACL and the permission before the version.
            await zk.set_acl(path, acl, version=WRONG_VERSION)
        top_acl, top_stat = await zk.get_acl(path)
    except NoNode:
        return
    change = _AclChange(zk, acl, identities, top_acl, version)
    if top_version is None:
        top_version = version
    elif change.is_new(top_acl):
        top_version = top_stat.aversion
    if top_version not in (-1, top_stat.aversion):
        raise BadVersion(path=path, operation=OPERATION)

    if not force:
        custom = await change.find_custom(out, descendants)
        if custom:
            change.kept = set(custom).difference(confirm(path, custom))

    def report(stats: Mapping[str, Stat | None]) -> None:
        for znode_path, stat in stats.items():
            if with_stat and stat is not None:
                out(StatResult(znode_path, stat))

    with out.progress("setting ACLs", len(descendants) + 1) as advance:
        for paths in batches(descendants, size=len):
            results = await for_each(paths, change.set_descendant)
            advance(sum(isinstance(result, Stat | NoNode | None) for result in results))
            report(without_missing(paths, results, OPERATION))
            await out.drain()
        with suppress(NoNode):
            report({path: await zk.set_acl(path, acl, version=top_version)})
        advance(1)
    if change.kept:
        out(Note(_describe_kept(change.kept)))


class _AclChange:
    """Checks and changes the descendants. `identities` are those for which an ``auth`` entry stands."""

    def __init__(
        self, zk: Client, acl: Sequence[ACL], identities: Sequence[Id], top_acl: Sequence[ACL], version: int
    ) -> None:
        self._zk = zk
        self._acl = acl
        self._identities = identities
        self._replaceable = [set(OPEN_ACL), set(top_acl)]
        self._version = version
        self._checked_versions: dict[str, int] = {}
        self.kept: set[str] = set()
        """The znodes that keep their custom ACL."""

    def is_new(self, stored: Sequence[ACL]) -> bool:
        return is_stored_form(stored, self._acl, self._identities)

    def _is_custom(self, path: str, stored: Sequence[ACL]) -> bool:
        if is_member_list(self._zk, path) and set(stored) == set(READ_ACL):  # as in a new ensemble
            return False
        return set(stored) not in self._replaceable and not self.is_new(stored)

    async def find_custom(self, out: Output, all_paths: Sequence[str]) -> dict[str, Stat]:
        """Return the znodes that have a custom ACL, and remember the version of each ACL."""
        custom: dict[str, Stat] = {}
        with out.progress("reading ACLs", len(all_paths)) as advance:
            for paths in batches(all_paths, size=len, count=PATHS_PER_STEP):
                found = await get_acls(self._zk, paths, OPERATION)
                # A missing znode may be created again. Its first write then fails, and leads to a check.
                self._checked_versions.update(dict.fromkeys(paths, WRONG_VERSION))
                for path, (stored, stat) in found.items():
                    self._checked_versions[path] = stat.aversion
                    if self._is_custom(path, stored):
                        custom[path] = stat
                advance(len(paths))
        return custom

    async def set_descendant(self, path: str) -> Stat | None:
        """Set the ACL, and return the znode's Stat, or None if the znode is skipped."""
        if path in self.kept:
            return None
        try:
            return await self._set_if_not_custom(path)
        except NoAuth:  # An interrupted change may have removed the caller's ADMIN permission.
            stored, stat = await self._zk.get_acl(path)
            if set(stored) != set(self._acl):  # A hidden password hash counts as different.
                raise
            return stat

    async def _set_if_not_custom(self, path: str) -> Stat | None:
        if self._version == -1 and path in self._checked_versions:
            with suppress(BadVersion):
                return await self._zk.set_acl(path, self._acl, version=self._checked_versions[path])
            stored, _ = await self._zk.get_acl(path)
            if self._is_custom(path, stored):
                self.kept.add(path)
                return None
        return await self._zk.set_acl(path, self._acl, version=self._version)


def _describe_kept(paths: Collection[str]) -> str:
    first = printable(min(paths))
    if len(paths) == 1:
        return f"1 znode was not changed, because it got a custom ACL in the meantime: {first}"
    subject = f"{len(paths)} znodes, such as {first},"
    return f"{subject} were not changed, because they got a custom ACL in the meantime"
