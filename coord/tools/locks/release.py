"""`coord unlock` and the console's Release button: ask a lock's holder to release it, or delete its znode.

The holders are read once, after a sync, and every later request names one of their znodes. A contender holds
the lock until its znode is gone, so neither a waiter nor a successor can be affected. Persistent znodes, and
znodes that only look like holders, are never changed. Neither are the locks of a queue's items, because a
write to one would cost a healthy consumer its item.

A request is the marker `REVOKE` in the holder's data. It is appended, because an election's observers need
the leader's data, and an election looks like a lock. Curator reacts only if the marker is the whole data. In
its layout, the marker therefore replaces the data. The request ends with the command, which restores the data
that it found, because other libraries would take the marker for a part of a leader's address.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

import trio

from coord import BadVersion, Client, CoordError, Node, NoNode, Stat
from coord.client.retry import Retry, idempotent
from coord.recipes import CURATOR, Kind
from coord.recipes.base.contender_names import parse_contender
from coord.recipes.base.grant import REVOKE
from coord.recipes.semaphore.layout import is_named_like_permit
from coord.tools.command_io import Output
from coord.tools.locks.contenders import ContenderStatus, LockStatus
from coord.tools.locks.search import read_lock_status, why_not_a_lock
from coord.tools.results import Note
from coord.tools.status.command import find_other_use
from coord.tools.subtrees.walk import for_each
from coord.wire.records import in_hex

WAIT_SECONDS: Final = 3.0
"""How long the command waits for the holders that it has asked, and how long it tries to restore data."""

REVOCABLE_IN_CURATOR: Final = {CURATOR.family(Kind.EXCLUSIVE), CURATOR.family(Kind.READ)}
"""The families of the locks whose holders Curator's Revoker can ask."""


class CannotUnlock(CoordError):
    """There is no holder that may be asked or deleted. Nothing was changed."""


class StillHeld(CoordError):
    """A holder has not released the lock in time."""

    explanation = (
        "a holder sees the request only if it calls wait_revoked() or runs with --revocable; stop its "
        "process, or delete its znode with --force"
    )


@dataclass(frozen=True)
class UnlockResult:
    """The holders by outcome: they have `released` the lock, were `deleted`, or are still `holding` it."""

    path: str
    released: Sequence[ContenderStatus] = ()
    deleted: Sequence[ContenderStatus] = ()
    holding: Sequence[ContenderStatus] = ()

    def text(self) -> str:
        lines = [f"{holder.description} no longer holds {self.path}" for holder in self.released]
        lines += [f"{holder.description} held {self.path}; its znode was deleted" for holder in self.deleted]
        lines += [f"{holder.description} was asked, but still holds {self.path}" for holder in self.holding]
        return "\n".join(dict.fromkeys(lines))  # one line for all permits of a holder

    def json(self) -> dict[str, Any]:
        return {
            "path": self.path,
            "released": [holder.json() for holder in self.released],
            "deleted": [holder.json() for holder in self.deleted],
            "holding": [holder.json() for holder in self.holding],
        }


async def unlock(zk: Client, out: Output, path: str, *, session_id: int | None = None) -> None:
    """Ask the holders to release the lock, and wait briefly. Raises `CannotUnlock` and `StillHeld`."""
    holders = await find_holders(zk, path, session_id)
    # Half of the remaining time is kept for reporting the outcome.
    time_left = trio.current_effective_deadline() - trio.current_time()
    requests = [_ReleaseRequest(zk, holder) for holder in holders]
    try:
        for request in requests:
            await request.send()
        with trio.move_on_after(max(0, min(WAIT_SECONDS, time_left / 2))):
            for holder in holders:
                await _wait_until_gone(zk, holder)
    finally:
        with trio.move_on_after(WAIT_SECONDS, shield=True):  # also after Ctrl-C
            await for_each(requests, _ReleaseRequest.withdraw)
        for request in requests:
            request.warn_if_pending(out)
    holding: list[ContenderStatus] = []
    released: list[ContenderStatus] = []
    for holder in holders:
        (holding if await _still_exists(zk, holder) else released).append(holder)
    out(UnlockResult(path, released=released, holding=holding))
    if holding:
        raise StillHeld


async def force_unlock(zk: Client, out: Output, path: str, *, session_id: int | None = None) -> None:
    """Delete the znodes with which one session holds the lock. Raises `CannotUnlock`."""
    holders = await find_holders(zk, path, session_id)
    sessions = {holder.stat.ephemeral_owner for holder in holders}
    if len(sessions) > 1:
        raise CannotUnlock(
            f"{len(sessions)} sessions hold {path}; find the right one with `coord locks`, and pass "
            "its id to --session"
        )
    out(
        Note(
            f"warning: if {holders[0].description} is still running, its work can overlap with that of the "
            "next holder"
        )
    )
    deleted = [holder for holder in holders if await delete_holder(zk, holder)]
    out(UnlockResult(path, released=[holder for holder in holders if holder not in deleted], deleted=deleted))


