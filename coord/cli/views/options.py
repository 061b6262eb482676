"""The options of the commands `status`, `locks`, `unlock`, `leader`, `brokers`, `watch` and `top`.

The first five are implemented in `coord.tools`, and the others in this package. Full-screen views need a
terminal. Without a terminal, or with ``--json``, the commands print lines instead.
"""

from __future__ import annotations

import re
from typing import Any

import click

from coord.cli.command_line import TargetOption, cli, path_argument, wants_json
from coord.cli.completion import complete_path
from coord.cli.job import Job, long_running, stream, with_client, with_servers, writing
from coord.cli.views.watch import watch_subtree
from coord.tools.brokers import list_brokers
from coord.tools.locks import listing, release
from coord.tools.server_table import SORT_KEYS
from coord.tools.status.command import show_status

SECTION = "Locks, jobs and monitoring"  # the heading under which `coord help` lists these commands

watch_option = click.option("--watch", is_flag=True, help="Print again after each change.")


@cli.command()
@click.argument("path", default="/", shell_complete=complete_path)
def status(path: str) -> Job:
    """List the recipes in a subtree, stuck ones first.

    Prints one line for each lock, semaphore, election, lease, barrier, queue, rate limiter, job, party,
    service and broker cluster at or below PATH, which is / by default. Whatever has failed, is paused or
    waits comes first. A line names the command that shows more, if there is one.

    The command changes nothing, and names the subtrees that you may not read. Its exit code does not depend
    on the states of the recipes. For the state of the servers, use `coord members`.
    """
    return long_running(with_client(show_status, path))


@cli.command()
@watch_option
@path_argument
def locks(path: str, watch: bool) -> Job:
    """List the holders and waiters of the locks in a subtree.

    If PATH is a double barrier, the command shows its participants, which do not count as holders. The
    consumers of a queue are listed as holders of the kind "item"; `coord queue` shows more about them.

    Examples: coord locks /jobs/nightly, or coord locks /

    Works with the locks, read/write locks and semaphores of coord, kazoo and Curator. Each line shows when
    the contender joined the wait queue, its session and its data. On a coord server, it also shows the
    owner: HOST:PID for a coord client, and ADDRESS:PORT for a client that announces no name, such as kazoo.

    The search skips subtrees that you may not read, and --watch shows only the lock at PATH. The exit code is
    1 if PATH itself has no holder, even if locks below it are held.
    """
    job = with_client(listing.locks, path, watch=watch)
    return stream(job) if watch else long_running(job)


def parse_session_id(ctx: click.Context, param: click.Parameter, value: str | None) -> int | None:
    """Parse a session id as `in_hex` prints it. The id is a signed 64-bit number."""
    if value is None:
        return None
    if not re.fullmatch(r"0x[0-9a-fA-F]{1,16}", value):
        raise click.BadParameter(f"expected a session id such as 0x100a3f2c0001, got {value!r}", ctx, param)
    return int.from_bytes(int(value, 16).to_bytes(8), signed=True)


@cli.command()
@click.option("--force", is_flag=True, help="Delete the holder's znode instead of asking.")
@click.option(
    "--session",
    "session_id",
    cls=TargetOption,
    callback=parse_session_id,
    metavar="ID",
    help="Affect only the holder with this session id, which `coord locks` shows. With --force, this is "
    "required if several sessions hold the lock.",
)
@path_argument
def unlock(path: str, force: bool, session_id: int | None) -> Job:
    """Ask the holder of a lock to release it, or force a release.

    Works with locks, read/write locks, semaphores and elections. The command waits up to 3 seconds for the
    release. Only holders that call wait_revoked() or run with --revocable see the request. For an item of a
    queue, use `coord queue --release` instead.

    With --force, the next waiter gets the lock immediately. If the old holder is still running, the work of
    both can overlap, so stop its process first if you can.

    The exit code is 1 if a holder has kept the lock, or if there was no holder.
    """
    command = release.force_unlock if force else release.unlock
    return writing(with_client(command, path, session_id=session_id))


@cli.command()
@watch_option
@path_argument
def leader(path: str, watch: bool) -> Job:
    """List the leader and candidates of an election.

    The exit code is 1 if there is no leader.
    """
    job = with_client(listing.leader, path, watch=watch)
    return stream(job) if watch else job


@cli.command()
@click.option("--chroot", default="", metavar="PATH", help="Path that contains Kafka's znodes, e.g. /kafka.")
def brokers(chroot: str) -> Job:
    """List Kafka brokers and the partitions they lead.

    Also names the partitions that are under-replicated, below their leader's min_in_sync, moving or offline;
    `coord topics describe` has the details. The exit code is 1 if there is no controller, or if a partition
    is offline. On a terminal, an unregistered broker that has replicas is listed as dead.
    """
    return with_client(list_brokers, chroot)


@cli.command()
@click.option("--data", "with_data", is_flag=True, help="Also print the data.")
@click.option("--count", type=click.IntRange(min=1), metavar="N", help="Exit after N changes.")
@click.option(
    "--tree", "as_tree", is_flag=True, help="Draw a live tree instead (terminal only). Press q to quit."
)
@path_argument
def watch(path: str, with_data: bool, count: int | None, as_tree: bool) -> Job:
    """Print changes to a subtree as they happen.

    Prints one line for each change to the znode or its descendants, until you press Ctrl-C (exit code 130).
    The command continues after a connection loss, and reports when changes may have been missed.
    """
    if as_tree:
        from coord.cli.views.screen import is_terminal
        from coord.cli.views.watch_tree import live_tree  # rich is slow to import

        if count is not None:
            raise click.UsageError("--count cannot be combined with --tree")
        if is_terminal() and not wants_json():

            async def draw(zk: Any, out: Any) -> int:
                return await live_tree(zk, path, with_data=with_data)

            return stream(with_client(draw))
    return stream(with_client(watch_subtree, path, with_data=with_data, count=count))


@cli.command()
@click.option(
    "--interval",
    type=click.FloatRange(min=0.1),
    default=1.0,
    show_default=True,
    metavar="SECONDS",
    help="Interval between polls of the servers.",
)
@click.option("--sort", "order", type=click.Choice(list(SORT_KEYS)), default="server", show_default=True)
@click.option("--once", is_flag=True, help="Print once and exit, with code 1 if no server is serving.")
def top(**options: Any) -> Job:
    """Show live server statistics.

    Shows each server's mode, latest zxid and load. On a terminal, the display refreshes until you press q;
    otherwise, and with --json, the command prints lines. "-" marks a value that a server does not report: the
    session and watch counts require mntr in its 4lw.commands.whitelist. Rates are in packets per second.
    """
    from coord.cli.views import top as top_view
    from coord.cli.views.screen import is_terminal

    as_json = wants_json()
    top_options = top_view.TopOptions(**options)
    job = with_servers(top_view.top, top_options, live=is_terminal() and not as_json, as_json=as_json)
    return job if top_options.once else stream(job)
