"""Deletes the znodes of an APScheduler job, for ``coord jobs --remove``. It does not need APScheduler.

- Nothing is deleted while a run holds or awaits the job's lock. Each transaction also deletes the lock's
  parent znode, which fails if that has a contender.
- The history is deleted last, because it identifies the job. An interrupted removal can thus be repeated.
- Other children of the job's znode stay, such as the jobs of an executor whose path is that znode.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from coord import BadArguments, Client, NodeExists, NoNode, NotEmpty, Transaction
from coord.recipes.job_records.run_history import DATES, HISTORY
from coord.recipes.once.layout import TURNS
from coord.tools.subtrees.walk import Walk, batches

_LOCK: Final = "lock"
_OPERATION: Final = "remove"


async def remove_apscheduler_job(zk: Client, path: str) -> None:
    """Raises `NotEmpty` if a run holds or awaits the lock, or if the history has children. Raises
    `BadArguments` for the znode `DATES`."""
    if path.endswith(f"/{DATES}"):
        raise BadArguments(
            f"expected a single job, but all jobs with a date trigger share {DATES}; leave it in place, "
            "because their later runs delete its expired records",
            path=path,
            operation=_OPERATION,
        )
    while history := await zk.exists(f"{path}/{HISTORY}"):
        if history.num_children:
            raise NotEmpty(
                f"expected a history without children, but {path}/{HISTORY} has some; move or delete them",
                path=path,
                operation=_OPERATION,
            )
        try:
            await _delete_znodes(zk, path)
        except (NodeExists, NoNode, NotEmpty) as error:
            if isinstance(error, NotEmpty) and error.path == f"{path}/{_LOCK}":
                raise NotEmpty(
                    "expected an idle job, but a run holds or awaits its lock; remove the job from every "
                    "scheduler, and try again when the run has ended",
                    path=path,
                    operation=_OPERATION,
                ) from None
            continue  # the znodes have changed since they were listed
        return


async def _delete_znodes(zk: Client, path: str) -> None:
    records = await _list_subtree(zk, f"{path}/{TURNS}")
    for batch in batches(reversed(records), size=len):
        transaction = await _transaction_if_idle(zk, path, deleted=batch)
        await transaction.commit()
    children = set(await zk.children(path))
    transaction = await _transaction_if_idle(zk, path, deleted=[f"{path}/{HISTORY}"])
    if TURNS in children:
        transaction.delete(f"{path}/{TURNS}")  # a run has created it again
    if children <= {HISTORY, TURNS, _LOCK}:
        transaction.delete(path)
    else:
        transaction.set(path, b"")  # the data is the summary of the latest turns
    await transaction.commit()


async def _list_subtree(zk: Client, root: str) -> list[str]:
    """Return the paths of the subtree, parents first, or [] if it does not exist."""
    walk = Walk(zk, root, _OPERATION)
    paths: list[str] = []
    with suppress(NoNode):
        while found := await walk.next():
            paths += found
    return paths


async def _transaction_if_idle(zk: Client, path: str, *, deleted: Sequence[str]) -> Transaction:
    """Return a transaction that deletes these znodes, and that fails if the job's lock has a contender."""
    lock = f"{path}/{_LOCK}"
    transaction = zk.transaction()
    if await zk.exists(lock) is None:
        transaction.create(lock)  # fails if a run has created it meanwhile
    transaction.delete(lock)
    for znode in deleted:
        transaction.delete(znode)
    return transaction
