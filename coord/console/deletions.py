"""The web console's handlers that delete subtrees, which is not atomic.

A dialog shows a preview, which has the newest zxid from before the subtree was read. The confirmed request
returns that zxid, so a znode with a higher czxid is one that the user has not seen. The request also has the
number of ephemeral znodes that the dialog has warned of. If the subtree has an unseen znode or more ephemeral
ones, nothing is deleted, and the error has a new preview.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from coord import BadArguments, BadVersion, Client, NoAuth, NoNode, NotEmpty, RequestFailed
from coord.client.protocol.requests import check_listed_paths
from coord.client.retry import idempotent
from coord.console.arguments import get_int, get_str, get_str_list, get_zxid
from coord.console.errors import ApiError
from coord.console.listings import (
    Listing,
    created_after,
    ephemerals_in,
    list_subtrees,
    newest_zxid,
    paths_json,
    read_stats,
    state_of,
)
from coord.console.streaming import Progress
from coord.console.writes import Fields, check_not_recreated, recreated_error
from coord.tools.subtrees.commands import check_deletable
from coord.tools.subtrees.walk import batches, for_each
from coord.wire.paths import parent_of

PREVIEWED_MAX: Final = 1000
"""A preview stops looking for ephemeral znodes after this many znodes, so that the dialog opens quickly."""


class Copy(NamedTuple):
    """The znode to which an original was moved, and the version that was found to be equal to it."""

    path: str
    version: int


async def preview_deletion(zk: Client, fields: Fields) -> dict[str, Any]:
    """Describe the deletion of all `paths`. `below` is the number of their descendants, or null if the server
    cannot count them."""
    paths = get_str_list(fields, "paths")
    for path in paths:
        check_deletable(zk, path, "delete")
    zxid = await newest_zxid(zk)
    listing: Listing = {}
    with suppress(NoAuth, BadArguments):  # the deletion reports these before it changes anything
        listing = await list_subtrees(zk, paths, "delete", limit=PREVIEWED_MAX)
    return _preview(zxid, await _count_descendants(zk, paths), listing)


async def _count_descendants(zk: Client, paths: Sequence[str]) -> int | None:
    counts = await for_each(paths, zk.count_descendants)
    if not all(isinstance(count, int | NoNode) for count in counts):
        return None
    return sum(count for count in counts if isinstance(count, int))


def _preview(zxid: int, descendants: int | None, listing: Listing) -> dict[str, Any]:
    return {"zxid": zxid, "below": descendants, "ephemerals": paths_json(ephemerals_in(listing))}


async def delete(zk: Client, fields: Fields, progress: Progress) -> None:
    """Delete the znode that `czxid` identifies, and its descendants. A znode without children must also have
    the given `version`."""
    path = get_str(fields, "path")
    await check_not_recreated(zk, path, get_zxid(fields, "czxid"))
    listing = await _list_confirmed(zk, [path], fields, progress)
    if len(listing) > 1:
        await Deletion(zk, listing).run(progress)
    else:
        await zk.delete(path, version=get_int(fields, "version", default=-1))


async def delete_children(zk: Client, fields: Fields, progress: Progress) -> None:
    """Delete the children listed in `names`, with their descendants."""
    path = get_str(fields, "path").rstrip("/")
    paths = [f"{path}/{name}" for name in get_str_list(fields, "names")]
    check_listed_paths(zk.chroot, paths, "delete")
    listing = await _list_confirmed(zk, paths, fields, progress)
    await Deletion(zk, listing).run(progress)


async def _list_confirmed(zk: Client, roots: Sequence[str], fields: Fields, progress: Progress) -> Listing:
    """List the subtrees. Raises `ApiError` unless the preview that the user has confirmed covers them."""
    for root in roots:
        check_deletable(zk, root, "delete")
    confirmed_zxid = get_zxid(fields, "zxid") or 0
    confirmed_ephemerals = get_int(fields, "ephemerals", default=0)
    zxid = await newest_zxid(zk)
    with progress.progress("finding") as advance:
        listing = await list_subtrees(zk, roots, "delete", advance)
    unseen = created_after(listing, confirmed_zxid)
    if unseen and unseen[0] in roots:
        raise recreated_error(unseen[0])
    if unseen:
        message = (
            f"nothing was deleted, because another client has created {unseen[0]}. Review the new list. If "
            "programs keep creating znodes here, stop them first, or use coord deleteall"
        )
    elif len(ephemerals_in(listing)) > confirmed_ephemerals:
        message = "nothing was deleted, because more ephemeral znodes were found. Review the warning"
    else:
        return listing
    descendants = len(listing.keys() - set(roots))
    raise ApiError(409, "unconfirmed", message, preview=_preview(zxid, descendants, listing))


class Deletion:
    """Deletes the znodes of a listing, children first, and stops at one that was recreated or has a new
    child. A znode that has one of the `copies` is deleted only while both are unchanged.

    A transaction cannot depend on a czxid, so each batch is checked just before it is deleted. The batches
    are not pipelined, because a znode that is recreated between its check and its transaction would be lost.
    """

    def __init__(self, zk: Client, listing: Listing, copies: Mapping[str, Copy] | None = None) -> None:
        self._zk = zk
        self._listing = listing
        self._copies = copies or {}

    async def run(self, progress: Progress, label: str = "deleting") -> None:
        with progress.progress(label, len(self._listing)) as advance:
            for batch in batches(reversed(list(self._listing)), size=self._request_size):
                if await self._delete_together(batch):
                    advance(len(batch))
                    continue
                for path in batch:  # delete one at a time, to find the znode that cannot be deleted
                    await self._delete_one(path)
                    advance(1)

    def _request_size(self, path: str) -> int:
        copy = self._copies.get(path)
        return len(path) + (len(copy.path) if copy else 0)

    async def _delete_together(self, paths: Sequence[str]) -> bool:
        try:
            await self._delete_unchanged(paths)
        except RequestFailed:
            return False
        return True

    async def _delete_one(self, path: str) -> None:
        try:
            await self._delete_unchanged([path])
        except NoNode as error:
            if error.path != path:  # the copy is missing
                raise changed_error(error.path) from None
        except BadVersion as error:
            raise changed_error(error.path) from None
        except NotEmpty:
            raise ApiError(409, "changed", f"another client has created a child of {path}") from None
        except NoAuth:
            raise ApiError(403, "no_auth", missing_permission(path)) from None

    @idempotent(new_session=False)
    async def _delete_unchanged(self, paths: Sequence[str]) -> None:
        """Delete those of the znodes that still exist, in one transaction."""
        transaction = self._zk.transaction()
        for path, stat in (await read_stats(self._zk, paths)).items():
            listed = self._listing[path]
            copy = self._copies.get(path)
            if stat.czxid != listed.czxid or (copy and state_of(stat) != listed):
                raise changed_error(path)
            transaction.delete(path, version=listed.version if copy else -1)
            if copy:
                transaction.check(copy.path, copy.version)
        await transaction.commit()


def missing_permission(path: str) -> str:
    return f"you lack the permission to delete the children of {parent_of(path)}"


def changed_error(path: str) -> ApiError:
    return ApiError(409, "changed", f"another client has changed {path}")
