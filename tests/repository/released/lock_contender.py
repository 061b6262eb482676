"""A process that keeps contending for a lock, a read-write lock and a semaphore, until it gets SIGTERM.

    python lock_contender.py HOSTS JOURNAL NAME

It uses only the API of the released version. Each event is one JSON line that is appended to the journal, so
the file shows the order of all processes' events. An exclusive holder also increments a counter with a plain
read and an unconditional write, which loses an increment unless the lock protects it.
"""

import json
import signal
import sys
from contextlib import suppress

import trio

import coord
import recipes

PERMITS = 2
HOLD_SECONDS = 0.02


class Contender:
    def __init__(self, zk, journal, name):
        self.zk = zk
        self.journal = journal
        self.name = name
        self.is_stopping = False

    def record(self, event, role, *values):
        self.journal.write(json.dumps([event, self.name, role, *values]).encode() + b"\n")

    async def contend(self, **recipes_by_role):
        while not self.is_stopping:
            for role, recipe in recipes_by_role.items():
                self.record("waits", role)
                async with recipe as grant:
                    self.record("holds", role)
                    if role in ("lock", "writer"):
                        self.record("counts", role, await self._increment(f"/{role}-counter"), grant.token)
                    await trio.sleep(HOLD_SECONDS)
                    self.record("releases", role)

    async def _increment(self, path):
        """Return the previous value. A server's restart can interrupt the write, which is safe to repeat."""
        data, _ = await self.zk.get(path)
        value = int(data or 0)
        while True:
            with suppress(coord.ConnectionLost):
                await self.zk.set(path, b"%d" % (value + 1))
                return value


async def main(hosts, journal, name):
    with open(journal, "ab", buffering=0) as file, trio.open_signal_receiver(signal.SIGTERM) as signals:
        async with coord.connect(hosts, timeout=120) as zk, trio.open_nursery() as nursery:
            contender = Contender(zk, file, name)
            contender.record("imported", "", coord.__file__, recipes.__file__)
            await zk.ensure_path("/lock-counter")
            await zk.ensure_path("/writer-counter")
            shared = recipes.ReadWriteLock(zk, "/read-write")
            nursery.start_soon(lambda: contender.contend(lock=recipes.Lock(zk, "/lock")))
            nursery.start_soon(lambda: contender.contend(reader=shared.read, writer=shared.write))
            nursery.start_soon(lambda: contender.contend(permit=recipes.Semaphore(zk, "/permits", PERMITS)))
            await anext(signals)
            contender.is_stopping = True


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
