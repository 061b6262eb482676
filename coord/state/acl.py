"""Access control lists: validates the ACLs that clients send, and checks a client's permissions on a znode.

The schemes are ZooKeeper's: world, auth, digest and ip, plus x509 and sasl if the ensemble can authenticate
such identities. Which ACLs are valid depends on the *feature level*, the version of the state machine.
Validity decides the outcome of log entries, so it must never change within a level. Up to level 2, x509 is
accepted even if the ensemble cannot authenticate it.

- An `AccessList` is immutable and interned, so a million znodes with the same ACL cost one pointer each.
- The scheme "auth" is never stored: `AccessLists.fixup` replaces it with the client's identities.
- The identity ``Id("super", "")`` has all permissions. A connection has it if its client is the superuser, or
  if `skipACL` is set.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import ip_address, ip_network
from typing import Final, NamedTuple
from weakref import WeakValueDictionary
from zlib import crc32

from coord.errors import ErrorCode
from coord.internal.patterns import repeated
from coord.limits import ACL_BYTES, ACL_COPIES, ACL_ENTRY_BYTES, WIDE_CHARACTER_BYTES
from coord.state import feature_levels
from coord.state.refused import Refused
from coord.wire.digest_ids import digest_id, hash_credentials
from coord.wire.jute import Reader
from coord.wire.log_entry import Identities
from coord.wire.records import ACL, ANYONE, Id, Perms

SUPER = Id("super", "")
_SASL_SUPER = Id("sasl", "super")
OPEN_UNSAFE: tuple[ACL, ...] = (ACL(Perms.ALL, ANYONE),)
READ_UNSAFE: tuple[ACL, ...] = (ACL(Perms.READ, ANYONE),)

_RAW_LISTS_MAX = 1024
_RAW_LIST_BYTES_MAX = 1024
"""The limits of the cache of encoded ACLs. Most clients send only one or two different ACLs."""

_LEADING_ZEROS = re.compile(r"\b0+(?=[0-9])")
_ADDRESS_CHARACTERS_MAX = 64
"""Longer than any valid address with its prefix length. Longer ids are rejected without being parsed."""


def digest_identities(credentials: str, algorithm: str = "sha1") -> tuple[Id, ...]:
    """Return the identities for the credentials ``user:password``. The first one is used in new ACLs.

    ZooKeeper hashes the credentials as given, even without a colon. Earlier versions of coord added the colon
    first. A client without a colon also gets that *legacy id*, so that it keeps access to its old znodes.
    """
    user, colon, _ = credentials.partition(":")
    identity = Id("digest", hash_credentials(user, credentials, algorithm))
    return (identity,) if colon or algorithm != "sha1" else (identity, Id("digest", digest_id(user, "")))


def without_legacy_ids(identities: Identities) -> Identities:
    """Remove the legacy ids that `digest_identities` has added. Their user has at least two digest ids."""
    users = [identity.id.partition(":")[0] for identity in identities if identity.scheme == "digest"]
    if len(set(users)) == len(users):
        return identities
    legacy = {ids[1] for user in users if (ids := digest_identities(user))[0] in identities}
    return tuple(identity for identity in identities if identity not in legacy)


class AccessList:
    """The ACL of a znode: its `entries`, and an index that makes checks cheap."""

    __slots__ = ("__weakref__", "_blocks", "_granted", "_sizes", "anyone", "crc", "encoded", "entries")

    def __init__(self, entries: tuple[ACL, ...]) -> None:
        self.entries = entries
        self.anyone = 0
        """The permissions of world:anyone."""
        self.encoded = b"".join([entry.encode() for entry in entries])
        self.crc = crc32(self.encoded)
        """The checksum that is part of a znode's hash."""
        # These indexes are built on first use. Every request is checked, a list may have thousands of
        # entries, and a caller may have hundreds of identities.
        self._granted: dict[Id, int] | None = None
        self._blocks: dict[Block, int] = {}
        self._sizes: set[int] = set()  # the distinct `host_bits` of these blocks
        for perms, identity in entries:
            if identity == ANYONE:
                self.anyone |= perms

    @classmethod
    def from_encoded(cls, encoded: bytes) -> AccessList:
        """Return a list with this value of `encoded`. It is not interned, so it does not count as in use."""
        reader = Reader(encoded)
        entries = []
        while reader.position < len(encoded):
            entries.append(ACL.read(reader))
        return cls(tuple(entries))

    def __repr__(self) -> str:
        return f"AccessList({self.entries!r})"

    def allows(self, perms: int, identities: Identities) -> bool:
        """Whether a caller with these identities has at least one of `perms`."""
        return bool(self.anyone & perms) or self.allows_explicitly(perms, identities)

    def allows_explicitly(self, perms: int, identities: Identities) -> bool:
        """Like `allows`, but ignore the permissions of world:anyone."""
        if self._granted is None:
            self._granted = self._index()
        for identity in identities:
            if identity.scheme == "super":
                return True
            if identity.scheme == "ip":
                granted = self._granted_to_address(identity.id)
            else:
                granted = self._granted.get(identity, 0)
            if granted & perms:
                return True
        return False

    def _index(self) -> dict[Id, int]:
        granted: dict[Id, int] = {}
        for perms, identity in self.entries:
            if identity.scheme != "ip":
                granted[identity] = granted.get(identity, 0) | perms
                if identity.scheme == "sasl":  # as in ZooKeeper, the SASL user "super" matches any SASL id
                    granted[_SASL_SUPER] = granted.get(_SASL_SUPER, 0) | perms
            elif (block := block_of(_without_zeros(identity.id))) is not None:
                self._blocks[block] = self._blocks.get(block, 0) | perms
                self._sizes.add(block.host_bits)
        return granted

    def _granted_to_address(self, text: str) -> int:
        address = address_of(text) if self._blocks else None
        granted = 0
        if address is not None:
            for host_bits in self._sizes:
                granted |= self._blocks.get(block_around(address, host_bits), 0)
        return granted

    def redacted(self) -> list[ACL]:
        """Return the entries for a caller without ADMIN, with the hashes of digest ids hidden."""
        entries = []
        for entry in self.entries:
            if entry.id.scheme == "digest":
                user = entry.id.id.partition(":")[0]
                entries.append(ACL(entry.perms, Id("digest", f"{user}:x")))
            else:
                entries.append(entry)
        return entries


