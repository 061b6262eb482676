"""Tells the holders of a semaphore from Curator's first waiter, which already has the znode of a permit.

That waiter creates a *pending permit* at the head of the queue, and leaves the queue when the limit allows
the permit. It joins the queue again for each further permit, so at most one permit is pending.

- Read the permits before the queue. Otherwise, a waiter that arrives in between looks like a holder.
- If two threads of one session follow each other in the queue, the first one's permit looks pending until the
  second one has created its own, which is that thread's next request.
- This serves only observers. A client that wants a permit counts the pending one, as Curator does.
"""

from __future__ import annotations

from collections.abc import Sequence
from operator import attrgetter
from typing import Protocol, TypeVar

from coord import Client, NoAuth, NoNode, Watch
from coord.client.compound_operations import select_children
from coord.client.observer import expecting
from coord.recipes.base.contender_names import CURATOR, in_order, parse_contenders
from coord.recipes.base.contender_queue import Contender, read_contenders
from coord.recipes.semaphore.demand import Demand
from coord.wire.records import ChildSelector


class SessionZnode(Protocol):
    @property
    def path(self) -> str: ...
    @property
    def session_id(self) -> int: ...
    @property
    def czxid(self) -> int: ...


Permit = TypeVar("Permit", bound=SessionZnode)


def granted_permits(permits: Sequence[Permit], waiters: Sequence[SessionZnode]) -> list[Permit]:
    """Return the `permits` without the pending one. That is the newest permit that the session of the first
    of the ordered `waiters` has created since that waiter joined the queue, if the waiter is Curator's."""
    if not waiters or not _is_curator_waiter(waiters[0].path.rpartition("/")[2]):
        return list(permits)
    head = waiters[0]
    newer = [each for each in permits if each.session_id == head.session_id and each.czxid > head.czxid]
    pending = max(newer, key=attrgetter("czxid"), default=None)
    return [permit for permit in permits if permit is not pending]


async def read_curator_head(zk: Client, queue: str, watch: Watch | None) -> list[Contender]:
    """Return the first waiter below `queue` if it is Curator's and may be read. `watch` fires when it leaves
    the queue, which is the only sign that its permit has been granted."""
    try:
        with expecting(zk, NoNode, NoAuth):
            names, _ = await select_children(zk, queue, selector=ChildSelector.ENDS)
            front = in_order(parse_contenders(names))[:1]
            kinds = {head.name: head.kind for head in front if _is_curator_waiter(head.name)}
            return await read_contenders(zk, queue, kinds, watch)
    except (NoNode, NoAuth):
        return []


def _is_curator_waiter(name: str) -> bool:
    """coord's waiters publish their demand, and get their permits only as they leave the queue."""
    return name.startswith(CURATOR.head) and Demand.published_in(name) is None
