"""The web console's handlers that create a znode, set its data, and set its ACL.

An update includes the version that the browser showed, so it fails if another client has changed the znode
since. It also includes the czxid, because a znode that was deleted and recreated can have the same version.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial
from hashlib import blake2b
from ipaddress import ip_address, ip_network
from typing import Any, Final

from starlette.requests import Request
from starlette.responses import Response

from coord import ACL, CREATOR_ACL, Client, Id, Perms, Stat, Unimplemented
from coord.console.arguments import get_bool, get_bytes, get_int, get_str, get_zxid, invalid_argument
from coord.console.clients import Credentials
from coord.console.endpoints import Console, Endpoint
from coord.console.errors import ApiError
from coord.console.listings import paths_json
from coord.console.streaming import Progress
from coord.console.znodes import stat_json
from coord.tools.subtrees.acl_changes import set_all_acls
from coord.wire.digest_ids import digest_id
from coord.wire.records import ANYONE, PERMISSION_LETTERS

Fields = Mapping[str, Any]

PERSISTENT, CONTAINER = "persistent", "container"


async def create(zk: Client, fields: Fields) -> dict[str, Any]:
    """Create a znode and its missing parents. If the field `own` is true, only the user gets access to the
    znode. Otherwise it gets the ACL in `acl`, if that is given."""
    kind = get_str(fields, "kind", PERSISTENT)
    if kind not in (PERSISTENT, CONTAINER):
        raise invalid_argument(
            "kind", f"{PERSISTENT} or {CONTAINER} (the console cannot own ephemeral znodes)"
        )
    path = await zk.create(
        get_str(fields, "path"),
        get_bytes(fields),
        acl=_requested_acl(fields),
        sequential=get_bool(fields, "sequential"),
        container=kind == CONTAINER,
        make_parents=True,
    )
    return {"path": path}


def _requested_acl(fields: Fields) -> Sequence[ACL] | None:
    if get_bool(fields, "own"):
        return CREATOR_ACL
    return get_acl(fields) if "acl" in fields else None


async def set_data(zk: Client, fields: Fields) -> dict[str, Any]:
    """Replace a znode's data."""
    path = get_str(fields, "path")
    version = get_int(fields, "version")
    if await is_recreated(zk, path, get_zxid(fields, "czxid")):
        raise ApiError(409, "bad_version", "another client deleted and recreated this znode")
    return {"stat": stat_json(await zk.set(path, get_bytes(fields), version=version))}


async def is_recreated(zk: Client, path: str, czxid: int | None) -> bool:
    """Whether the znode at `path` is not the one with this `czxid`. The protocol cannot make a write depend
    on a czxid, so a znode that is recreated between this check and the write goes unnoticed."""
    current = None if czxid is None else await zk.exists(path)
    return current is not None and current.czxid != czxid


async def check_not_recreated(zk: Client, path: str, czxid: int | None) -> None:
    if await is_recreated(zk, path, czxid):
        raise recreated_error(path)


def recreated_error(path: str) -> ApiError:
    message = (
        f"another client deleted and recreated {path}, so nothing was changed; close this dialog and review "
        "the new znode"
    )
    return ApiError(409, "recreated", message)


# -- ACLs -------------------------------------------------------------------------------------------

LOCKOUT_PERMISSIONS: Final = {Perms.READ: "read this znode", Perms.ADMIN: "change its ACL"}
"""The permissions that users can remove from themselves only after a confirmation."""


