"""Checks whether a topic's record fits into a znode, and explains `RequestTooLarge`.

Only the server knows its limit, so a large record is tested with a transaction that cannot succeed.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from coord import Client, RequestFailed, RequestTooLarge
from coord.client.retry import Retry
from coord.recipes.kafka.batches import REQUEST_BYTES
from coord.recipes.kafka.records import INT_MAX

RECORD_BYTES_MAX: Final = 64 * 1024 * 1024
"""The client could not read a larger record, whatever the server allows."""


def topic_too_large(partitions: int) -> str:
    return (
        f"Kafka's format stores a topic in one znode, and {int(partitions):,} partitions do not fit: divide "
        "them among several topics"
    )


@contextmanager
def explain_size(advice: str) -> Iterator[None]:
    """Put `advice` in front of the message of a `RequestTooLarge`."""
    try:
        yield
    except RequestTooLarge as error:
        detail = f"{advice} ({error})"
        raise RequestTooLarge(error.size, path=error.path, operation=error.operation, detail=detail) from None


async def check_size(zk: Client, path: str, size: int, advice: str) -> None:
    """Raise `RequestTooLarge` if the server would not accept `size` bytes for the znode."""
    if size > RECORD_BYTES_MAX:
        raise RequestTooLarge(size, path=path, detail=advice)
    if size > REQUEST_BYTES:
        transaction = zk.transaction()
        transaction.check(path, INT_MAX)
        transaction.set(path, bytes(size))
        with explain_size(advice), Retry(RequestFailed):
            await transaction.commit()


async def check_topic_size(zk: Client, path: str, partitions: int, replication: int) -> None:
    """Raise `RequestTooLarge` if a topic cannot fit, even with broker ids of one digit."""
    digits = sum(partitions - 10**power for power in range(len(str(partitions))))
    size = digits + partitions * (len('"":[]') + 2 * replication)
    await check_size(zk, path, size, topic_too_large(partitions))
