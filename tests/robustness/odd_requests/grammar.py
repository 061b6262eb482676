"""Generates well-formed requests with odd values. A new opcode needs a rule in `Grammar.rules`."""

from __future__ import annotations

from random import Random
from typing import NamedTuple

from coord.wire.digest_ids import digest_id
from coord.wire.implicit_parents import ParentsRequest, with_parents
from coord.wire.jute import INT, pack_bool, pack_buffer, pack_int, pack_long, pack_ustring, pack_vector
from coord.wire.records import MULTI_END, OPEN_ACL, Op, pack_multi_header
from tests.robustness.odd_requests.reconfig_grammar import ReconfigGrammar
from tests.robustness.odd_requests.values import INTS, LONGS, NUMERALS, WORDS, Chooser

PATHS = ("/a", "/a", "/a/b", "/a/b/c", "/b", "/q", "/q/n-", "/q/n-0000000003", "/q/n-0000000000", "/")
QUOTA_PATHS = tuple(
    f"/zookeeper/quota{path}{leaf}"
    for path in ("", "/a", "/a", "/a/b", "/q", "/zookeeper", '/"\xe9 ')
    for leaf in ("", "/zookeeper_limits", "/zookeeper_stats")
)
SYSTEM_PATHS = tuple(
    f"/zookeeper{rest}" for rest in ("", "/config", "/config/x", "/disks", "/disks/1", "/acks")
)
IDS_BY_SCHEME = {
    "world": ["anyone"],
    "auth": ["", None],
    "digest": [digest_id("ann", "x"), "a:b", ":", "a::", ":b", "a:b:c"],
    "ip": [
        *("127.0.0.1", "0.0.0.0/0", "010.0.0.1/08", "\u0661.2.3.4"),
        *("::/0", "::1%x", "::1%x/64", "::ffff:1.2.3.4/100"),
    ],
    "x509": ["CN=a", "CN=#00", 'CN="', "2.5=\\", "CN=a+O=b;C="],
    "sasl": ["ann", "super", "a/b@C", "@"],
    "super": [""],
    None: [None],
}
MEMBER_LIST = b"server.1=m1:2888:3888"

Request = tuple[int, bytes]
"""An opcode and a body."""


class Position(NamedTuple):
    """The values that a client must know to restore its watches or to resume a cache."""

    zxid: int = 0
    history_tag: int = 0
    identities_hash: int = 0


def _pack_parts(parts: list[Request]) -> bytes:
    return b"".join(pack_multi_header(op, -1) + body for op, body in parts) + MULTI_END