async def find_holders(zk: Client, path: str, session_id: int | None = None) -> list[ContenderStatus]:
    """Return the current holders, or only those of one session. Raises `CannotUnlock` if there are none, or
    if their znodes must not be changed."""
    await zk.sync(path)  # a server that lags could show a former holder
    status = await read_lock_status(zk, path, with_waiter_owners=False)
    if status.has_item_locks or (status.queue_command and not status.holders):
        command = status.queue_command or "coord queue"
        raise CannotUnlock(
            f"expected a lock, but {path} belongs to a queue; use `{command}` to find a held item, and its "
            "option --release to release it"
        )
    if not status.holders and status.contenders:
        raise CannotUnlock(f"no permit of the semaphore {path} is held; `coord status` shows its limit")
    if not status.holders:
        if other_use := await find_other_use(zk, path):
            raise CannotUnlock(f"expected a lock, but {other_use.sentence}")
        raise CannotUnlock(f"nobody holds {path}; `coord locks /` lists the locks that are held")
    await _check_is_lock(zk, status)
    holders = [holder for holder in status.holders if session_id in (None, holder.session_id)]
    if session_id is not None and not holders:
        raise CannotUnlock(
            f"session {in_hex(session_id)} does not hold {path}; `coord locks` shows the current holder"
        )
    for holder in holders:
        if not holder.stat.ephemeral_owner:
            raise CannotUnlock(
                f"{path} is blocked by the persistent znode {holder.path}, which no session owns; if it is a "
                "leftover, such as a copy, remove it with `coord delete`"
            )
    return holders


async def delete_holder(zk: Client, holder: ContenderStatus) -> bool:
    """Delete the holder's znode. Return False if it was already gone.

    This continues after a connection loss, because a user who repeated the command could hit the successor.
    """
    retry = Retry()
    while True:
        with retry:
            if await _still_exists(zk, holder):
                with suppress(NoNode):
                    await zk.delete(holder.path)
                    return True
            return retry.maybe_applied


async def _check_is_lock(zk: Client, status: LockStatus) -> None:
    """Raise `CannotUnlock` if the supposed holders are waiters of another recipe, or not contenders."""
    path = status.path
    if not any(map(_is_recognized, status.contenders)):
        raise CannotUnlock(
            f"{path} does not look like a lock of coord, kazoo or Curator; if {status.holders[0].path} does "
            "block one, remove it with `coord delete`"
        )
    if reason := await why_not_a_lock(zk, status):
        raise CannotUnlock(reason)


def _is_recognized(contender: ContenderStatus) -> bool:
    if contender.kind == Kind.PERMIT.value:
        return is_named_like_permit(contender.name)
    return contender.kind != Kind.UNKNOWN.value


def _needs_bare_marker(holder: ContenderStatus) -> bool:
    name = parse_contender(holder.name)
    return name is not None and name.family in REVOCABLE_IN_CURATOR


class _ReleaseRequest:
    """Puts the marker into a holder's data, and takes it out again."""

    def __init__(self, zk: Client, holder: ContenderStatus) -> None:
        self._zk = zk
        self._holder = holder
        self._replaced: Node | None = None
        """The znode before our write, which may have been applied even if no reply has arrived."""

    @idempotent(BadVersion)
    async def send(self) -> None:
        node = await self._read()
        if node is None or self._with_marker(node.data) == node.data:
            return
        self._replaced = node
        with suppress(NoNode):
            await self._zk.set(self._holder.path, self._with_marker(node.data), version=node.stat.version)

    @idempotent()
    async def withdraw(self) -> None:
        """Restore the data, unless another client has written to the znode after our request."""
        if self._replaced is None:
            return
        data, replaced = self._replaced.data, self._replaced.stat
        node = await self._read()
        if node is not None and node.data == self._with_marker(data) and _is_next_write(replaced, node.stat):
            with suppress(NoNode, BadVersion):
                await self._zk.set(self._holder.path, data, version=node.stat.version)
        self._replaced = None

    def warn_if_pending(self, out: Output) -> None:
        if self._replaced is not None:
            out(
                Note(
                    f"warning: could not restore the data of {self._holder.path}; if it ends with "
                    f"{REVOKE.decode()}, use `coord set` to restore {self._replaced.data!r}"
                )
            )

    def _with_marker(self, data: bytes) -> bytes:
        return REVOKE if _needs_bare_marker(self._holder) else data.removesuffix(REVOKE) + REVOKE

    async def _read(self) -> Node | None:
        """Return the holder's znode, or None if it has released the lock."""
        try:
            data, stat = await self._zk.get(self._holder.path, linearizable=True)
        except NoNode:
            return None
        return Node(data, stat) if stat.czxid == self._holder.stat.czxid else None


def _is_next_write(before: Stat, after: Stat) -> bool:
    """Whether exactly one write separates the two. A version wraps around, and some servers skip -1."""
    return (after.version - before.version) % 2**32 == 1 or (before.version, after.version) == (-2, 0)


async def _still_exists(zk: Client, holder: ContenderStatus) -> bool:
    """Whether the holder's znode exists. A name without a GUID can be reused, so the czxid must match."""
    stat = await zk.exists(holder.path)
    return stat is not None and stat.czxid == holder.stat.czxid


async def _wait_until_gone(zk: Client, holder: ContenderStatus) -> None:
    while True:
        with zk.watch() as watch:
            if await zk.exists(holder.path, watch=watch) is None:
                return
            await watch.wait()
