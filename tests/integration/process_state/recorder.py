"""Records changes of the state that all code in a process shares.

This module imports only the standard library, so that a program can begin to record before it imports coord.
"""

import gc
import logging
import multiprocessing
import os
import random
import resource
import signal
import sys
import threading
import warnings
from contextlib import contextmanager

UMASK = 0o027
OPEN_FILES = 250
"""The recorder starts from these unusual values, so that it notices a change to a usual one."""


def _signal_handlers():
    """This reads their identities, because the `repr` of asyncio's handler includes a task's current line."""
    return {int(number): id(signal.getsignal(number)) for number in signal.valid_signals()}


def _wakeup_descriptor():
    descriptor = signal.set_wakeup_fd(-1)
    signal.set_wakeup_fd(descriptor)
    return descriptor


def _umask():
    mask = os.umask(UMASK)
    os.umask(mask)
    return oct(mask)


def _settings_of(logger):
    return logger.level, logger.handlers, logger.filters, logger.propagate, logger.disabled, type(logger)


def _configured_loggers():
    """A logger with the default settings does not count, because `getLogger` creates one for any name."""
    default = _settings_of(logging.Logger("default"))
    known = [logging.root, *logging.root.manager.loggerDict.values()]
    settings = {logger.name: _settings_of(logger) for logger in known if isinstance(logger, logging.Logger)}
    return {name: values for name, values in settings.items() if values != default}


def _resource_limits():
    names = [name for name in dir(resource) if name.startswith("RLIMIT_")]
    return {name: resource.getrlimit(getattr(resource, name)) for name in names}


READERS = {
    "random": lambda: hash(random.getstate()),
    "signal handlers": _signal_handlers,
    "signal mask": lambda: sorted(signal.pthread_sigmask(signal.SIG_BLOCK, [])),
    "wakeup descriptor": _wakeup_descriptor,
    "warning filters": lambda: warnings.filters,
    "warning hook": lambda: warnings.showwarning,
    "loggers": _configured_loggers,
    "logger class": logging.getLoggerClass,
    "record factory": logging.getLogRecordFactory,
    "log levels": lambda: (logging.getLevelNamesMapping(), logging.root.manager.disable),
    # The values may be secret, and a failed test prints the state.
    "environment": lambda: {name: hash(value) for name, value in os.environ.items()},
    "working directory": os.getcwd,
    "umask": _umask,
    "collector settings": lambda: (gc.isenabled(), gc.get_threshold(), gc.get_debug()),
    "frozen objects": gc.get_freeze_count,
    "collector callbacks": lambda: gc.callbacks,
    "exception hooks": lambda: (sys.excepthook, sys.unraisablehook, threading.excepthook),
    "trace functions": lambda: (sys.gettrace(), threading.gettrace()),
    "profile functions": lambda: (sys.getprofile(), threading.getprofile()),
    "asyncgen hooks": sys.get_asyncgen_hooks,
    "import hooks": lambda: (sys.meta_path, sys.path_hooks, sys.path),
    "switch interval": sys.getswitchinterval,
    "recursion limit": sys.getrecursionlimit,
    "resource limits": _resource_limits,
    "start method": lambda: multiprocessing.get_start_method(allow_none=True),
}
"""For each kind of state, the function that reads it. Only the main thread can call all of them."""


def _read_state():
    return {kind: repr(read()) for kind, read in READERS.items()}


class Recorder:
    """Attributes each change to the step of the program that has made it."""

    def __init__(self):
        os.umask(UMASK)
        _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, hard_limit))
        self.changes = {}
        """For each step, the kinds of state that it has changed, each with its old and its new value."""
        self._state = _read_state()

    def record(self, step):
        """Record what has changed since the previous step."""
        old = self._state
        new = _read_state()
        self.changes[step] = {kind: (old[kind], new[kind]) for kind in READERS if old[kind] != new[kind]}
        self._state = new

    @contextmanager
    def new_baseline(self):
        """Compare the steps of the block with its start, and the next step with the one before the block."""
        outer = self._state
        self._state = _read_state()
        yield
        self._state = outer
