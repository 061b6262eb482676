"""coord for asyncio: the client and every recipe, with the same names and signatures as for trio.

The documentation of `coord` and `recipes` applies here, too, with asyncio tasks in place of trio tasks.
Any number of tasks and event loops can share a client. All clients of a process run in one background thread
that runs trio, so heartbeats continue while an event loop is busy.

Synopsis::

    import asyncio
    from coord import aio


    async def main():
        async with aio.connect("127.0.0.1:2181") as zk:
            async with aio.Lock(zk, "/jobs/nightly", data=b"host7") as grant:
                ...  # cancelled, and LockLost raised, when the lock can no longer be guaranteed
            async with asyncio.timeout(5):
                data, stat = await zk.get("/config")


    asyncio.run(main())

Differences:

- A *grant* is the handle of a held lock or leadership. If it is lost, its `async with` body is cancelled as
  by `asyncio.timeout`. A busy event loop notices the loss late, so call `grant.ensure()` right before a side
  effect.
- `TooSlowError` (from `acquire(timeout=…)`) is also a `TimeoutError`.
- Functions that coord awaits (as in `Election.run`) are `async def` functions for asyncio, and run in the
  caller's event loop. Synchronous callbacks, such as the predicate of `wait_value` or the parser of
  `watch_config`, are called in the trio thread, and must not block.
- After a fork, clients of the parent raise `ForkedClient`, whereas a `LazyClient` connects again.
"""

from __future__ import annotations

import coord
from coord.bridge import asyncio_side
from coord.bridge.exports import Exports, WatchMixin
from coord.bridge.proxied_names import PROXIED
from coord.bridge.proxy import ProxyFactory

_MIXINS = {coord.Client: asyncio_side.AsyncioClientMixin, coord.Watch: WatchMixin}
_exports = Exports(globals(), ProxyFactory(asyncio_side.AsyncioSide(), PROXIED, _MIXINS.get))
__getattr__ = _exports.load
__dir__ = _exports.list_attributes
__all__ = _exports.names.copy()  # type checkers use aio.pyi
