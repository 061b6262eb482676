"""Quotas: tracks the number of znodes and bytes in a subtree, and compares them with its limits.

As in ZooKeeper, the znode ``/zookeeper/quota/PATH/zookeeper_limits`` defines the quota of `PATH`, and its
sibling ``zookeeper_stats`` shows the usage. The tree measures the subtree when the limits znode is created,
and then calls `update_usage` for each change.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

from coord.state.path_index import PathIndex
from coord.wire.paths import QUOTA, SYSTEM, is_within

if TYPE_CHECKING:
    from coord.state.node import Node

LIMITS: Final = "/zookeeper_limits"
STATS: Final = "/zookeeper_stats"

_PAIR: Final = re.compile(rb"\b(\w+)=(-?\d{1,18})")
_LIMITS_BYTES_MAX: Final = 1000
"""A limits znode with more data than this sets no limits."""
_NONE: Final = -1


class Limits(NamedTuple):
    """The soft and hard limits on the number of znodes and on the bytes of their data; -1 means no limit."""

    znodes: int
    size: int
    znodes_hard: int
    size_hard: int

    @property
    def has_hard_limit(self) -> bool:
        return self.znodes_hard != _NONE or self.size_hard != _NONE

    @property
    def znodes_warning(self) -> int:
        """The limit that triggers a warning: the hard one if both are set, as in ZooKeeper."""
        return self.znodes if self.znodes_hard == _NONE else self.znodes_hard

    @property
    def size_warning(self) -> int:
        return self.size if self.size_hard == _NONE else self.size_hard


@lru_cache(maxsize=1024)
def parse_limits(data: bytes | None) -> Limits:
    """Parse ``count=4,bytes=10=;byteHardLimit=10;countHardLimit=4``. An invalid value means no limit."""
    values = {name: int(value) for name, value in _PAIR.findall(data or b"")}
    names = (b"count", b"bytes", b"countHardLimit", b"byteHardLimit")
    return Limits(*(max(values.get(name, _NONE), _NONE) for name in names))


_UNLIMITED: Final = parse_limits(None)


class Quota:
    """The usage of one subtree. `node` is the znode that holds its limits."""

    __slots__ = ("node", "size", "znodes")

    def __init__(self, node: Node, znodes: int, size: int) -> None:
        self.node = node
        self.znodes = znodes
        self.size = size

    @property
    def limits(self) -> Limits:
        data = self.node.data
        return _UNLIMITED if data is not None and len(data) > _LIMITS_BYTES_MAX else parse_limits(data)

    @property
    def exceeded(self) -> bool:
        """Whether the usage exceeds a limit that triggers a warning."""
        limits = self.limits
        return 0 <= limits.znodes_warning < self.znodes or 0 <= limits.size_warning < self.size


class Quotas(dict[str, Quota]):
    """The quota of each path that has one. Only `add` and `discard` may change it: they update the index."""

    def __init__(self) -> None:
        super().__init__()
        self._index = PathIndex()

    def add(self, path: str, quota: Quota) -> None:
        self.discard(path)
        self[path] = quota
        self._index.add(path)

    def discard(self, path: str) -> bool:
        """Remove the quota of `path`. Return False if it has none."""
        if self.pop(path, None) is None:
            return False
        self._index.remove(path)
        return True

    def covering(self, path: str) -> list[Quota]:
        """Return the quotas that apply to the znode at `path`, the deepest last."""
        return [self[limited] for limited in self._index.covering(path)]


def quota_target(path: str) -> str | None:
    """Return the path whose quota the znode at `path` defines, or None if it is not a limits znode. As in
    ZooKeeper, the root and /zookeeper cannot have quotas."""
    if not (path.endswith(LIMITS) and path.startswith(QUOTA + "/")):
        return None
    limited = path[len(QUOTA) : -len(LIMITS)]
    return None if is_within(limited, SYSTEM) else limited or None


def update_usage(quotas: Quotas, path: str, znodes: int, size: int) -> None:
    """Add `znodes` and `size`, which may be negative, to the usage of every quota that covers `path`."""
    for quota in quotas.covering(path):
        quota.znodes += znodes
        quota.size += size


def within_hard_limits(quotas: Quotas, path: str, znodes: int, size: int) -> bool:
    """Whether the hard limits allow `znodes` more znodes and `size` more bytes at `path`.

    As in ZooKeeper, only the deepest quota counts, and even shrinking data fails if the result is still above
    the limit. Deletions are never checked.
    """
    covering = quotas.covering(path)
    if not covering:
        return True
    quota = covering[-1]
    limits = quota.limits
    return not (
        (znodes > 0 and 0 <= limits.znodes_hard < quota.znodes + znodes)
        or (size != 0 and 0 <= limits.size_hard < quota.size + size)
    )


def is_usage_znode(path: str) -> bool:
    return path.endswith(STATS) and path.startswith(QUOTA + "/")


def usage_data(quotas: Mapping[str, Quota], path: str) -> bytes | None:
    """If `path` is a quota's ``zookeeper_stats`` znode, return the usage that clients read instead of its
    stored data, such as ``count=3,bytes=8``. Otherwise return None."""
    if not is_usage_znode(path):
        return None
    quota = quotas.get(path[len(QUOTA) : -len(STATS)])
    return None if quota is None else f"count={quota.znodes},bytes={quota.size}".encode()
