"""Access control lists: the schemes, which lists are valid, and which callers match."""

from __future__ import annotations

import gc
import time
import tracemalloc
from contextlib import nullcontext

import pytest

from coord.errors import ErrorCode
from coord.state.acl import SUPER, AccessLists, digest_id, digest_identities, without_legacy_ids
from coord.state.refused import Refused
from coord.wire.jute import pack_vector
from coord.wire.records import ACL, Id, Perms

ANYONE = Id("world", "anyone")
ANN = Id("digest", digest_id("ann", "pw"))
HERE = Id("ip", "127.0.0.1")


def test_digest_id_is_zookeepers() -> None:
    assert digest_id("super", "admin") == "super:xQJmxLMiHGwaqBvst5y6rkB6HQs="
    assert digest_identities("super:admin") == (Id("digest", digest_id("super", "admin")),)


def test_a_digest_without_a_colon_opens_znodes_of_earlier_versions() -> None:
    """They hashed it with a colon."""
    token = Id("digest", "token:7pd4BtcoZRDai5p0krpY4khMDsw=")
    former = Id("digest", digest_id("token", ""))
    assert digest_identities("token") == (token, former)
    assert without_legacy_ids((HERE, ANN, token, former)) == (HERE, ANN, token)
    assert without_legacy_ids((HERE, former)) == (HERE, former), "with a colon it is not a legacy id"


@pytest.mark.parametrize(
    ("who", "caller", "matches"),
    [
        (ANYONE, (), True),
        (ANN, (), False),
        (ANN, (ANN,), True),
        (ANN, (HERE, ANN), True),
        (ANN, (Id("digest", digest_id("ann", "other")),), False),
        (ANN, (Id("x509", ANN.id),), False),
        (Id("ip", "127.0.0.1"), (HERE,), True),
        (Id("ip", "127.0.0.2"), (HERE,), False),
        (Id("ip", "127.0.0.99/8"), (HERE,), True),
        (Id("ip", "126.0.0.0/8"), (HERE,), False),
        (Id("ip", "0.0.0.0/0"), (HERE,), True),
        (Id("ip", "127.0.0.1"), (Id("ip", "::ffff:127.0.0.1"),), True),
        (Id("ip", "::1"), (Id("ip", "::1"),), True),
        (Id("ip", "2001:db8::/32"), (Id("ip", "2001:db8:1::7"),), True),
        (Id("ip", "2001:db8::/32"), (Id("ip", "2001:db9::7"),), False),
        (Id("ip", "::/0"), (HERE,), False),
        (Id("ip", "127.0.0.1"), (Id("ip", "no address"),), False),
        (Id("x509", "CN=a"), (Id("x509", "CN=a"),), True),
        (Id("digest", "nobody:x"), (SUPER,), True),
    ],
)
def test_an_entry_allows_only_matching_identities(who: Id, caller: tuple[Id, ...], matches: bool) -> None:
    acl = AccessLists().fixup([ACL(Perms.WRITE, who)], ())
    assert acl.allows(Perms.WRITE, caller) is matches
    assert acl.allows(Perms.READ | Perms.WRITE, caller) is matches
    assert acl.allows(Perms.READ, caller) is (SUPER in caller)


@pytest.mark.parametrize(
    "entries",
    [
        [],
        [ACL(31, Id("world", "nobody"))],
        [ACL(31, Id("auth", ""))],  # the caller is not authenticated
        [ACL(31, ANYONE), ACL(31, Id("auth", ""))],
        [ACL(31, Id("digest", "nocolon"))],
        [ACL(31, Id("digest", "a:b:c"))],
        [ACL(31, Id("digest", "a:"))],
        [ACL(31, Id("digest", ":"))],
        [ACL(31, Id("ip", "300.0.0.1"))],
        [ACL(31, Id("ip", "127.0.0.1/33"))],
        [ACL(31, Id("ip", "127.0.0.1/-1"))],
        [ACL(31, Id("ip", "127.0.0.1/"))],
        [ACL(31, Id("ip", "127.0.0.0/255.0.0.0"))],
        [ACL(31, Id("ip", "::1/129"))],
        [ACL(31, Id("super", ""))],
        [ACL(31, Id("", ""))],
        [ACL(31, Id("sasl", "ann"))],
        [ACL(31, ANYONE), ACL(31, Id("unknown", "x"))],
    ],
)
def test_an_invalid_acl_is_refused(entries: list[ACL]) -> None:
    lists = AccessLists()
    with pytest.raises(Refused) as refused:
        lists.fixup(entries, (HERE,))
    assert refused.value.code == ErrorCode.INVALID_ACL
    with pytest.raises(Refused):
        lists.from_wire(pack_vector(entry.encode() for entry in entries), (HERE,))


