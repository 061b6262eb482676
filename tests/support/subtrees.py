"""Creates many znodes quickly."""

from __future__ import annotations

from coord.tools.subtrees.walk import batches


async def create_all(zk, paths):
    """Create empty znodes in this order, with few transactions."""
    for batch in batches(paths, size=len, count=2000):
        async with zk.transaction() as transaction:
            for path in batch:
                transaction.create(path)
