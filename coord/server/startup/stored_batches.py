"""Reads the log at a start. What would take too much memory stays on the disk until it is applied."""

from __future__ import annotations

from functools import cache, partial
from pathlib import Path
from typing import Final

from coord.replica.interfaces import LoggedBatch, StoredBatch
from coord.replica.log_rolling import memory_at_start
from coord.storage.log import Log
from coord.storage.segments import locate_records, read_payload
from coord.wire.log_entry import Batch

DECODED_SHARE: Final = 1 / 8
"""The share of the memory limit that the decoded batches may take, beside a state of three quarters."""


def read_history(journal: Log, after_zxid: int, memory_limit: float) -> list[LoggedBatch]:
    """Check and list the batches of a log that has just been opened. Raises `StorageDamaged` or
    `StorageFailed`.

    The first batch is always decoded, because it can contain the ensemble's id. So is each batch with a
    feature level, which can contain the member list.
    """
    room = memory_limit * DECODED_SHARE
    loader_of = cache(lambda path: partial(_load_batch, path))  # The batches of a segment share one.
    history: list[LoggedBatch] = []
    for path, record in locate_records(journal.closed_segments(), after_zxid):
        batch = Batch.decode(record.payload)
        room -= memory_at_start(len(record.payload), len(batch))
        if room >= 0 or batch.feature_level or not history:
            history.append(batch)
        else:
            history.append(StoredBatch(batch, loader_of(path), record.offset))
    return history


def _load_batch(path: Path, offset: int) -> Batch:
    return Batch.decode(read_payload(path, offset))
