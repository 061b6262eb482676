"""Which stored ACLs count as the one that a client has requested."""

from __future__ import annotations

import pytest

from coord import ACL, Id, Perms
from coord.tools.subtrees.acl_rules import is_stored_form

AUTH = ACL(Perms.ALL, Id("auth", ""))
ANN = ACL(Perms.ALL, Id("digest", "ann:hash"))
BOB = ACL(Perms.READ, Id("digest", "bob:hash"))
OTHER_BOB = ACL(Perms.READ, Id("digest", "bob:other"))
HOST = ACL(Perms.ALL, Id("x509", "CN=host:1"))
ADDRESS = Id("ip", "127.0.0.1")
AS_ANN = [ADDRESS, Id("digest", "ann")]


@pytest.mark.parametrize(
    ("stored", "requested", "identities", "expected"),
    [
        ([BOB, ANN], [ANN, BOB, BOB], [], True),
        ([OTHER_BOB], [BOB], [], False),
        ([ANN, BOB], [AUTH, BOB], AS_ANN, True),
        ([ANN, OTHER_BOB], [AUTH, BOB], AS_ANN, False),
        ([ANN, BOB, OTHER_BOB], [AUTH, BOB], AS_ANN, False),
        ([ANN, BOB], [AUTH], AS_ANN, False),
        ([BOB], [AUTH, BOB], AS_ANN, False),
        ([ANN], [AUTH, ANN], AS_ANN, True),
        ([ACL(Perms.READ, ANN.id)], [AUTH], AS_ANN, False),
        ([ANN, HOST], [AUTH], [*AS_ANN, HOST.id], True),
        ([ANN], [AUTH], [*AS_ANN, HOST.id], False),
        ([HOST], [AUTH], [Id("x509", "CN=host:2")], False),
        ([BOB], [AUTH, BOB], [], False),
    ],
)
def test_only_expanded_entries_are_compared_by_user_name(stored, requested, identities, expected):
    assert is_stored_form(stored, requested, identities) == expected
