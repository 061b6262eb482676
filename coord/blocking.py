"""coord for threads: the client and every recipe, with blocking calls and `with` blocks.

The names are those of `coord` and `recipes`. Write ``f(…)`` for ``await f(…)``, `with` for `async with`, and
`for` for `async for`. Any number of threads can share a client. All clients of a process run in one
background thread that runs trio, so heartbeats continue whatever the callers do.

Synopsis::

    from coord.blocking import Lock, connect, fail_after

    with connect("127.0.0.1:2181") as zk:
        with Lock(zk, "/jobs/nightly", data=b"host7") as grant:
            while work_is_left() and not grant.lost:
                ...
        with fail_after(5):  # TooSlowError, which is a TimeoutError
            data, stat = zk.get("/config")
        print(zk.exists("/config", timeout=1))

Differences, because a thread cannot be cancelled:

- A *grant* is the handle of a held lock or leadership. If it is lost, its `with` body keeps running.
  `grant.lost` is then true, and `grant.ensure()` raises `LockLost`. Leaving the `with` statement also raises
  it, unless the body has raised an exception itself.
- `lock.acquire()` and `lock.release()` work as in `threading`, except that a timeout raises; `with` is safer.
- Every method that async code awaits takes a `timeout` in seconds, where -1 means no limit. `fail_after` and
  `move_on_after` set a deadline for all calls of the thread in a block. Ctrl-C cancels a blocking call, and
  waits until the call has released what it had acquired. A second Ctrl-C ends that wait, too.
- A function that coord calls (as in `Election.run`) runs in its own thread, and coord waits for it. It should
  return when `grant.stopping` is true. If the grant is lost while the function waits in a coord operation,
  only that operation is cancelled, so the function can still use coord to clean up. A second Ctrl-C is raised
  in the function itself. Predicates (as in `wait_value`) and parsers (as in `watch_config`) are called in the
  trio thread, and must not block.
- After a fork, clients of the parent raise `ForkedClient`, whereas a `LazyClient` connects again. Clients
  that are still open when the process exits are closed.
"""

from __future__ import annotations

import coord
from coord.bridge import grant_checks, thread_grants, thread_side
from coord.bridge.exports import Exports, WatchMixin
from coord.bridge.proxied_names import PROXIED
from coord.bridge.proxy import Proxy, ProxyFactory
from coord.bridge.thread_deadlines import fail_after as fail_after
from coord.bridge.thread_deadlines import move_on_after as move_on_after
from coord.internal.api import proxy_markers
from coord.recipes.base import grant

_MIXINS = {
    coord.Client: thread_side.ThreadClientMixin,
    coord.LazyClient: thread_side.ThreadLazyClientMixin,
    coord.Watch: WatchMixin,
    grant.Grant: thread_grants.ReleasableGrant,
}


def _mixin_of(original: type) -> type[Proxy] | None:
    if original in PROXIED and thread_grants.gives_grants(original):
        return thread_grants.ReleasableRecipe
    if original not in _MIXINS and proxy_markers.can_be_lost.declared_by(original):
        return grant_checks.LosableMixin
    return _MIXINS.get(original)


_factory = ProxyFactory(thread_grants.ThreadSideWithGrants(), PROXIED, _mixin_of)
_exports = Exports(globals(), _factory, "fail_after", "move_on_after")
__getattr__ = _exports.load
__dir__ = _exports.list_attributes
__all__ = _exports.names.copy()  # type checkers use blocking.pyi