def set_acl_endpoint(console: Console) -> Endpoint:
    """Return an endpoint that sets the ACL of a znode or, if the field `below` is true, of its whole subtree.

    If the user would lose one of `LOCKOUT_PERMISSIONS`, the request needs `even_without_me` to be true.
    Custom ACLs of descendants need the field `overwrite` from the error that has named them.
    """

    async def respond(request: Request) -> Response:
        try:
            fields = await console.parse_write_request(request)
            path = get_str(fields, "path")
            acl = get_acl(fields)
            version = get_int(fields, "version")
            czxid = get_zxid(fields, "czxid")
            is_confirmed = get_bool(fields, "even_without_me")
            recursive = get_bool(fields, "below")
            confirm = partial(_confirmed_paths, get_str(fields, "overwrite", ""))
        except ApiError as api_error:
            return api_error.response()

        async def work(zk: Client, progress: Progress) -> None:
            if not is_confirmed:
                permissions = _permissions(acl, await identities_of(zk, console.credentials_of(request)))
                if lost := [action for perm, action in LOCKOUT_PERMISSIONS.items() if not permissions & perm]:
                    raise ApiError(
                        409, "locks_out", f"with this ACL, you could no longer {' or '.join(lost)}"
                    )
            _, stat = await zk.get_acl(path)  # Unlike `exists`, this needs only the ADMIN permission.
            if czxid not in (None, stat.czxid):
                raise recreated_error(path)
            if recursive:
                await set_all_acls(zk, progress, path, acl, top_version=version, confirm=confirm)
            else:
                await zk.set_acl(path, acl, version=version)

        return console.progress_response(request, work)

    return respond


def _confirmed_paths(overwrite: str, top: str, custom: Mapping[str, Stat]) -> list[str]:
    """Return the znodes whose custom ACL the user has agreed to overwrite, or ask for that confirmation.

    `overwrite` has a fingerprint for each such ACL. The other znodes are skipped without a second question,
    which a program that keeps creating private znodes would cause every time.
    """
    fingerprints = {path: _fingerprint(path, stat) for path, stat in custom.items()}
    if not overwrite:
        message = f"nothing was changed, because descendants of {top} have a custom ACL"
        overwrite = " ".join(fingerprints.values())
        raise ApiError(409, "custom_acls", message, znodes=paths_json(custom), overwrite=overwrite)
    confirmed = set(overwrite.split())
    return [path for path, fingerprint in fingerprints.items() if fingerprint in confirmed]


def _fingerprint(path: str, stat: Stat) -> str:
    """Identify one version of a znode's ACL. The fingerprints of 490,000 znodes fit into a request."""
    return blake2b(f"{stat.czxid} {stat.aversion} {path}".encode(), digest_size=8).hexdigest()


def get_acl(fields: Mapping[str, Any]) -> list[ACL]:
    entries = fields.get("acl")
    if not isinstance(entries, list) or not entries:
        raise invalid_argument("acl", "a list with at least one entry")
    return [_parse_acl_entry(entry) for entry in entries]


def _parse_acl_entry(fields: Any) -> ACL:
    """Parse ``{"scheme": …, "id": …, "perms": "cdrwa"}``. With a ``password``, the id is a user name."""
    if not isinstance(fields, dict):
        raise invalid_argument("acl", "a list of objects")
    scheme, name, letters = (get_str(fields, key) for key in ("scheme", "id", "perms"))
    if unknown := set(letters) - PERMISSION_LETTERS.keys():
        raise invalid_argument("perms", f"letters from {''.join(PERMISSION_LETTERS)!r}", min(unknown))
    if password := get_str(fields, "password", ""):
        name = digest_id(name, password)
    return ACL(sum(PERMISSION_LETTERS[letter] for letter in set(letters)), Id(scheme, name))


async def identities_of(zk: Client, credentials: Credentials) -> list[Id]:
    """Return the user's identities. The server reports the address and the certificate, but omits password
    hashes, so the digest identities are computed here."""
    digest_ids = [
        Id("digest", digest_id(*auth.split(":", 1))) for scheme, auth in credentials if scheme == "digest"
    ]
    try:
        return [*digest_ids, *await zk.who_am_i()]
    except Unimplemented:  # before ZooKeeper 3.7
        return digest_ids


def _permissions(acl: Iterable[ACL], identities: Collection[Id]) -> int:
    """Return the permissions that `acl` grants to a client with these identities."""
    if any(identity.scheme == "super" for identity in identities):
        return Perms.ALL
    permissions = 0
    for entry in acl:
        matches_visitor = entry.id == ANYONE or entry.id.scheme == "auth"
        if matches_visitor or any(_id_matches(entry.id, identity) for identity in identities):
            permissions |= entry.perms
    return permissions


def _id_matches(acl_id: Id, identity: Id) -> bool:
    if acl_id.scheme != "ip" or identity.scheme != "ip":
        return acl_id == identity
    try:
        return ip_address(identity.id) in ip_network(acl_id.id, strict=False)
    except ValueError:  # the server will reject this entry
        return False