class Grammar(Chooser):
    """Each seed enables only some of the rules, so that one bug does not hide the others."""

    def __init__(self, rng: Random) -> None:
        super().__init__(rng)
        self.rules = [
            *(self._create, self._delete, self._set_data, self._set_acl, self._check, self._quota),
            *(self._multi, self._many_children, self._reconfig, self._raise_tokens, self._sync),
            *(self._read, self._multi_read, self._page, self._selection, self._client_name, self._backup),
            *(self._watch, self._resume, self._set_watches, self._auth, self._session, self._reserved),
            self._create_with_parents,
        ]
        """Each rule names its opcodes, so that a test notices an opcode without a rule."""
        candidates = [*self.rules, self._arbitrary]
        self._enabled = [self._create, *rng.sample(candidates, rng.randint(3, len(candidates)))]
        self._paths = PATHS * 2 + self.pick([(), QUOTA_PATHS]) + self.pick([(), SYSTEM_PATHS])
        self._reconfigs = ReconfigGrammar(rng)
        self._position = Position()

    def request(self, position: Position) -> Request:
        self._position = position
        op, body = self.pick(self._enabled)()
        if self.chance(0.01):
            body += self.pick([b"\0", pack_int(1), bytes(24)])
        return op, body

    # -- fields ---------------------------------------------------------------------------------------

    def _path_text(self) -> str:
        path = self.pick(self._paths)
        word = self.pick(WORDS)
        return self.mostly(path, [word, path + word, f"{path}/{word}", f"/{word}", f"/{path}", path[1:], ""])

    def _path(self) -> bytes:
        return pack_ustring(self._path_text())

    def _int(self, *usual: int) -> bytes:
        return pack_int(self.mostly(self.pick(usual), INTS))

    def _long(self, usual: int) -> bytes:
        return pack_long(self.mostly(usual, LONGS))

    def _bool(self) -> bytes:
        return pack_bool(self.chance(0.5))

    def _zxid(self) -> bytes:
        return self._long(max(0, self._position.zxid - self.rng.randrange(30)))

    def _quota_limits(self) -> bytes:
        names = self.rng.sample(["count", "bytes", "countHardLimit", "byteHardLimit", ""], 3)
        separator = self.pick([",", ";", "=;"])
        return separator.join(f"{name}={self.pick(NUMERALS)}" for name in names).encode()

    def _data(self) -> bytes:
        usual = self.pick([b"", b"x", self._quota_limits()])
        return pack_buffer(self.mostly(usual, [None, b"\xff\xfe", bytes(20_000), MEMBER_LIST]))

    def _acl_entry(self) -> bytes:
        scheme = self.pick(list(IDS_BY_SCHEME))
        usual = self.pick(IDS_BY_SCHEME[scheme])
        odd = [self.pick(WORDS), f"{usual}/{self.pick(NUMERALS)}", f"{usual}{self.pick(WORDS)}"]
        return self._int(31, 31, 1) + pack_ustring(scheme) + pack_ustring(self.mostly(usual, odd))

    def _acl(self) -> bytes:
        if self.chance(0.7):
            return OPEN_ACL
        return self.mostly(pack_vector(self.some(self._acl_entry)), [pack_int(-1)])

    # -- writes ---------------------------------------------------------------------------------------

    def _create(self) -> Request:
        op = self.pick([Op.CREATE, Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER, Op.CREATE_TTL])
        znode = self._path() + self._data() + self._acl()
        if op == Op.CREATE_TTL:
            ttl = self.pick([1, 100, self.pick(LONGS)])
            return op, znode + self._int(5, 6) + pack_long(ttl)
        return op, znode + self._int(0, 0, 0, 1, 2, 3, 4)

    def _create_with_parents(self) -> Request:
        create = self._path() + self._data() + self._acl() + self._int(1, 3, 3)
        (depth,) = INT.unpack(self._int(0, 1, 2))
        return Op.CREATE2, with_parents(create, ParentsRequest(depth, self._acl()))

    def _delete(self) -> Request:
        return Op.DELETE, self._path() + self._int(-1)

    def _check(self) -> Request:
        return Op.CHECK, self._path() + self._int(-1)

    def _set_data(self) -> Request:
        return Op.SET_DATA, self._path() + self._data() + self._int(-1)

    def _set_acl(self) -> Request:
        return Op.SET_ACL, self._path() + self._acl() + self._int(-1)

    def _quota(self) -> Request:
        path = pack_ustring(self.pick(QUOTA_PATHS))
        return Op.CREATE, path + pack_buffer(self._quota_limits()) + OPEN_ACL + self._int(0, 0, 0, 1, 4)

    def _multi_part(self) -> Request:
        usual = self.pick(
            [self._create, self._create, self._delete, self._set_data, self._check, self._quota]
        )
        rule = self.mostly(usual, [usual, usual, self._set_acl, self._read, self._reconfig, self._arbitrary])
        return rule()

    def _multi(self) -> Request:
        return Op.MULTI, _pack_parts(self.some(self._multi_part))

    def _many_children(self) -> Request:
        """Create enough children for the indexes, and for entries that are applied in steps."""
        flags = self.pick([0, 1, 2, 3])
        is_sequential = flags >= 2
        prefix = self.pick(["/q/n-", "/q/", "/a/", "/"]) + self.mostly("", WORDS)
        count = self.pick([3, 12, 30])
        paths = [prefix if is_sequential else f"{prefix}{number:010}" for number in range(count)]
        other_fields = pack_buffer(None) + OPEN_ACL + pack_int(flags)
        creates = [(Op.CREATE, pack_ustring(path) + other_fields) for path in paths]
        return Op.MULTI, _pack_parts(creates + self.some(self._multi_part, (0, 0, 1)))

    def _reconfig(self) -> Request:
        return Op.RECONFIG, self._reconfigs.body()

    def _raise_tokens(self) -> Request:
        if self.chance(0.8):  # frequent changes of the epoch would crowd out the other requests
            return self._sync()
        return Op.RAISE_TOKENS, pack_long(self.pick(LONGS))

    # -- reads and watches ----------------------------------------------------------------------------

    def _sync(self) -> Request:
        return Op.SYNC, self._path()

    def _read(self) -> Request:
        if self.chance(0.3):
            return self.pick([Op.GET_ACL, Op.GET_EPHEMERALS, Op.GET_ALL_CHILDREN_NUMBER]), self._path()
        op = self.pick([Op.EXISTS, Op.GET_DATA, Op.GET_CHILDREN, Op.GET_CHILDREN2])
        return op, self._path() + self._bool()

    def _multi_read_part(self) -> Request:
        return self.pick([Op.GET_DATA, Op.GET_CHILDREN]), self._path() + self._bool()

    def _multi_read(self) -> Request:
        parts = self.some(self._multi_read_part, (0, 1, 3, 70))
        odd_parts = self.mostly([], [[self._read()], [self._delete()]])
        return Op.MULTI_READ, _pack_parts(parts + odd_parts)

    def _page(self) -> Request:
        cursor = self.mostly(self.pick([b"", self._zxid() + self._zxid()]), [None, b"x", bytes(17)])
        return Op.GET_CHILDREN2, self._path() + self._bool() + self._int(1, 5) + pack_buffer(cursor)

    def _selection(self) -> Request:
        path = self.pick([self._path(), pack_ustring("/q")])
        page = self._int(2**31 - 1) + pack_buffer(b"")
        name = self.mostly(self.pick(["", "n-", "n-0000000003"]), WORDS)
        selection = self._int(1, 2, 3, 4) + self._int(0, 2) + pack_ustring(name)
        return Op.GET_CHILDREN2, path + self._bool() + page + selection

    def _backup(self) -> Request:
        return Op.BACKUP, self._long(-1)

    def _watch(self) -> Request:
        if self.chance(0.5):
            return Op.ADD_WATCH, self._path() + self._int(0, 1)
        return self.pick([Op.CHECK_WATCHES, Op.REMOVE_WATCHES]), self._path() + self._int(1, 2, 3, 4, 5)

    def _resume(self) -> Request:
        known = self._position
        position = self._zxid() + self._long(known.history_tag) + self._long(known.identities_hash)
        return Op.ADD_WATCH, self._path() + self._int(1) + position

    def _set_watches(self) -> Request:
        op, list_count = self.pick([(Op.SET_WATCHES, 3), (Op.SET_WATCHES2, 5)])
        sizes = (0, 1, 2, 5) * 8 + (500,)
        lists = [pack_vector(self.some(self._path, sizes)) for _ in range(list_count)]
        return op, self._zxid() + b"".join(lists)

    # -- sessions and other opcodes -------------------------------------------------------------------

    def _client_name(self) -> Request:
        word = self.pick(WORDS)
        query = self.pick([f"name/{word}", f"name/{word.encode().hex()}", f"owner{self._path_text()}"])
        return Op.EXISTS, pack_ustring(f"/zookeeper/coord:{query}") + pack_bool(self.mostly(False, [True]))

    def _auth(self) -> Request:
        usual = self.pick([b"ann:x", b"ann", self.pick(WORDS).encode()])
        secret = self.mostly(usual, [None, b"\xff:", b"u" * 9000, b"v" * 9000])
        if self.chance(0.2):
            return Op.SASL, pack_buffer(self.pick([secret, b'username="\xff",realm=,nonce=x']))
        scheme = self.mostly("digest", [*IDS_BY_SCHEME, "ensemble"])
        return Op.AUTH, self._int(0) + pack_ustring(scheme) + pack_buffer(secret)

    def _session(self) -> Request:
        return self.pick([Op.PING, Op.WHO_AM_I, Op.CLOSE_SESSION]), b""

    def _reserved(self) -> Request:
        """Use an opcode that only a server may send or log."""
        bodies = {
            Op.NOTIFICATION: self._int(1) + self._int(3) + self._path(),
            Op.DELETE_CONTAINER: self._path(),
            Op.CREATE_SESSION: self._int(30_000),
            Op.SET_SECRET: bytes(32),
            Op.SET_OPTIONS: self._bool() + self._bool(),
            Op.NOOP: self._zxid(),
            Op.SET_MEMBERS: MEMBER_LIST,
            Op.LAST_CHANGES: self._data(),
            Op.ERROR: self._int(-8),
        }
        return self.pick(list(bodies.items()))

    def _arbitrary(self) -> Request:
        """Combine any opcode with a body that may not fit it. This does not count as covering the opcode."""
        return self.pick([*Op, *INTS]), self.pick([b"", self._path(), pack_int(0), self._zxid()])
