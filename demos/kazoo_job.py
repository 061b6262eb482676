"""A billing job under a lock, written with kazoo and with coord.

Every host runs the job, but only one at a time. It charges each customer that is not marked as paid, and
marks it. So the next host continues where the last one stopped. What if the session ends while a customer is
being charged? Then the lock is gone, and another host has it. kazoo's job does not notice: it continues, and
the customer pays twice. coord's job is cancelled at once.

This demo runs one host without a failure, so both versions charge each customer once. The session ends only
in `tests/integration/demos/test_kazoo_job.py`.

Synopsis::

    coord demo kazoo_job                     # or: python -m demos.kazoo_job
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Final

import trio

import coord
from coord.recipes import Lock

from ._support.ported import report, run_demo

if TYPE_CHECKING:
    from kazoo.client import KazooClient

LOCK: Final = "/billing/lock"
PAID: Final = "/billing/paid"
"""Has one child for each customer that has paid."""
CUSTOMERS: Final = ("anna", "bert", "carl")


# -- with kazoo --------------------------------------------------------------------------------------


def bill_with_kazoo(
    client: KazooClient, host: str, customers: Iterable[str], charge: Callable[[str], None]
) -> None:
    """`client` must be started. `charge` calls the bank, which takes some time."""
    with client.Lock(LOCK, identifier=host):
        for customer in customers:
            paid = f"{PAID}/{customer}"
            if not client.retry(client.exists, paid):
                charge(customer)
                client.retry(client.ensure_path, paid)


# -- with coord --------------------------------------------------------------------------------------


async def bill_with_coord(
    zk: coord.Client, host: str, customers: Iterable[str], charge: Callable[[str], Awaitable[None]]
) -> None:
    """Raises `LockLost` if the lock was lost; the charge in progress is then cancelled."""
    await zk.ensure_path(PAID)
    async with Lock(zk, LOCK, data=host.encode()) as grant:
        for customer in customers:
            paid = f"{PAID}/{customer}"
            if not await zk.exists(paid):
                await charge(customer)
                async with grant.transaction() as transaction:  # refused once the lock is gone
                    transaction.create(paid)


# -- the programs ------------------------------------------------------------------------------------


def run_with_kazoo(hosts: str) -> None:
    from kazoo.client import KazooClient

    client = KazooClient(hosts, timeout=10)
    client.start()
    try:
        bill_with_kazoo(client, "host1", CUSTOMERS, lambda customer: report(f"{customer} is charged"))
    finally:
        client.stop()
        client.close()


async def run_with_coord(hosts: str) -> None:
    async def charge(customer: str) -> None:
        report(f"{customer} is charged")
        await trio.lowlevel.checkpoint()

    async with coord.connect(hosts, timeout=10) as zk:
        await bill_with_coord(zk, "host1", CUSTOMERS, charge)


def main(argv: Sequence[str] | None = None) -> int:
    return run_demo("kazoo_job", __doc__, run_with_kazoo, run_with_coord, argv)


if __name__ == "__main__":
    sys.exit(main())