@pytest.mark.parametrize(
    ("who", "until_2", "since_3"),
    [
        (Id("x509", "CN=a"), True, False),  # the scheme is not enabled
        (Id("ip", "::ffff:1.2.3.4"), True, False),
        (Id("ip", "::1"), True, True),
        (Id("ip", "010.0.0.1"), False, True),
        (Id("digest", "a:b:"), False, True),
        (Id("digest", "a:"), False, False),
        (Id("digest", "a:b:c"), False, False),
    ],
)
def test_validity_depends_on_the_feature_level(who: Id, until_2: bool, since_3: bool) -> None:
    lists, raw = AccessLists(), pack_vector([ACL(31, who).encode()])
    for version, valid in ((1, until_2), (2, until_2), (3, since_3)):
        lists.configure(version)
        with nullcontext() if valid else pytest.raises(Refused):
            assert lists.from_wire(raw, ()).entries == (ACL(31, who),)


def test_leading_zeros_of_an_address_mean_nothing() -> None:
    acl = AccessLists().intern((ACL(1, Id("ip", "010.0.0.1")),))
    assert acl.allows(1, (Id("ip", "10.0.0.1"),))


def test_auth_does_not_expand_to_legacy_ids() -> None:
    lists, caller = AccessLists(), digest_identities("token")
    assert [entry.id for entry in lists.fixup([ACL(1, Id("auth", ""))], caller).entries] == list(caller)
    lists.configure(3)
    assert [entry.id for entry in lists.fixup([ACL(1, Id("auth", ""))], caller).entries] == [caller[0]]


def test_auth_becomes_the_caller_without_its_address_and_super() -> None:
    bob = Id("digest", digest_id("bob", "pw"))
    fixed = AccessLists().fixup([ACL(3, Id("auth", "whatever"))], (HERE, ANN, SUPER, bob))
    assert fixed.entries == (ACL(3, ANN), ACL(3, bob))


def test_duplicates_collapse_and_order_stays() -> None:
    a, b = ACL(1, ANYONE), ACL(2, ANYONE)
    assert AccessLists().fixup([b, a, b, a], ()).entries == (b, a)


@pytest.mark.slow
def test_equal_lists_are_one_object_and_unused_ones_are_gone() -> None:
    lists = AccessLists()
    one, two = lists.fixup([ACL(1, ANN)], ()), lists.intern((ACL(1, ANN),))
    assert one is two
    del one, two
    gc.collect()
    assert len(lists._shared) == 0


def test_an_encoded_list_with_auth_is_decoded_for_each_caller() -> None:
    lists = AccessLists()
    raw = pack_vector([ACL(31, Id("auth", "")).encode()])
    bob = Id("digest", digest_id("bob", "pw"))
    assert lists.from_wire(raw, (ANN,)).entries == (ACL(31, ANN),)
    assert lists.from_wire(raw, (bob,)).entries == (ACL(31, bob),)
    plain = pack_vector([ACL(31, ANYONE).encode()])
    assert lists.from_wire(plain, ()) is lists.from_wire(plain, (ANN,))


@pytest.mark.slow
def test_many_different_encoded_lists_take_bounded_memory() -> None:
    lists = AccessLists()
    for number in range(3000):
        lists.from_wire(pack_vector([ACL(1, Id("digest", f"user{number}:x")).encode()]), ())
    assert len(lists._raw) <= 1024


def test_redaction_hides_hashes_only() -> None:
    acl = AccessLists().intern((ACL(1, ANN), ACL(2, HERE)))
    assert acl.redacted() == [ACL(1, Id("digest", "ann:x")), ACL(2, HERE)]


@pytest.mark.slow
def test_large_lists_and_addresses_are_not_cached() -> None:
    """Otherwise a few thousand lists or addresses of 1 MB each would fill the memory."""
    lists = AccessLists()
    gc.collect()
    tracemalloc.start()
    for number in range(20):
        long_name = f"{number}{'x' * 100_000}"
        lists.from_wire(pack_vector([ACL(1, Id("digest", f"{long_name}:hash")).encode()]), ())
        with pytest.raises(Refused):
            lists.from_wire(pack_vector([ACL(1, Id("ip", long_name)).encode()]), ())
    gc.collect()
    remembered, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert remembered < 200_000


@pytest.mark.slow
def test_a_long_list_and_a_caller_with_many_identities_are_checked_quickly() -> None:
    acl = AccessLists().intern(
        tuple(
            ACL(Perms.READ, Id(*who))
            for n in range(5000)
            for who in (("digest", f"{n}:x"), ("ip", f"10.0.{n}/24"))
        )
    )
    caller = tuple(Id("digest", f"{number}:y") for number in range(300))
    start = time.process_time()
    assert not any(acl.allows(Perms.READ, caller) for _ in range(100))
    assert time.process_time() - start < 5.0  # comparing each with each takes a minute


def test_permissions_of_one_identity_add_up() -> None:
    acl = AccessLists().intern((ACL(1, ANN), ACL(2, ANN), ACL(1, HERE), ACL(2, Id("ip", "127.0.0.0/8"))))
    for caller in (ANN, HERE):
        assert [acl.allows(perm, (caller,)) for perm in (1, 2, 4)] == [True, True, False]
