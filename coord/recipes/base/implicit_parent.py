"""Creates an implicit parent (docs/design/implicit_parents.md) for children that cannot ask for one."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final
from uuid import uuid4

from coord import ACL, Client, CoordError
from coord.client.contender_creation import create_with_implicit_parents
from coord.wire.paths import join

_TEMPORARY_CHILD: Final = re.compile(r"creating-[0-9a-f]{32}-")
"""The last dash keeps the digits from being read as a sequence number."""


@asynccontextmanager
async def implicit_parent(
    zk: Client, parent: str, acl: Sequence[ACL] | None = None
) -> AsyncIterator[str | None]:
    """Keep `parent` in existence with a temporary ephemeral child, and yield that child's path. Missing
    znodes are created as implicit parents, and a new `parent` gets `acl`. Yields None if `parent` is missing
    and the server does not create it. Raises like `Client.create`."""
    child = join(parent, f"creating-{uuid4().hex}-")
    try:
        yield child if await create_with_implicit_parents(zk, child, acl) else None
    finally:
        with suppress(CoordError):  # the client is being closed
            zk.janitor.send_delete(child)


def is_temporary_child(name: str) -> bool:
    """Whether `implicit_parent` has created the child with this name."""
    return _TEMPORARY_CHILD.fullmatch(name) is not None
