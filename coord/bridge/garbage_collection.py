"""Tells whether the current thread is running the garbage collector.

The collector interrupts a thread at any allocation, and then runs finalizers: `__del__` methods, and the
`finally` and `with` blocks of abandoned generators and coroutines. The interrupted code may hold a lock that
the trio thread needs, such as that of a log handler. A finalizer that waited for the trio thread would then
stop all clients of the process.
"""

from __future__ import annotations

import atexit
import gc
import threading
from functools import partial
from operator import methodcaller
from typing import Final


class _Collector(threading.local):
    """Reading `start` or `stop`, the names of the collector's phases, sets `is_running` for this thread."""

    is_running = False
    start = property(methodcaller("__setattr__", "is_running", True))
    stop = property(methodcaller("__setattr__", "is_running", False))


collector: Final = _Collector()

# The collector calls this with the phase's name. The callback must consist of C functions: in a Python
# function, a Ctrl-C that has arrived during the collection would be raised, and the collector would drop it.
_callback: Final = partial(getattr, collector)
gc.callbacks.append(_callback)
# If gevent has replaced `threading.local`, the callback would fail while the interpreter shuts down.
atexit.register(gc.callbacks.remove, _callback)
