"""The loads whose work `benchmarks.server.work` counts.

A load sends the same requests in the same batches in every run. Except in the "lone" loads, the servers are
suspended until a whole batch is in their socket buffers.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from benchmarks.harness.servers import Ensemble
from benchmarks.harness.wire import HOST, Connection, Reply, Request, create_many, get_data, multi, set_data
from coord import ACL, Id, Perms
from coord.wire.cache_resumption import FIRST_REQUEST, MissedChanges, Position
from coord.wire.records import AddWatchMode, AddWatchRequest, CreateRequest, Op

SESSIONS: Final = 50
OUTSTANDING: Final = 20
LONE: Final = 100
PATH: Final = "/bench"
DATA: Final = bytes(100)
READ: Final = get_data(PATH)
WRITE: Final = set_data(PATH, DATA)

CACHES: Final = 100
UNRELATED_WRITES: Final = 5000
TENANTS: Final = 800
ACL_ENTRIES: Final = 20
WATCHED_WRITES: Final = 200

_FIRST_POSITION: Final = Position(FIRST_REQUEST, 0, 0).encode()
_STATUS_BYTES: Final = 4
_POSITION_END: Final = _STATUS_BYTES + len(_FIRST_POSITION)
"""The reply to a cache's addWatch has a status, a `Position` and the `MissedChanges`."""

Round = Callable[[], object]
"""A function that sends one round of a load, and waits for the replies."""


@dataclass(frozen=True)
class Load:
    """One kind of load. `prepare` creates the znodes and watches that its rounds need."""

    name: str
    requests: int
    """The number of requests in a round. A cache's reconnect counts as one request."""
    prepare: Callable[[Ensemble, Sequence[Connection]], Round]


def _send_batch(
    ensemble: Ensemble, sessions: Sequence[Connection], requests: Sequence[Request]
) -> list[Reply]:
    """Divide the requests among the sessions, and return the replies in the order of the requests."""
    share, remainder = divmod(len(requests), len(sessions))
    assert not remainder, "the sessions must have equal shares"
    with ensemble.paused():
        for number, session in enumerate(sessions):
            session.send(requests[number * share : (number + 1) * share])
    return [reply for session in sessions for reply in session.replies(share)]


# -- reads and writes ---------------------------------------------------------------------------------


def _batched(request: Request, ensemble: Ensemble, sessions: Sequence[Connection]) -> Round:
    return partial(_send_batch, ensemble, sessions, [request] * SESSIONS * OUTSTANDING)


def _one_at_a_time(request: Request, ensemble: Ensemble, sessions: Sequence[Connection]) -> Round:
    def run_round() -> None:
        for number in range(LONE):
            sessions[number % len(ensemble.members)].call(request)

    return run_round


BASIC_LOADS: Final = (
    Load(f"reads {SESSIONS}x{OUTSTANDING}", SESSIONS * OUTSTANDING, partial(_batched, READ)),
    Load(f"writes {SESSIONS}x{OUTSTANDING}", SESSIONS * OUTSTANDING, partial(_batched, WRITE)),
    Load("lone reads", LONE, partial(_one_at_a_time, READ)),
    Load("lone writes", LONE, partial(_one_at_a_time, WRITE)),
)


# -- caches and the history of changes ----------------------------------------------------------------


def _add_watch(path: str, position: bytes) -> Request:
    """Return a recursive addWatch. Only a cache sends a position."""
    return Op.ADD_WATCH, AddWatchRequest(path, AddWatchMode.PERSISTENT_RECURSIVE).encode() + position


def _create_with_acl(path: str, acl: list[ACL]) -> Request:
    return Op.CREATE, CreateRequest(path, DATA, acl, 0).encode()


def _multi_read(*paths: str) -> Request:
    _, body = multi(map(get_data, paths))
    return Op.MULTI_READ, body


def _requires_reread(reply: Reply) -> bool:
    if len(reply.body) < _POSITION_END:  # the server has no history
        return True
    return bool(MissedChanges.from_bytes(reply.body, _POSITION_END).reread_reason)


def _reconnects(ensemble: Ensemble, sessions: Sequence[Connection]) -> Round:
    """Caches of three znodes ask what they have missed during many unrelated writes, and reread if they must.

    The caches keep their connections, because the work for a handshake depends on when its bytes arrive.
    """
    send = partial(_send_batch, ensemble, sessions)
    roots = [f"/cache-{number}" for number in range(CACHES)]
    send([create_many((path, DATA) for path in (root, f"{root}/a", f"{root}/b")) for root in roots])
    first_replies = send([_add_watch(root, _FIRST_POSITION) for root in roots])
    positions = [reply.body[_STATUS_BYTES:_POSITION_END] for reply in first_replies]
    for number in range(UNRELATED_WRITES):  # one at a time, because small batches are the slowest to scan
        sessions[number % SESSIONS].call(WRITE)

    def run_round() -> None:
        replies = send(list(map(_add_watch, roots, positions)))
        if any(map(_requires_reread, replies)):
            send([_multi_read(root) for root in roots])
            send([_multi_read(f"{root}/a", f"{root}/b") for root in roots])

    return run_round


def _acl_of(tenant: int) -> list[ACL]:
    password_hash = "A" * 27 + "="
    readers = [Id("digest", f"tenant-{tenant}-user-{user}:{password_hash}") for user in range(ACL_ENTRIES)]
    return [ACL(Perms.WRITE, Id("world", "anyone")), *(ACL(Perms.READ, reader) for reader in readers)]


def _acl_writes(ensemble: Ensemble, sessions: Sequence[Connection]) -> Round:
    """Each write goes to another znode, and each znode has a large ACL of its own. There are no watches."""
    send = partial(_send_batch, ensemble, sessions)
    paths = [f"/tenant-{tenant}" for tenant in range(TENANTS)]
    send([_create_with_acl(path, _acl_of(tenant)) for tenant, path in enumerate(paths)])
    return partial(send, [set_data(path, DATA) for path in paths])


def _protected_events(position: bytes, ensemble: Ensemble, sessions: Sequence[Connection]) -> Round:
    """One session writes a znode that is not open to all. The others may read it, and watch recursively."""
    writer, *watchers = sessions
    path = f"{PATH}/protected"
    writer.call(_create_with_acl(path, [ACL(Perms.ALL, Id("ip", HOST))]))
    _send_batch(ensemble, watchers, [_add_watch(PATH, position)] * len(watchers))

    def run_round() -> None:
        _send_batch(ensemble, [writer], [set_data(path, DATA)] * WATCHED_WRITES)
        for watcher in watchers:
            events = 0
            while events < WATCHED_WRITES:
                events += len(watcher.poll())

    return run_round


RECONNECTS: Final = Load("reconnects", CACHES, _reconnects)
ACL_WRITES: Final = Load("ACL writes", TENANTS, _acl_writes)
ACL_WRITES_WITHOUT_HISTORY: Final = Load("ACL, history 0", TENANTS, _acl_writes)
CACHE_EVENTS: Final = Load("cache events", WATCHED_WRITES, partial(_protected_events, _FIRST_POSITION))
WATCH_EVENTS: Final = Load("watch events", WATCHED_WRITES, partial(_protected_events, b""))
