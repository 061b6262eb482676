"""The web console's handlers that delete subtrees, which is not atomic.

A dialog shows a preview, which has the newest zxid from before the subtree was read. The confirmed request
returns that zxid, so a znode with a higher czxid is one that the user has not seen. The request also has the
`sessions` that the dialog has shown or counted. If the subtree has an unseen znode or an ephemeral znode of
another session, nothing is deleted, and the error has a new preview.

A confirmed session may have taken other locks since the preview. Its new ephemeral znodes, and their
ancestors without data, therefore need no further confirmation.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final, NamedTuple

from coord import BadArguments, BadVersion, Client, NoAuth, NoNode, NotEmpty, RequestFailed
from coord.client.protocol.requests import check_listed_paths
from coord.client.retry import idempotent
from coord.console.arguments import get_int, get_str, get_str_list, get_zxid
from coord.console.ephemeral_owners import sessions_json
from coord.console.errors import ApiError
from coord.console.listings import (
    Listing,
    created_after,
    ephemerals_in,
    list_subtrees,
    newest_zxid,
    read_stats,
    state_of,
)
from coord.console.streaming import Progress
from coord.console.writes import Fields, check_not_recreated, recreated_error
from coord.tools.subtrees.commands import check_deletable
from coord.tools.subtrees.walk import batches, for_each
from coord.wire.paths import parent_of
from coord.wire.records import in_hex

PREVIEWED_MAX: Final = 1000
"""A preview stops looking for ephemeral znodes after this many znodes, so that the dialog opens quickly."""
BUSY_ADVICE: Final = "If programs keep creating znodes here, stop them first, or use coord deleteall"


class Copy(NamedTuple):
    """The znode to which an original was moved, and the version that was found to be equal to it."""

    path: str
    version: int


async def preview_deletion(zk: Client, fields: Fields) -> dict[str, Any]:
    """Describe the deletion of all `paths`. `below` is the number of their descendants, or null if the server
    cannot count them. If the preview `is_partial`, the subtrees may have further sessions."""
    paths = get_str_list(fields, "paths")
    for path in paths:
        check_deletable(zk, path, "delete")
    zxid = await newest_zxid(zk)
    listing: Listing = {}
    with suppress(NoAuth, BadArguments):  # the deletion reports these before it changes anything
        listing = await list_subtrees(zk, paths, "delete", limit=PREVIEWED_MAX)
    counts = await _count_each(zk, paths)
    descendants = None if None in counts else sum(filter(None, counts))
    return await _preview(zk, zxid, descendants, listing, is_partial=len(listing) >= PREVIEWED_MAX)


async def count_descendants(zk: Client, fields: Fields) -> dict[str, Any]:
    """Return the number of descendants of each of the `paths`, or null if the server cannot count them."""
    return {"counts": await _count_each(zk, get_str_list(fields, "paths"))}


async def _count_each(zk: Client, paths: Sequence[str]) -> list[int | None]:
    results = await for_each(paths, zk.count_descendants)
    counts = [0 if isinstance(result, NoNode) else result for result in results]
    return [count if isinstance(count, int) else None for count in counts]


async def _preview(
    zk: Client, zxid: int, descendants: int | None, listing: Listing, *, is_partial: bool = False
) -> dict[str, Any]:
    sessions = await sessions_json(zk, listing)
    return {"zxid": zxid, "below": descendants, "sessions": sessions, "is_partial": is_partial}


async def delete(zk: Client, fields: Fields, progress: Progress) -> None:
    """Delete the znode that `czxid` identifies, and its descendants. A znode without children must also have
    the given `version`."""
    path = get_str(fields, "path")
    await check_not_recreated(zk, path, get_zxid(fields, "czxid"))
    listing = await _list_confirmed(zk, [path], fields, progress)
    with _explaining_changes():
        if len(listing) > 1:
            await Deletion(zk, listing).run(progress)
        else:
            await _delete_leaf(zk, path, get_int(fields, "version", default=-1))


async def _delete_leaf(zk: Client, path: str, version: int) -> None:
    try:
        await zk.delete(path, version=version)
    except NotEmpty:
        raise _new_child_error(path) from None
    except BadVersion:
        message = (
            f"nothing was deleted, because another client has changed the data of {path}. Close this dialog, "
            "and review the new data"
        )
        raise ApiError(409, "bad_version", message) from None


async def delete_children(zk: Client, fields: Fields, progress: Progress) -> None:
    """Delete the children listed in `names`, with their descendants."""
    path = get_str(fields, "path").rstrip("/")
    paths = [f"{path}/{name}" for name in get_str_list(fields, "names")]
    check_listed_paths(zk.chroot, paths, "delete")
    listing = await _list_confirmed(zk, paths, fields, progress)
    with _explaining_changes():
        await Deletion(zk, listing).run(progress)


@contextmanager
def _explaining_changes() -> Iterator[None]:
    """Add advice to the error of a deletion that another client's change has stopped."""
    try:
        yield
    except ApiError as error:
        if error.kind != "changed":
            raise
        raise ApiError(error.status, error.kind, f"{error}. {BUSY_ADVICE}") from None


async def _list_confirmed(zk: Client, roots: Sequence[str], fields: Fields, progress: Progress) -> Listing:
    """List the subtrees. Raises `ApiError` unless the preview that the user has confirmed covers them."""
    for root in roots:
        check_deletable(zk, root, "delete")
    confirmed_zxid = get_zxid(fields, "zxid") or 0
    # The IDs are separated by spaces, because the number of JSON elements in a request is limited.
    confirmed_sessions = set(get_str(fields, "sessions", "").split())
    zxid = await newest_zxid(zk)
    with progress.progress("finding") as advance:
        listing = await list_subtrees(zk, roots, "delete", advance)
    created = created_after(listing, confirmed_zxid)
    if created and created[0] in roots:
        raise recreated_error(created[0])
    ephemerals = ephemerals_in(listing)
    confirmed = [path for path in ephemerals if in_hex(listing[path].session) in confirmed_sessions]
    covered = _with_empty_ancestors(listing, confirmed)
    if unseen := [path for path in created if path not in covered]:
        reason = f"another client has created {unseen[0]}. Review the new list. {BUSY_ADVICE}"
    elif len(confirmed) < len(ephemerals):
        reason = "further sessions own ephemeral znodes here. Review the warning"
    else:
        return listing
    preview = await _preview(zk, zxid, len(listing.keys() - set(roots)), listing)
    raise ApiError(409, "unconfirmed", f"nothing was deleted, because {reason}", preview=preview)


def _with_empty_ancestors(listing: Listing, paths: Iterable[str]) -> set[str]:
    """Return the `paths` and their listed ancestors, up to the first one that has data."""
    found = set(paths)
    for path in reversed(list(listing)):
        parent = parent_of(path)
        if path in found and parent in listing and not listing[parent].has_data:
            found.add(parent)
    return found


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
            raise _new_child_error(path) from None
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


def _new_child_error(path: str) -> ApiError:
    return ApiError(409, "changed", f"another client has created a child of {path}")


def changed_error(path: str) -> ApiError:
    return ApiError(409, "changed", f"another client has changed {path}")
