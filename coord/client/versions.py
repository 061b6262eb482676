"""Decides whether two reads have seen the same version of a znode, even in different sessions.

Zxids are not enough, because a server that has lost its data issues them again. Use these functions whenever
a comparison that can span two sessions skips a read or an update. The results are only for comparing, and a
session expiry alone never changes them.
"""

from __future__ import annotations

from collections.abc import Hashable

from coord.client.connection.session_guard import LiveSession
from coord.client.watching import Node
from coord.wire.records import Stat


def identity_of(stat: Stat) -> Hashable:
    """Return a value that distinguishes the znode from other znodes that have had its path."""
    return stat.czxid, stat.ctime


def version_of(node: Node) -> Hashable:
    """Return a value that changes when the znode is recreated or its data is set. It includes the data,
    because timestamps can repeat too, for example in virtual time."""
    return _last_write(node.stat), node.data


def version_without_data(stat: Stat, session: LiveSession) -> Hashable:
    """Like `version_of`, for a caller that lacks the data. Call this as soon as `stat` has been read.

    In place of the data, the result includes how often the client has noticed that the servers lost theirs.
    """
    return _last_write(stat), data_losses(session)


def data_losses(session: LiveSession) -> int:
    """Return how often the client has noticed that the servers lost their data. Two zxids cannot be compared
    if this number has changed between them."""
    return session._core.data_losses


def _last_write(stat: Stat) -> Hashable:
    # No transaction has created /zookeeper/config, and each Apache ZooKeeper server gives it its own mtime.
    mtime = stat.mtime if stat.czxid else 0
    return identity_of(stat), stat.mzxid, mtime, stat.data_length