@dataclass(slots=True)
class _Total:
    size: int = 0


class _InternedList(AccessList):
    """A list that adds its estimated memory, including its indexes, to a total while it exists."""

    __slots__ = ("_bytes", "_total")

    def __init__(self, entries: tuple[ACL, ...], total: _Total) -> None:
        super().__init__(entries)
        wide_characters = sum(len(identity.id) for _, identity in entries if not identity.id.isascii())
        self._bytes = (
            ACL_BYTES
            + ACL_ENTRY_BYTES * len(entries)
            + ACL_COPIES * len(self.encoded)
            + WIDE_CHARACTER_BYTES * wide_characters
        )
        self._total = total
        total.size += self._bytes

    def __del__(self) -> None:
        self._total.size -= self._bytes


class AccessLists:
    """Validates and interns the access lists of one tree."""

    def __init__(self) -> None:
        self.feature_level = feature_levels.FIRST
        self.enabled_schemes: frozenset[str] = frozenset()
        """The `OPTIONAL_SCHEMES` that the ensemble can authenticate."""
        self.memory = _Total()
        """The estimated memory of all interned lists."""
        self._shared: WeakValueDictionary[tuple[ACL, ...], AccessList] = WeakValueDictionary()
        self._raw: dict[bytes, AccessList] = {}  # caches `from_wire` for lists without "auth"
        self._caller: Identities | None = None
        self._fixed_for_caller: WeakValueDictionary[tuple[ACL, ...], AccessList] = WeakValueDictionary()
        """Caches `fixup` for the last caller, because all creates of a multi may have the same ACL."""

    def configure(self, level: int, schemes: frozenset[str] = frozenset()) -> None:
        """Set the feature level and the optional schemes for validation, and clear the cached results."""
        self.feature_level, self.enabled_schemes = level, schemes
        self._raw.clear()
        self._caller = None

    def in_use(self) -> list[AccessList]:
        """Return the lists that znodes refer to."""
        self.configure(self.feature_level, self.enabled_schemes)  # clears the caches
        return list(self._shared.values())

    def __contains__(self, entries: tuple[ACL, ...]) -> bool:
        return entries in self._shared

    def intern(self, entries: tuple[ACL, ...]) -> AccessList:
        """Return the shared list with exactly these entries, without validating them."""
        acl = self._shared.get(entries)
        if acl is None:
            acl = self._shared[entries] = _InternedList(entries, self.memory)
        return acl

    def fixup(self, entries: Sequence[ACL], identities: Identities) -> AccessList:
        """Validate a client's ACL, remove duplicates and expand "auth", like ZooKeeper's `fixupACL`.

        Raises `Refused(INVALID_ACL)` for an empty list, an unknown scheme, an id that is invalid in its
        scheme, or "auth" without an authenticated identity.
        """
        if identities is not self._caller:
            self._caller, self._fixed_for_caller = identities, WeakValueDictionary()
        requested = tuple(entries)
        acl = self._fixed_for_caller.get(requested)
        if acl is None:
            acl = self._fixed_for_caller[requested] = self._fixup(requested, identities)
        return acl

    def _fixup(self, entries: tuple[ACL, ...], identities: Identities) -> AccessList:
        fixed: dict[ACL, None] = {}
        valid = _VALID_ID if self.feature_level < feature_levels.QUOTAS_ENFORCED else _VALID_ID_IN_ZOOKEEPER
        if self.feature_level >= feature_levels.QUOTAS_ENFORCED:
            identities = without_legacy_ids(identities)
        for entry in dict.fromkeys(entries):
            check = valid.get(entry.id.scheme)
            if entry.id.scheme == "auth":
                fixed.update(dict.fromkeys(_expand_auth(entry.perms, identities, self.feature_level)))
            elif (check is not None and check(entry.id.id)) or (
                entry.id.scheme in self.enabled_schemes and OPTIONAL_SCHEMES[entry.id.scheme](entry.id.id)
            ):
                fixed[entry] = None
            else:
                raise Refused(ErrorCode.INVALID_ACL)
        if not fixed:
            raise Refused(ErrorCode.INVALID_ACL)
        return self.intern(tuple(fixed))

    def from_wire(self, raw: bytes, identities: Identities) -> AccessList:
        """Like `fixup`, for an encoded vector of ACLs. Also raises `ProtocolError`."""
        acl = self._raw.get(raw)
        if acl is not None:
            return acl
        reader = Reader(raw)
        entries = reader.read_vector(lambda: ACL.read(reader))
        reader.finish()
        fixed = self.fixup(entries, identities)
        cacheable = not any(entry.id.scheme == "auth" for entry in entries)
        if cacheable and len(raw) <= _RAW_LIST_BYTES_MAX:
            if len(self._raw) >= _RAW_LISTS_MAX:
                self._raw.clear()
            self._raw[raw] = fixed
        return fixed


