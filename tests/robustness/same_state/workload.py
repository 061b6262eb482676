"""Writes a log from seeded requests, with names, ACLs and quotas that Pythons may treat differently.

The requests pass through a member's client connections, so the log has only what a member admits.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from coord.wire.records import (
    ACL,
    ANYONE,
    AuthPacket,
    CheckVersionRequest,
    CreateMode,
    CreateRequest,
    CreateTTLRequest,
    DeleteRequest,
    Id,
    Op,
    Perms,
    Record,
    SetACLRequest,
    SetDataRequest,
    encode_multi,
)
from tests.robustness.odd_requests.values import NUMERALS, WORDS
from tests.unit.replica.member import FakeClient, Member

Request = tuple[Op, bytes]

OPEN = [ACL(Perms.ALL, ANYONE)]
PARENTS = tuple(f"/d{number}" for number in range(20))
REQUESTS_PER_SESSION = 100
ITERATIONS_MAX = 100
AUTH_XID = -4

CHARACTERS = (
    " .-_:%#\\\"'\x01\x1c\x1f\x7f\x85\x9f\xa0\xad\u180e\u2000\u2028\u200b\u3000"  # separators and controls
    "\xdf\u0130\u0131\u017f\u03c2\u212a\ufb01"  # letters with unusual case mappings
    "\xb2\xbd\u0660\u0967\u2160\uff11\U0001d7ce\U00011f50"  # digits and other numbers
    "\ud7ff\ue000\uf8ff\uf900\uffef\ufff0\uffff\U00010000\U0010ffff"  # the bounds of the valid ranges
    "\U00020bb7\U0001f600"  # a letter and a symbol that every supported Python knows
    "\u088f\u0c5c\u1c89\u2ffc\u31ef\ua7cb\ua7ce\U00031350\U0002ebf0\U00013460\U000323b0"  # after Unicode 14
)
IDS = {
    "ip": (
        *("127.0.0.1", "127.0.0.0/8", "0.0.0.0/0", "127.000.000.001", "10.0.0.1/255.0.0.0", "10.1/16"),
        *(
            "1.2.3.4/033",
            "0x7f.0.0.1",
            "2130706433",
            "1.2.3.4/" + "0" * 5000,
            "::",
            "::/0",
            "::1/129",
            "[::1]",
        ),
        *("::ffff:127.0.0.1", "::ffff:7f00:1/104", "fe80::1%eth0", "fe80::1%0/64", "fe80::%", "1::2::3"),
        *("1:2:3:4:5:6:7::", "::2:3:4:5:6:7:8", "1:2:3:4:5:6:7:8:9", "0000:" * 6 + "127.100.100.100"),
        "1111:2222:3333:4444:5555:6666:177.188.199.200%e/127",
    ),
    "x509": (
        *(
            "CN=ann",
            "cn=ann, O=Example",
            'CN="a,b"+OU=c',
            "OID.1.2.3=#0c01",
            "CN=a\\,b;\u017fT=x",
            "EMA\u0130L=x",
        ),
        *(",".join(["OU=a"] * 300), "CN=" + "\\2c" * 257, "1.2" + ".3" * 513 + "=x", "CN=#" + "0a" * 256),
    ),
    "digest": ("ann:x", "ann:x::", ":", "a:b:c", "a:", "\xe4\u20ac" * 200 + ":x"),
    "sasl": ("ann", "super", ""),
    "auth": ("",),
    "world": ("anyone",),
}
CLIENT_ADDRESSES = ("127.0.0.1", "::ffff:127.0.0.1", "::1", "fe80::1%eth0")
CREDENTIALS = (b"ann:secret", b"bob", "\xfc\u0130:\xdf".encode())


class Workload:
    """Generates write requests. It only guesses which znodes exist, so some of the requests fail."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._pick = rng.choice
        self._paths = list(PARENTS)

    def requests(self, count: int) -> Iterator[Request]:
        """Yield at least `count` requests. Quotas come late, because they turn off some fast paths."""
        for path in PARENTS:
            yield Op.CREATE, CreateRequest(path, b"", OPEN, 0).encode()
        for number in range(count):
            if number > 0.7 * count and self._chance(0.02):
                yield from self._quota()
            elif self._chance(0.25):
                yield Op.MULTI, encode_multi(self._siblings())
            elif self._chance(0.15):
                operations = [self._operation(Op.CHECK) for _ in range(self._rng.randrange(5))]
                yield Op.MULTI, encode_multi(operations)
            else:
                op, record = self._operation(Op.SET_ACL)
                yield Op(op), record.encode()

    def _chance(self, probability: float) -> bool:
        return self._rng.random() < probability

    def _character(self) -> str:
        if self._chance(0.7):
            return self._pick(CHARACTERS)
        code_points = self._pick([range(0x20, 0xD800), range(0x10000, 0x34000)])
        return chr(self._pick(code_points))

    def _mutated(self, text: str) -> str:
        """Insert, replace or delete any number of characters."""
        while self._chance(0.4):
            start = self._rng.randint(0, len(text))
            end = start + self._rng.randint(0, 1)
            inserted = self._pick(["", self._character(), self._pick('019af:./%,=+ \\"\n'), "0" * 30])
            text = text[:start] + inserted + text[end:]
        return text

    def _name(self) -> str:
        if self._chance(0.75):
            return f"n{self._rng.randrange(10_000)}"
        if self._chance(0.1):
            return self._pick(WORDS + NUMERALS)
        return self._pick(["", "a"]) + self._character()

    def _parent(self) -> str:
        return self._pick(PARENTS if self._chance(0.8) else self._paths)

    def _data(self) -> bytes | None:
        return self._pick([None, b"", self._rng.randbytes(self._rng.randrange(300))])

    def _acl(self) -> list[ACL]:
        entries = list(OPEN) if self._chance(0.9) else []
        while self._chance(0.3):
            scheme = self._pick(["ip", *IDS])
            identity = Id(scheme, self._mutated(self._pick(IDS[scheme])))
            entries.append(ACL(self._pick([31, 31, 1, 4, 0, -1]), identity))
        return entries

    def _create(self) -> tuple[int, Record]:
        op = self._pick([Op.CREATE] * 5 + [Op.CREATE2, Op.CREATE_CONTAINER, Op.CREATE_TTL])
        path = f"{self._parent()}/{self._name()}"
        if op == Op.CREATE_TTL:
            ttl_ms = self._pick([0, 1, 10**7, 2**40 - 1, 2**40])
            return op, CreateTTLRequest(
                path, self._data(), self._acl(), CreateMode.PERSISTENT_WITH_TTL, ttl_ms
            )
        flags = CreateMode.PERSISTENT if self._chance(0.6) else self._rng.randint(-1, 7)
        if flags == CreateMode.PERSISTENT and path.isascii():
            self._paths.append(path)
        return op, CreateRequest(path, self._data(), self._acl(), flags)

    def _operation(self, extra_op: Op) -> tuple[int, Record]:
        """Return a create, a delete, a setData or `extra_op`, which is a check or a setACL."""
        if self._chance(0.6):
            return self._create()
        is_guess = len(self._paths) == len(PARENTS) or self._chance(0.1)
        path = f"{self._parent()}/{self._name()}" if is_guess else self._pick(self._paths[len(PARENTS) :])
        version = self._pick([-1] * 6 + [0, 1])
        records = {
            Op.DELETE: DeleteRequest(path, version),
            Op.SET_DATA: SetDataRequest(path, self._data(), version),
            Op.SET_ACL: SetACLRequest(path, self._acl(), version),
            Op.CHECK: CheckVersionRequest(path, version),
        }
        op = self._pick([Op.DELETE, Op.SET_DATA, extra_op])
        return op, records[op]

    def _siblings(self) -> list[tuple[int, Record]]:
        """Return creates with one parent and one ACL, for which `apply` has a fast path."""
        parent = self._parent()
        acl = self._acl()
        names = [self._name() for _ in range(self._rng.randint(2, 6))]
        if acl == OPEN and self._chance(0.005):  # The multi takes several steps.
            first = self._rng.randrange(10**9)
            names = [f"s{first + number}" for number in range(self._pick([998, 2000]))] + names
        return [(Op.CREATE, CreateRequest(f"{parent}/{name}", b"s", acl, 0)) for name in names]

    def _quota(self) -> Iterator[Request]:
        """Set a quota, and then delete it in a multi that may be rolled back."""
        directory = "/zookeeper/quota" + self._pick(PARENTS)
        path = f"{directory}/zookeeper_limits"
        limits = f"count=2,bytes={self._pick(NUMERALS)};countHardLimit={self._rng.randrange(900)}"
        yield Op.CREATE, CreateRequest(directory, b"", OPEN, 0).encode()
        yield Op.CREATE, CreateRequest(path, self._mutated(limits).encode(), OPEN, 0).encode()
        yield Op.MULTI, encode_multi([(Op.DELETE, DeleteRequest(path, -1)), self._operation(Op.CHECK)])


def call(client: FakeClient, op: Op, body: bytes) -> None:
    """Send a request, and run the member until it replies. A large multi takes several iterations."""
    client.send_body(op, body)
    for _ in range(ITERATIONS_MAX):
        client.member.run_iteration()
        if client.receive():
            return
    raise AssertionError(f"the member did not answer {op!r} within {ITERATIONS_MAX} iterations")


def write_log(seed: int, count: int) -> list[bytes]:
    """Send at least `count` requests to a member, through changing sessions. Return its log's batches."""
    rng = Random(seed)
    member = Member()
    requests = list(Workload(rng).requests(count))
    for start in range(0, len(requests), REQUESTS_PER_SESSION):
        client = FakeClient(member, rng.choice(CLIENT_ADDRESSES))
        client.send_connect()
        member.run_iteration()
        client.connect_reply()
        if rng.random() < 0.7:
            client.send(Op.AUTH, AuthPacket(0, "digest", rng.choice(CREDENTIALS)), AUTH_XID)
            client.receive()
        for op, body in [*requests[start : start + REQUESTS_PER_SESSION], (Op.CLOSE_SESSION, b"")]:
            call(client, op, body)
    return member.log
