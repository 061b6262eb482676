"""The options of `coord queue`. Invalid combinations are reported before any server is contacted."""

from __future__ import annotations

import click

from coord.cli.command_line import TargetOption, cli, path_argument, reject_empty
from coord.cli.job import Job, long_running, with_client, writing
from coord.cli.queues import commands
from coord.cli.queues.commands import QueueAddress
from coord.cli.views.options import parse_session_id
from coord.internal.repeated_option import KEEP_ONE
from coord.recipes import CURATOR, KAZOO

SECTION = "Locks, jobs and monitoring"


@cli.command()
@click.option(
    "--layout",
    type=click.Choice([KAZOO.name, CURATOR.name]),
    default=KAZOO.name,
    show_default=True,
    help="Layout that the producers and consumers use.",
)
@click.option(
    "--lock-path",
    callback=reject_empty,
    metavar="PATH",
    help="The consumers' lock path, in Curator's layout. Without it, held items and dead letters are "
    "unknown, and nothing can be repaired.",
)
@click.option(
    "--limit",
    type=click.IntRange(min=0),
    default=10,
    show_default=True,
    metavar="N",
    help="Number of items, of held items and of dead letters to show.",
)
@click.option(
    "--put-back", cls=TargetOption, metavar="NAME", help="Enqueue this dead letter again, as a new item."
)
@click.option("--put-back-all", is_flag=True, help="Enqueue all dead letters again, without a time limit.")
@click.option(
    "--remove", cls=TargetOption, metavar="NAME", help="Remove a dead letter, or an item that nobody holds."
)
@click.option(
    "--release", cls=TargetOption, metavar="NAME", help="Take this item from its holder. Requires --force."
)
@click.option("--force", is_flag=True, help="Accept that two workers may then process the item at once.")
@click.option(
    "--session",
    "session_id",
    cls=TargetOption,
    advice=KEEP_ONE,
    callback=parse_session_id,
    metavar="ID",
    help="Release the item only if this session holds it.",
)
@path_argument
def queue(
    path: str,
    layout: str,
    lock_path: str | None,
    limit: int,
    put_back: str | None,
    put_back_all: bool,
    remove: str | None,
    release: str | None,
    force: bool,
    session_id: int | None,
) -> Job:
    """Inspect and repair a queue.

    Examples: coord queue /orders, or coord queue /orders --put-back-all

    The command counts the waiting, held, delayed and dead items, and shows the age of the oldest item. It
    lists the first items, the held items and the dead letters, each with the NAME that the options take.
    Looking changes nothing.

    The exit code is 1 if there is no queue at PATH, or if the named item cannot be put back, removed or
    released. Items that are put back get the ACL from --acl or COORD_ACL.
    """
    repairs = put_back_all + sum(name is not None for name in (put_back, remove, release))
    if repairs > 1:
        raise click.UsageError("expected at most one of --put-back, --put-back-all, --remove and --release")
    if release is None and (force or session_id is not None):
        raise click.UsageError("--force and --session apply only to --release")
    if release is not None and not force:
        raise click.UsageError(
            "--release requires --force, because a holder that is still running continues its work"
        )
    address = _address(path, layout, lock_path, is_repair=repairs > 0)
    if put_back is not None:
        return writing(with_client(commands.put_back, address, put_back))
    if put_back_all:
        return long_running(writing(with_client(commands.put_back_all, address)))
    if remove is not None:
        return writing(with_client(commands.remove, address, remove))
    if release is not None:
        return writing(with_client(commands.release, address, release, session_id))
    return with_client(commands.show, address, limit)


def _address(path: str, layout: str, lock_path: str | None, *, is_repair: bool) -> QueueAddress:
    if layout == KAZOO.name:
        if lock_path is not None:
            raise click.UsageError("--lock-path requires --layout curator")
        return QueueAddress(path, KAZOO, None)
    if is_repair and lock_path is None:
        raise click.UsageError("a repair in Curator's layout requires the consumers' --lock-path")
    return QueueAddress(path, CURATOR, lock_path)