def _expand_auth(perms: int, identities: Identities, level: int) -> list[ACL]:
    """Return the entries that replace "auth". IP addresses are left out, because they authenticate nobody."""
    schemes = ("digest", "x509", "sasl") if level >= feature_levels.X509_AND_SASL else ("digest", "x509")
    own = [ACL(perms, identity) for identity in identities if identity.scheme in schemes]
    if not own:
        raise Refused(ErrorCode.INVALID_ACL)
    return own


# -- validation of ids ---------------------------------------------------------------------------------


def _without_zeros(expression: str) -> str:
    """Drop leading zeros, which ZooKeeper accepts: 010.0.0.1 is 10.0.0.1."""
    return _LEADING_ZEROS.sub("", expression)


def _is_address_in_zookeeper(expression: str) -> bool:
    """Whether ZooKeeper 3.9.4 and later accept this id; unlike 3.8, they accept IPv6. IPv4-mapped IPv6
    addresses are invalid, because `address_of` never returns one for a client."""
    if len(expression) > _ADDRESS_CHARACTERS_MAX:
        return False
    block = block_of(_without_zeros(expression))
    return block is not None and not block.is_mapped


_VALID_ID: Final[dict[str, Callable[[str], bool]]] = {
    "world": lambda name: name == "anyone",
    "digest": lambda name: name.count(":") == 1 and not name.endswith(":"),
    "ip": lambda name: len(name) <= _ADDRESS_CHARACTERS_MAX and block_of(name) is not None,
    "x509": lambda name: name != "",
}
"""The validator of each scheme's ids, up to feature level 2."""

_VALID_ID_IN_ZOOKEEPER: Final[dict[str, Callable[[str], bool]]] = {
    "world": lambda name: name == "anyone",
    "digest": lambda name: name.rstrip(":").count(":") == 1,
    "ip": _is_address_in_zookeeper,
}
"""The validators from feature level 3 (`QUOTAS_ENFORCED`) on, which match ZooKeeper's."""

OPTIONAL_SCHEMES: Final[dict[str, Callable[[str], bool]]] = {
    "x509": lambda name: name != "" and is_distinguished_name(name),
    "sasl": lambda name: name != "",
}
"""The validators of schemes that are accepted only if enabled. No client could match a disabled scheme."""


