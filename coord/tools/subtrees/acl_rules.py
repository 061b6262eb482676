"""Compares ACLs for an import and for ``setAcl -R``. Sans-I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from ipaddress import ip_network
from typing import Final

from coord import ACL, Id, Perms
from coord.wire.records import ANYONE

AUTHENTICATED_SCHEMES: Final = frozenset({"digest", "sasl", "x509"})
"""The schemes of the identities that an ``auth`` entry stands for."""


class PermissionIndex:
    """Finds the permissions that an ACL gives to every client that matches an id."""

    def __init__(self, acl: Iterable[ACL]) -> None:
        self._by_id: defaultdict[Id, int] = defaultdict(int)
        for entry in acl:
            self._by_id[entry.id] |= entry.perms
        self._networks = [who for who in self._by_id if who.scheme == "ip" and "/" in who.id]

    def of(self, who: Id) -> int:
        permissions = self._by_id[ANYONE] | self._by_id[who]
        if who.scheme == "ip":
            for network in self._networks:
                if _contains(network.id, who.id):
                    permissions |= self._by_id[network]
        return permissions


def _contains(outer: str, inner: str) -> bool:
    try:
        network = ip_network(outer, strict=False)
        subnet = ip_network(inner, strict=False)
    except ValueError:
        return False
    return subnet.network_address in network and subnet.prefixlen >= network.prefixlen


def permissions_of(identities: Sequence[Id], acl: Sequence[ACL]) -> int:
    """Return the permissions that a client with these identities has after it has set the ACL."""
    index = PermissionIndex(acl)
    permissions = index.of(ANYONE)
    for who in identities:
        if who.scheme == "super":
            return Perms.ALL
        permissions |= index.of(who)
        for entry in acl:
            is_own = entry.id.scheme == "auth" and who.scheme in AUTHENTICATED_SCHEMES
            if is_own or (entry.id.scheme == "sasl" and who == Id("sasl", "super")):
                permissions |= entry.perms
    return permissions


def drops_readers(old: Sequence[ACL], new: Sequence[ACL]) -> bool:
    """Whether `old` admits a reader whom `new` excludes. A client with ADMIN can make itself a reader."""
    index = PermissionIndex(new)
    for entry in old:
        kept = index.of(entry.id)
        if not kept & Perms.READ and entry.perms & (Perms.READ | Perms.ADMIN) & ~kept:
            return True
    return False


def intersection(old: Sequence[ACL], new: Sequence[ACL]) -> list[ACL]:
    """Return the entries for the permissions that both ACLs give."""
    before = PermissionIndex(old)
    after = PermissionIndex(new)
    ids = dict.fromkeys(entry.id for entry in (*old, *new))
    entries = [ACL(before.of(who) & after.of(who), who) for who in ids]
    return [entry for entry in entries if entry.perms]


def is_stored_form(stored: Iterable[ACL], requested: Sequence[ACL], identities: Sequence[Id]) -> bool:
    """Whether a znode has the ACL `stored` after a client with these identities has set `requested`.

    `identities` come from `who_am_i`, which omits password hashes, so the digest entries that replace an
    ``auth`` entry are compared by user name. If the identities are unknown, such an ACL matches nothing.
    """
    explicit = {entry for entry in requested if entry.id.scheme != "auth"}
    auth_permissions = {entry.perms for entry in requested if entry.id.scheme == "auth"}
    own_ids = [who for who in identities if who.scheme in AUTHENTICATED_SCHEMES]
    entries = set(stored)
    if not explicit <= entries or (auth_permissions and not own_ids):
        return False
    expanded = {ACL(permissions, who) for permissions in auth_permissions for who in own_ids}
    return _without_hashes(entries - explicit) <= expanded <= _without_hashes(entries)


def _without_hashes(acl: Iterable[ACL]) -> set[ACL]:
    return {
        ACL(perms, Id("digest", who.id.partition(":")[0]) if who.scheme == "digest" else who)
        for perms, who in acl
    }


def uses_digest(acl: Sequence[ACL]) -> bool:
    return any(entry.id.scheme == "digest" for entry in acl)
