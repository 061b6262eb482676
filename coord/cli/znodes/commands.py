"""The implementations of zkCli's commands on single znodes, for both the command line and the shell.

Each command is an async function of a client, an `Output` and the parsed arguments. Its output is that of
zkCli, and its errors are the client's.
"""

from __future__ import annotations

from typing import Final

from coord import Client, NoAuth, NoNode, Watch
from coord.tools.command_io import Content, Output
from coord.tools.results import (
    AclResult,
    ChildrenResult,
    CountResult,
    DataResult,
    IdentitiesResult,
    Message,
    PathResult,
    PathsResult,
    StatResult,
)
from coord.tools.server_queries import is_member_list
from coord.wire.paths import parent_of
from coord.wire.records import ACL

NAMES_PER_PAGE: Final = 10_000


async def create(
    zk: Client,
    out: Output,
    path: str,
    content: Content,
    acl: list[ACL] | None = None,
    *,
    sequential: bool = False,
    ephemeral: bool = False,
    container: bool = False,
    ttl_ms: int | None = None,
    make_parents: bool = False,
) -> None:
    """Create a znode and print its path, including any sequence number."""
    data = await content.read()
    try:
        created = await zk.create(
            path,
            data,
            acl=acl,
            sequential=sequential,
            ephemeral=ephemeral,
            container=container,
            ttl=None if ttl_ms is None else ttl_ms / 1000,
            make_parents=make_parents,
        )
    except NoNode:
        raise NoNode(
            f"{missing_parent_message(path)}; -p creates it", path=path, operation="create"
        ) from None
    out(PathResult(created))


def missing_parent_message(path: str) -> str:
    return f"its parent {parent_of(path)} does not exist"


async def get(
    zk: Client,
    out: Output,
    path: str,
    *,
    with_stat: bool = False,
    raw: bool = False,
    with_watch: bool = False,
) -> None:
    """Print the data. With `raw`, there is no newline at the end."""
    watch = zk.watch() if with_watch else None
    data, stat = await zk.get(path, watch=watch)
    out(DataResult(path, data, stat if with_stat else None, raw))
    if watch:
        await out.report_watch(watch, path)


async def set_data(
    zk: Client, out: Output, path: str, content: Content, *, version: int = -1, with_stat: bool = False
) -> None:
    try:
        stat = await zk.set(path, await content.read(), version=version)
    except NoAuth:
        explain_refused_set(zk, path)
        raise
    if with_stat:
        out(StatResult(path, stat))


def explain_refused_set(zk: Client, path: str) -> None:
    """Raise `NoAuth` with the remedy if `path` is the member list, which no ACL makes writable."""
    if is_member_list(zk, path):
        reason = "no client may write the member list; change it with `coord reconfig`"
        raise NoAuth(reason, path=path, operation="set") from None


async def ls(
    zk: Client, out: Output, path: str, *, with_stat: bool = False, with_watch: bool = False
) -> None:
    """Print the children's names on one line. Without `with_stat`, a very long list is read in pages."""
    watch = zk.watch() if with_watch else None
    if with_stat:
        children, stat = await zk.children_with_stat(path, watch=watch)
    else:
        children = await _all_children(zk, path, watch)
        stat = None
    out(ChildrenResult(path, sorted(children), stat))
    if watch:
        await out.report_watch(watch, path, children=True)


async def stat(zk: Client, out: Output, path: str, *, with_watch: bool = False) -> None:
    """Print the Stat. With `with_watch`, a missing znode is not an error: its creation is watched."""
    watch = zk.watch() if with_watch else None
    znode_stat = await zk.exists(path, watch=watch)
    if znode_stat is None and watch is None:
        raise NoNode(path=path, operation="stat")
    out(Message(f"{path} does not exist") if znode_stat is None else StatResult(path, znode_stat))
    if watch:
        await out.report_watch(watch, path)


async def delete(zk: Client, out: Output, path: str, *, version: int = -1) -> None:
    await zk.delete(path, version=version)


async def check(zk: Client, out: Output, path: str, *, version: int = -1) -> None:
    """Check a znode's version. This command exists only in transactions."""
    transaction = zk.transaction()
    transaction.check(path, version)
    await transaction.commit()


async def get_acl(zk: Client, out: Output, path: str, *, with_stat: bool = False) -> None:
    acl, stat = await zk.get_acl(path)
    out(AclResult(path, acl, stat if with_stat else None))


async def set_acl(
    zk: Client, out: Output, path: str, acl: list[ACL], *, version: int = -1, with_stat: bool = False
) -> None:
    stat = await zk.set_acl(path, acl, version=version)
    if with_stat:
        out(StatResult(path, stat))


async def sync(zk: Client, out: Output, path: str) -> None:
    await zk.sync(path)
    out(Message("Sync is OK"))


async def who_am_i(zk: Client, out: Output) -> None:
    out(IdentitiesResult(await zk.who_am_i()))


async def add_auth(zk: Client, out: Output, scheme: str, credentials: bytes) -> None:
    await zk.add_auth(scheme, credentials)


async def get_ephemerals(zk: Client, out: Output, path: str = "/") -> None:
    out(PathsResult(path, sorted(await zk.ephemerals(path))))


async def get_all_children_number(zk: Client, out: Output, path: str) -> None:
    out(CountResult(path, await zk.count_descendants(path)))


async def _all_children(zk: Client, path: str, watch: Watch | None = None) -> list[str]:
    """Return the names of all children in order of creation, however many there are."""
    pages = zk.children_pages(path, size=NAMES_PER_PAGE, watch=watch)
    return [name async for names in pages for name in names]