# -- the ip scheme ------------------------------------------------------------------------------------

_OCTET = r"(25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)"
_IPV4_BLOCK: Final = re.compile(rf"{_OCTET}\.{_OCTET}\.{_OCTET}\.{_OCTET}(?:/(3[0-2]|[12]?\d))?", re.ASCII)
"""A fast path for plain IPv4. A list may have thousands of ids, and `ip_network` takes ten times as long."""
_MAPPED: Final = 0xFFFF
"""The prefix of IPv4-mapped IPv6 addresses."""


class Block(NamedTuple):
    """A CIDR block of IP addresses. 10.1.0.0/16 is ``Block(version=4, host_bits=16, start=0x0A01)``."""

    version: int
    host_bits: int
    start: int  # the network bits, shifted to the right

    @property
    def is_mapped(self) -> bool:
        """Whether the block consists of IPv4-mapped IPv6 addresses."""
        return self.version == 6 and self.start << self.host_bits >> 32 == _MAPPED


class Address(NamedTuple):
    version: int
    number: int


def block_of(text: str) -> Block | None:
    """Parse an address with an optional prefix length as `ip_network` does, or return None if invalid."""
    ipv4 = _IPV4_BLOCK.fullmatch(text)
    if ipv4 is None:
        return _parse_any_block(text)
    a, b, c, d, prefix = ipv4.groups()
    host_bits = 0 if prefix is None else 32 - int(prefix)
    return Block(4, host_bits, (int(a) << 24 | int(b) << 16 | int(c) << 8 | int(d)) >> host_bits)


def _parse_any_block(text: str) -> Block | None:
    address, slash, bits = text.partition("/")
    if slash and not (bits.isascii() and bits.isdigit()):
        return None
    try:
        network = ip_network((address, int(bits)) if slash else address, strict=False)
    except ValueError:
        return None
    host_bits = network.max_prefixlen - network.prefixlen
    return Block(network.version, host_bits, int(network.network_address) >> host_bits)


def block_around(address: Address, host_bits: int) -> Block:
    return Block(address.version, host_bits, address.number >> host_bits)


@lru_cache(maxsize=4096)
def address_of(text: str) -> Address | None:
    """Parse a client's IP address. Return None if it is invalid."""
    try:
        address = ip_address(text)
    except ValueError:
        return None
    # A dual-stack socket reports IPv4 clients as ::ffff:1.2.3.4; ACLs name them by their IPv4 address.
    address = getattr(address, "ipv4_mapped", None) or address
    return Address(address.version, int(address))


# -- the x509 scheme ----------------------------------------------------------------------------------

_KEYWORDS: Final = (
    "CN|C|L|S|ST|O|OU|T|IP|STREET|DC|DNQUALIFIER|DNQ|SURNAME|GIVENNAME|INITIALS|GENERATION|EMAIL|EMAILADDRESS"
    "|UID|SERIALNUMBER"
)
_OID: Final = r"(?:OID\.)?(?:[01]\.[0-3]?\d|2\.\d+)" + repeated(r"\.\d+")
_HEX: Final = "#" + repeated("[0-9a-f]{2}", "+")
_PLAIN: Final = repeated(r'[^,+<>;"\\]|\\(?:[0-9a-f]{2}|[,=\n+<>#;\\" ])')
_QUOTED: Final = '"' + repeated(r'[^"\\]|\\(?:[0-9a-f]{2}|[,=\n+<>#;\\"])') + r'"[ \n]*+'
_SPACE: Final = r"[\0- ]*+"
_ATTRIBUTE: Final = rf"{_SPACE}(?:{_KEYWORDS}|{_OID}){_SPACE}=[ \n]*+(?:{_HEX}|{_QUOTED}|(?![#\"]){_PLAIN})"
_DISTINGUISHED_NAME: Final = f"(?:{_ATTRIBUTE}{repeated('[,;+]' + _ATTRIBUTE)})?"
"""The pattern never backtracks, so matching takes linear time."""


def is_distinguished_name(text: str) -> bool:
    """Whether Java accepts `text` as a distinguished name, such as ``CN=ann,O=Example``. ZooKeeper requires
    this of x509 ids. Unlike in Java, a hexadecimal value may encode any bytes."""
    return re.fullmatch(_DISTINGUISHED_NAME, text, re.IGNORECASE | re.ASCII) is not None
