"""Creates a recipe's own path as a persistent znode, and chooses its ACL.

Whoever may change a znode can delete its children, so the path needs the recipe's `acl`, too. But some ACLs
suit only the znodes below the path. With `CREATOR_ACL`, for example, each host owns its member's znode, and
the first host would own the path that all of them need.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from coord import ACL, Client, InvalidACL, NoAuth, NodeExists, NoNode, NotReadOnly, Perms
from coord.client.observer import expecting
from coord.client.protocol.requests import CreateOptions
from coord.client.retry import Retry, idempotent
from coord.wire.paths import ROOT, parent_of

_RECIPES_THAT_WRITE: Final = ("DoubleBarrier", "Once")
"""The recipes that set the data of their own path."""


@idempotent(new_session=False)
async def ensure_own_path(zk: Client, recipe: str, path: str, acl: Sequence[ACL] | None) -> None:
    """Create the `path` of the class named `recipe`, unless it exists.

    If `acl` would lock other hosts out, the path gets the client's default ACL. Raises `InvalidACL` if the
    client has none, because the path would then be open to everyone.
    """
    if acl is None:
        await zk.ensure_path(path)
    elif not (flaw := _flaw_of(acl, recipe)):
        await (_ensure_chroot(zk, acl) if path == ROOT else ensure_znode(zk, path, acl))
    elif zk.default_acl is not None:
        await zk.ensure_path(path)
    elif await zk.exists(path, linearizable=True) is None:
        raise InvalidACL(
            f"{recipe} needs an ACL for its own path that all hosts can share, but its acl= {flaw}: pass "
            "such an ACL as default_acl= to connect(), or default_acl=OPEN_ACL to leave the path open",
            path=path,
            operation="create",
        )


async def ensure_znode(zk: Client, path: str, acl: Sequence[ACL] | None) -> None:
    """Like `Client.ensure_path`, but the ancestors get the default ACL, because others share them."""
    while True:
        with Retry(new_session=False):
            try:
                with suppress(NodeExists), expecting(zk, NoNode, NodeExists):
                    await zk.create(path, acl=acl)
                return
            except NoNode:
                await zk.ensure_path(parent_of(path))
            except (NoAuth, NotReadOnly):  # the server raises these even if the znode exists
                if await zk.exists(path) is None:
                    raise
                return


async def _ensure_chroot(zk: Client, acl: Sequence[ACL]) -> None:
    """Like `ensure_znode` for the root. No public method can name the ancestors of a chroot."""
    await zk._ensure(parent_of(zk.chroot), CreateOptions())
    await zk.ensure_chroot(acl=acl)


def _flaw_of(acl: Sequence[ACL], recipe: str) -> str:
    """Return why a path with `acl` would lock other hosts out of the recipe, or "" if it would not."""
    if any(entry.id.scheme == "auth" for entry in acl):
        return "has the scheme `auth`, which admits only the host that comes first"
    needed = {"CREATE": Perms.CREATE, "DELETE": Perms.DELETE}
    if recipe in _RECIPES_THAT_WRITE:
        needed["WRITE"] = Perms.WRITE
    for name, permission in needed.items():
        if not any(entry.perms & permission for entry in acl):
            return f"lacks the permission {name}"
    return ""
