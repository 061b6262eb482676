"""The commands `setquota`, `listquota` and `delquota`.

As in ZooKeeper, the quota of a path consists of two znodes below ``/zookeeper/quota/PATH``: one has the
limits, and the other reports the usage. The server rejects writes that exceed a hard limit if `enforceQuota`
is set.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from typing import Any, Final

from coord import BadArguments, Client, NoAuth, NodeExists, NoNode
from coord.tools.command_io import Output
from coord.tools.results import Note
from coord.wire.paths import QUOTA, SYSTEM, is_within
from coord.wire.records import QuickDataclass

LIMITS: Final = "zookeeper_limits"  # this and `STATS` are znode names
STATS: Final = "zookeeper_stats"
UNLIMITED: Final = -1


@dataclass(frozen=True)
class Quota:
    """The limits or usage of a subtree. -1 means no limit. `znodes` and `size` are soft: they only warn."""

    znodes: int = UNLIMITED
    size: int = UNLIMITED
    """The bytes of data, not counting paths or metadata."""
    hard_znodes: int = UNLIMITED
    hard_size: int = UNLIMITED

    @property
    def present(self) -> dict[str, int]:
        """The limits that are set, by field name."""
        return {name: value for name, value in asdict(self).items() if value != UNLIMITED}

    @classmethod
    def parse(cls, data: bytes | None) -> Quota:
        values = {name: int(value) for name, value in re.findall(rb"(\w+)=(-?\d{1,18})", data or b"")}
        names = (b"count", b"bytes", b"countHardLimit", b"byteHardLimit")
        return cls(*(values.get(name, UNLIMITED) for name in names))

    def encode(self) -> bytes:
        """Encode the limits for all ZooKeeper versions. Those without hard limits stop parsing at ``=;``."""
        hard = f"byteHardLimit={self.hard_size};countHardLimit={self.hard_znodes}"
        return f"count={self.znodes},bytes={self.size}=;{hard}".encode()

    def updated(self, new: Quota) -> Quota:
        """Return a copy with the limits that are set in `new`."""
        return Quota(**(asdict(self) | new.present))

    def without(self, removed: Quota) -> Quota:
        """Return a copy without the limits that are set in `removed`."""
        return Quota(**(asdict(self) | dict.fromkeys(removed.present, UNLIMITED)))


class QuotaResult(QuickDataclass):
    path: str
    limits: Quota
    used: Quota

    def text(self) -> str:
        lines = [f"{name.replace('_', ' ')} {value}" for name, value in self.limits.present.items()]
        return f"limits: {', '.join(lines) or 'none'}\nused: znodes {self.used.znodes}, size {self.used.size}"

    def json(self) -> dict[str, Any]:
        return {"path": self.path, "limits": self.limits.present, "used": self.used.present}


async def set_quota(zk: Client, out: Output, path: str, limits: Quota) -> None:
    """Set the given limits on the subtree at `path`, and keep its other limits."""
    _check_quota_path(zk, path)
    if await zk.exists(path) is None:
        raise NoNode(path=path, operation="setquota")
    await _reject_nesting(zk, path)
    limits_path = f"{QUOTA}{path}/{LIMITS}"
    with _explaining_errors(path, "setquota"):
        try:
            await zk.create(limits_path, limits.encode(), make_parents=True)
            await zk.create(f"{QUOTA}{path}/{STATS}", b"count=0,bytes=0")
        except NodeExists:
            data, stat = await zk.get(limits_path)
            await zk.set(limits_path, Quota.parse(data).updated(limits).encode(), version=stat.version)
    used = await _read_usage(zk, path)
    for unit, limit, number in ("znodes", limits.znodes, used.znodes), ("bytes", limits.size, used.size):
        if UNLIMITED < limit < number:
            out(Note(f"{path} already has {number} {unit}"))


async def list_quota(zk: Client, out: Output, path: str) -> None:
    _check_quota_path(zk, path)
    try:
        data, _ = await zk.get(f"{QUOTA}{path}/{LIMITS}")
    except NoNode:
        raise NoNode("the path has no quota", path=path, operation="listquota") from None
    out(QuotaResult(path, Quota.parse(data), await _read_usage(zk, path)))


async def delete_quota(zk: Client, out: Output, path: str, removed: Quota) -> None:
    """Remove the limits that are set in `removed`, or the whole quota if none is set."""
    _check_quota_path(zk, path)
    quota_path = f"{QUOTA}{path}"
    with _explaining_errors(path, "delquota"):
        if removed == Quota():
            for name in (LIMITS, STATS):
                await zk.delete(f"{quota_path}/{name}")
            while quota_path != QUOTA and not await zk.children(quota_path):
                await zk.delete(quota_path)
                quota_path = quota_path.rpartition("/")[0]
        else:
            data, stat = await zk.get(f"{quota_path}/{LIMITS}")
            await zk.set(
                f"{quota_path}/{LIMITS}", Quota.parse(data).without(removed).encode(), version=stat.version
            )


@contextmanager
def _explaining_errors(path: str, operation: str) -> Iterator[None]:
    """Translate errors about the quota's znodes into errors about `path`."""
    try:
        yield
    except NoNode:
        raise NoNode("the path has no quota", path=path, operation=operation) from None
    except NoAuth:
        reason = (
            "with enforceQuota, only the super user and those named in the ACL of /zookeeper/quota may do "
            "this"
        )
        raise NoAuth(reason, path=path, operation=operation) from None


def _check_quota_path(zk: Client, path: str) -> None:
    if zk.chroot:
        raise BadArguments("quotas require full paths: remove the chroot from --server", path=path)
    if path == "/" or is_within(path, SYSTEM):
        raise BadArguments("quotas cannot be set on / or /zookeeper", path=path)


async def _reject_nesting(zk: Client, path: str) -> None:
    """Reject a quota above or below another one, as zkCli does. The server would count both, but enforce only
    the deeper one."""
    ancestor = path
    while ancestor := ancestor.rpartition("/")[0]:
        if await zk.exists(f"{QUOTA}{ancestor}/{LIMITS}") is not None:
            raise BadArguments(
                f"quotas cannot be nested: the ancestor {ancestor} already has one",
                path=path,
                operation="setquota",
            )
    stack = [f"{QUOTA}{path}"]
    while stack:
        quota_path = stack.pop()
        try:
            children = await zk.children(quota_path)
        except NoNode:
            continue
        if LIMITS in children and quota_path != f"{QUOTA}{path}":
            inner = quota_path.removeprefix(QUOTA)
            raise BadArguments(
                f"quotas cannot be nested: the descendant {inner} already has one",
                path=path,
                operation="setquota",
            )
        stack += [f"{quota_path}/{name}" for name in children if name not in (LIMITS, STATS)]


async def _read_usage(zk: Client, path: str) -> Quota:
    data, _ = await zk.get(f"{QUOTA}{path}/{STATS}")
    return Quota.parse(data)
