"""Defines the load of `coord bench`: the znodes to create first, and the sequence of encoded requests.

- Requests are encoded before the measurement, except for their lengths and xids. Only the paths of new znodes
  are generated during it.
- All paths are below the given root. A *key* is one of the znodes that are read and set.
- The requests form a cycle that is generated from a fixed seed, so every server that is measured gets the
  same load. Each client starts at a different position in the cycle.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from random import Random
from struct import Struct
from typing import Final, NamedTuple, Protocol

from coord import ACL, OPEN_ACL
from coord.tools.formats import counted
from coord.tools.results import Note
from coord.wire.records import CreateRequest, Op, PathWatchRequest, SetDataRequest

CYCLE: Final = 10_000
"""The length of the cycle, unless there are more keys."""
KEYS_PER_PARENT: Final = 100
"""The number of keys below one parent, and so the number of names that `children` reads."""
CREATE_PARENTS: Final = 256
"""The number of parents for new znodes. With fewer, a list of children could exceed the size of a frame."""

MIXED: Final = "mixed"
OPCODES: Final = {
    "get": Op.GET_DATA,
    "exists": Op.EXISTS,
    "children": Op.GET_CHILDREN,
    "set": Op.SET_DATA,
    "create": Op.CREATE,
}
OPERATIONS: Final = (*OPCODES, MIXED)
DEFAULT_OPERATIONS: Final = ("get", "set", "create", MIXED)
WRITE_OPERATIONS: Final = frozenset({"set", "create", MIXED})

_INTS = Struct(">ii")


@dataclass(frozen=True)
class Plan:
    """The parameters of a benchmark. Each operation runs for `requests` or `seconds`; the other is None."""

    operations: tuple[str, ...] = DEFAULT_OPERATIONS
    clients: int = 50
    outstanding: int = 1
    requests: int | None = None
    seconds: float | None = 5.0
    size: int = 100
    """The size of each znode's data in bytes."""
    keys: int = 1000
    read_percent: int = 90
    warm_up: float = 1.0
    """The seconds of unmeasured load before each operation."""
    rate: float | None = None
    """The requests per second of all clients together, or None to send a request after each reply."""
    acl: Sequence[ACL] = OPEN_ACL
    """The ACL of the znodes that the load creates."""

    @property
    def data(self) -> bytes:
        return b"x" * self.size

    @property
    def has_keys(self) -> bool:
        return any(operation != "create" for operation in self.operations)

    def announcement(self, servers: str, root: str) -> Note:
        extent = f"{self.seconds:g} s" if self.requests is None else f"{self.requests:,} requests"
        warm_up = f" and {self.warm_up:g} s of warm-up" if self.warm_up else ""
        loop = "" if self.rate is None else f", {self.rate:g} requests per second"
        if self.has_keys:
            keys = f"{self.keys:,} znodes of {self.size:,} bytes"
        else:
            keys = f"{CREATE_PARENTS} empty znodes"
        writes = [operation for operation in self.operations if operation in WRITE_OPERATIONS]
        each = " each" if len(writes) > 1 else ""
        more = f"then {', '.join(writes)}: {extent}{warm_up}{each}" if writes else "then only reads"
        clients = counted(self.clients, "client")
        requests = counted(self.outstanding, "request")
        setup = f"{servers}: {clients}, {requests} in flight each{loop}"
        return Note(f"{setup}\nwrites below {root}, deleted at the end:\n  {keys}, {more}")


class Request(NamedTuple):
    """An encoded request without its xid. `head` is the opcode and the path, and `tail` is the rest. `length`
    is the value of the frame's length prefix."""

    length: int
    head: bytes
    tail: bytes


class Workload(Protocol):
    """A cycle of requests. `names` lists the operations that occur in it."""

    names: tuple[str, ...]
    cycle: int
    """The number of requests in the cycle."""

    def requests(self, position: int, count: int) -> Sequence[Request]:
        """Return `count` requests starting at `position`, or fewer at the end of the cycle."""

    def operations(self, position: int, count: int) -> bytes:
        """Return the operation of each of these requests, as an index into `names`."""


