"""Divides work on many partitions into batches, which keep requests small and the event loop responsive."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final, TypeVar

from coord import ConnectionLost

T = TypeVar("T")

READ_BATCH: Final = 1920
"""How many znodes are read and decoded at a time. This fills the pipeline of `read_many` twice."""

WRITE_BATCH: Final = 500
"""How many partitions, or znodes, one transaction changes at most."""

WRITE_BYTES: Final = 256 * 1024
"""The approximate size limit of a transaction, which matters if paths are long."""

REQUEST_BYTES: Final = 1_000_000
"""How much data a request can carry within the default size limit of a server, with room for its paths."""

OPERATION_BYTES: Final = 200
"""The estimated size of an operation in a transaction, with a partition's state but without the path."""

DEPARTURE_BYTES: Final = 33
"""How much a partition's state grows at most for a replica that has left the ISR."""

COMPLETE_SINCE_BYTES: Final = 51
"""How much the field `complete_since` adds to a partition's state at most."""


def split(items: Sequence[T], size: int) -> Iterator[Sequence[T]]:
    return (items[start : start + size] for start in range(0, len(items), size))


def first_batch(
    items: Iterable[T], variable_bytes: Callable[[T], int], bytes_max: int = WRITE_BYTES
) -> list[T]:
    """The first items that fit into one transaction; at least one, unless there is none. `variable_bytes`
    returns what an item needs beyond `OPERATION_BYTES`, such as its path."""
    batch: list[T] = []
    size = 0
    for item in items:
        size += variable_bytes(item) + OPERATION_BYTES
        if batch and (len(batch) == WRITE_BATCH or size > bytes_max):
            break
        batch.append(item)
    return batch


class BatchLimit:
    """How many items the next transaction may have.

    A server does not announce its size limit, and closes the connection if a request exceeds it.
    """

    def __init__(self) -> None:
        self.items = WRITE_BATCH

    def halve(self, items: int) -> None:
        """Allow half as many items as a failed transaction had."""
        self.items = max(1, items // 2)

    @contextmanager
    def attempt(self, items: int) -> Iterator[None]:
        """Halve the batch if the block loses the connection, and let it grow slowly after a success."""
        try:
            yield
        except ConnectionLost:
            self.halve(items)
            raise
        self.items = min(self.items + self.items // 8 + 1, WRITE_BATCH)
