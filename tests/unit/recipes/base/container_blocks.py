"""The recipes whose parent can be a container znode."""

from __future__ import annotations

from coord import ACL, Id, Perms
from recipes import (
    CURATOR,
    ContenderQueue,
    Discovery,
    Election,
    Lock,
    ReadWriteLock,
    Semaphore,
    ServiceInstance,
)

NO_CHILDREN = [ACL(Perms.ALL & ~Perms.CREATE, Id("world", "anyone"))]
INSTANCE = ServiceInstance("web", "host", id="one")
BLOCKS = {
    "lock": lambda zk, path, **options: Lock(zk, path, **options),
    "read lock": lambda zk, path, **options: ReadWriteLock(zk, path, **options).read,
    "election": lambda zk, path, **options: Election(zk, path, **options).lead(),
    "contender queue": lambda zk, path, **options: ContenderQueue(zk, path, **options).acquire(),
    "semaphore": lambda zk, path, **options: Semaphore(zk, path, 2, **options),
    "Curator's semaphore": lambda zk, path, **options: Semaphore(zk, path, 2, layout=CURATOR, **options),
    "service": lambda zk, path, **options: Discovery(zk, path, **options).register(INSTANCE),
}


async def use(block, zk, path, **options):
    async with block(zk, path, **options):
        pass