def znodes(root: str, plan: Plan) -> Iterator[tuple[str, bytes]]:
    """Yield the paths and data of the znodes to create first, without `root` itself. Parents come first."""
    if plan.has_keys:
        data = plan.data
        yield f"{root}/keys", b""
        for key in range(plan.keys):
            if key % KEYS_PER_PARENT == 0:
                yield _key_parent(root, key), b""
            yield _key_path(root, key), data
    if "create" in plan.operations:
        yield f"{root}/new", b""
        for number in range(CREATE_PARENTS):
            yield _create_parent(root, number), b""


def workload_of(operation: str, plan: Plan, root: str, seed: int = 1) -> Workload:
    """Return the workload for an operation. `root` includes the chroot."""
    if operation == "create":
        return _CreateWorkload(root, plan)
    return _RandomKeyWorkload(operation, root, plan, Random(seed))


class _RandomKeyWorkload:
    """Requests for uniformly distributed random keys."""

    def __init__(self, operation: str, root: str, plan: Plan, random: Random) -> None:
        self.cycle = max(CYCLE, plan.keys)
        keys = random.choices(range(plan.keys), k=self.cycle)
        self.names: tuple[str, ...] = ("get", "set") if operation == MIXED else (operation,)
        self._operations = bytes(self.cycle)
        if operation == MIXED:
            shares = (plan.read_percent, 100 - plan.read_percent)
            self._operations = bytes(random.choices((0, 1), shares, k=self.cycle))
        by_operation = [_requests_by_key(name, root, plan) for name in self.names]
        choices = zip(self._operations, keys, strict=True)
        self._requests = [by_operation[index][key] for index, key in choices]

    def requests(self, position: int, count: int) -> Sequence[Request]:
        return self._requests[position : position + count]

    def operations(self, position: int, count: int) -> bytes:
        return self._operations[position : position + count]


class _CreateWorkload:
    """Requests that create new znodes, which are numbered consecutively across all clients."""

    names: tuple[str, ...] = ("create",)
    cycle = CYCLE

    def __init__(self, root: str, plan: Plan) -> None:
        self._number = 0
        prefixes = (f"{_create_parent(root, number)}/" for number in range(CREATE_PARENTS))
        self._prefixes = [prefix.encode() for prefix in prefixes]
        self._tail = CreateRequest("", plan.data, list(plan.acl), 0).encode()[4:]  # [4:] drops the path

    def requests(self, position: int, count: int) -> Sequence[Request]:
        count = min(count, self.cycle - position)
        first, self._number = self._number, self._number + count
        return [self._request(number) for number in range(first, first + count)]

    def operations(self, position: int, count: int) -> bytes:
        return bytes(min(count, self.cycle - position))

    def _request(self, number: int) -> Request:
        path = self._prefixes[number % CREATE_PARENTS] + b"%d" % number
        head = _INTS.pack(Op.CREATE, len(path)) + path
        return Request(4 + len(head) + len(self._tail), head, self._tail)


def _requests_by_key(name: str, root: str, plan: Plan) -> list[Request]:
    tail = PathWatchRequest("", watch=False).encode()[4:]
    if name == "set":
        tail = SetDataRequest("", plan.data, -1).encode()[4:]
    path_of = _key_parent if name == "children" else _key_path
    requests = []
    for key in range(plan.keys):
        path = path_of(root, key).encode()
        head = _INTS.pack(OPCODES[name], len(path)) + path
        requests.append(Request(4 + len(head) + len(tail), head, tail))
    return requests


def _key_parent(root: str, key: int) -> str:
    return f"{root}/keys/{key // KEYS_PER_PARENT}"


def _key_path(root: str, key: int) -> str:
    return f"{_key_parent(root, key)}/{key}"


def _create_parent(root: str, number: int) -> str:
    return f"{root}/new/{number % CREATE_PARENTS}"
