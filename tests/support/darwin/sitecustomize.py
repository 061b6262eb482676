"""Makes Python on Linux behave like Python on macOS, wherever the difference could matter to coord.

Python imports this module at startup if its directory is in ``PYTHONPATH``, so child processes are simulated
too. If there is a file ``processes`` beside this module, each process appends its command line to it, which
lets a test check that.

The behaviour follows Apple's manual pages and other projects' bug reports. Where macOS does one of several
things, the simulation does each in turn. docs/design/testing.md lists what it cannot show.

It simulates these differences:

- Linux-only calls and constants are missing, as are ``/proc``, ``/sys`` and abstract sockets.
- `setsockopt`, `getpeername` and `shutdown` fail on a reset connection, and `accept` may return no address.
- A Unix socket path is limited to 103 bytes, and 127.0.0.1 is the only IPv4 loopback address.
- A process starts with a limit of 256 open files, and cannot raise that limit to "unlimited".
- Like kqueue, the event loop does not report the end of a regular file, and rejects ``/dev/null``.
- The clocks account for system sleep as they do on macOS.

Synopsis::

    PYTHONPATH=tests/support/darwin python -m coord serve

    import sitecustomize
    sitecustomize.suspend(60)  # the machine sleeps for a minute
"""

import _socket
import collections
import errno
import fcntl
import os
import posix
import resource
import select
import selectors
import socket
import stat
import struct
import subprocess
import sys
import time

PROJECT = {"__main__", "coord", "demos", "pytest_coord", "recipes"}


def error(number, *filename):
    return OSError(number, os.strerror(number), *filename)


def replace(owner, name):
    """Replace an attribute by the decorated function, which gets the original as its first argument."""
    original = getattr(owner, name)

    def decorate(function):
        setattr(owner, name, lambda *args, **kwargs: function(original, *args, **kwargs))

    return decorate


def show_to_others(module, name, for_others, for_project=None):
    """Give trio and the standard library a value that works on Linux. The project gets `for_project`, or an
    `AttributeError`."""

    def lookup(wanted):
        if wanted == name:
            if sys._getframe(1).f_globals.get("__name__", "").partition(".")[0] not in PROJECT:
                return for_others
            if for_project is not None:
                return for_project
        raise AttributeError(f"module {module.__name__!r} has no attribute {wanted!r}")

    delattr(module, name)
    module.__getattr__ = lookup


# -- clocks -------------------------------------------------------------------------------------------

CONTINUOUS = (time.CLOCK_MONOTONIC, time.CLOCK_MONOTONIC_RAW)
"""On macOS these clocks count a suspension. `time.monotonic` and CLOCK_UPTIME_RAW do not."""
time.CLOCK_UPTIME_RAW = 1008
offsets = collections.Counter()


def suspend(seconds):
    offsets.update(dict.fromkeys(CONTINUOUS, seconds))


def slew(seconds):
    """Let NTP correct the clock. The raw clocks are not affected."""
    offsets[time.CLOCK_MONOTONIC] += seconds


@replace(time, "clock_gettime")
def clock_gettime(original, clock):
    if clock in (*CONTINUOUS, time.CLOCK_UPTIME_RAW):
        return original(time.CLOCK_MONOTONIC) + offsets[clock]
    return original(clock)


# -- files --------------------------------------------------------------------------------------------

fcntl.F_FULLFSYNC = 51
full_syncs = []
"""The inode of each file or directory that was flushed from the drive's cache."""
has_full_sync = True
"""Set it to False for a file system that refuses F_FULLFSYNC, such as SMB."""


@replace(fcntl, "fcntl")
def control(original, file, command, *args):
    if command != fcntl.F_FULLFSYNC:
        return original(file, command, *args)
    if not has_full_sync:
        raise error(errno.ENOTSUP)
    os.fsync(file)
    full_syncs.append(os.fstat(file).st_ino)
    return 0


def check_path(path):
    """There is no /proc and no /sys, and a directory in /dev/fd cannot be entered."""
    if isinstance(path, (str, bytes, os.PathLike)):
        parts = os.fsdecode(path).split("/")
        if parts[:2] in (["", "proc"], ["", "sys"]) or (parts[:3] == ["", "dev", "fd"] and parts[4:]):
            raise error(errno.ENOENT, path)


def with_checked_path(original, path, *args, **kwargs):
    check_path(path)
    return original(path, *args, **kwargs)


for function in ("stat", "lstat", "readlink"):  # these raise no audit event
    original_function = getattr(os, function)
    replace(os, function)(with_checked_path)
    for supported in (os.supports_fd, os.supports_dir_fd, os.supports_follow_symlinks):
        if original_function in supported:
            supported.add(getattr(os, function))

# The soft limit is really lowered. Linux has no unlimited hard limit, so that one is only reported.
FILES_AT_LOGIN = 256
OPEN_MAX = 10240
_, HARD_FILES = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (FILES_AT_LOGIN, HARD_FILES))


@replace(resource, "getrlimit")
def getrlimit(original, kind):
    soft, hard = original(kind)
    return soft, resource.RLIM_INFINITY if kind == resource.RLIMIT_NOFILE else hard


@replace(resource, "setrlimit")
def setrlimit(original, kind, limits):
    if kind != resource.RLIMIT_NOFILE:
        return original(kind, limits)
    if not 0 <= limits[0] <= OPEN_MAX:
        raise ValueError("current limit exceeds maximum limit")
    return original(kind, (min(limits[0], HARD_FILES), HARD_FILES))


# -- sockets ------------------------------------------------------------------------------------------

SUN_PATH_BYTES = 104
TCP_INFO, TCP_CLOSE, TCP_CLOSE_WAIT = socket.TCP_INFO, 7, 8
socket.TCP_KEEPALIVE = socket.TCP_KEEPIDLE  # the same option under Darwin's name
socket.__all__.append("TCP_KEEPALIVE")  # trio.socket copies these names
resets_accepted = collections.Counter()


def tcp_state(sock):
    """Return the state of a TCP connection, or None if the socket has never been connected."""
    if sock.family == socket.AF_UNIX or sock.type != socket.SOCK_STREAM:
        return None
    state, segments_received = struct.unpack("B139xI", sock.getsockopt(socket.IPPROTO_TCP, TCP_INFO, 144))
    return state if segments_received else None


def refuse_if_reset(original, sock, *args):
    if tcp_state(sock) == TCP_CLOSE:
        raise error(errno.EINVAL)
    return original(sock, *args)


for method in ("setsockopt", "getpeername", "getsockname"):
    replace(socket.socket, method)(refuse_if_reset)


@replace(socket.socket, "shutdown")
def shutdown(original, sock, how):
    state = tcp_state(sock)
    if state == TCP_CLOSE or (state == TCP_CLOSE_WAIT and how != socket.SHUT_WR):
        raise error(errno.ENOTCONN)
    return original(sock, how)


@replace(socket.socket, "accept")
def accept(original, listener):
    """A connection that was reset in the queue is returned normally, without an address, or not at all."""
    sock, address = original(listener)
    if tcp_state(sock) != TCP_CLOSE:
        return sock, address
    resets_accepted[listener.fileno()] += 1
    variant = resets_accepted[listener.fileno()] % 3
    if variant == 0:
        sock.close()
        raise error(errno.ECONNABORTED)
    return sock, address if variant == 1 else None


def check_address(event, sock, address):
    if sock.family == socket.AF_UNIX:
        name = os.fsencode(address)
        if len(name) >= SUN_PATH_BYTES:
            raise OSError("AF_UNIX path too long")
        if name.startswith(b"\0"):  # there are no abstract sockets
            raise error(errno.ENOENT)
        check_path(name)
    elif sock.family == socket.AF_INET and address[0].startswith("127.") and address[0] != "127.0.0.1":
        raise error(errno.EADDRNOTAVAIL if event == "socket.bind" else errno.ETIMEDOUT)


def audit(event, args):
    if event in ("open", "os.listdir", "os.scandir"):
        check_path(args[0])
    elif event in ("socket.bind", "socket.connect", "socket.sendto"):
        check_address(event, *args)
    elif event == "ctypes.dlsym" and args[1] == "prctl":
        raise AttributeError("symbol not found: prctl")


sys.addaudithook(audit)

# -- kqueue -------------------------------------------------------------------------------------------


class Kqueue:
    """The epoll object that trio gets. It treats files and devices as kqueue does."""

    def __init__(self, *args, epoll=select.epoll):
        self._epoll = epoll(*args)

    def __getattr__(self, name):
        return getattr(self._epoll, name)

    def modify(self, fd, events):
        try:
            self._epoll.modify(fd, events)
        except PermissionError:
            raise error(errno.ENOENT) from None  # trio then calls `register`

    def register(self, fd, events):
        try:
            self._epoll.register(fd, events)
        except PermissionError:  # epoll refuses what is always ready
            status = os.fstat(fd)
            if not stat.S_ISREG(status.st_mode):
                raise error(errno.EINVAL) from None
            if os.lseek(fd, 0, os.SEEK_CUR) < status.st_size:
                raise
            # kqueue never reports a regular file that has been read to its end.


@replace(selectors.DefaultSelector, "select")
def select_each_filter(original, selector, timeout=None):
    """kqueue reports reading and writing as separate events."""
    ready = original(selector, timeout)
    kinds = (selectors.EVENT_READ, selectors.EVENT_WRITE)
    return [(key, kind) for key, events in ready for kind in kinds if events & kind]


# -- what only Linux has ------------------------------------------------------------------------------

LINUX_ONLY = {
    os: (
        *("fdatasync", "posix_fallocate", "posix_fadvise", "pipe2", "splice", "copy_file_range"),
        *("sched_getaffinity", "sched_setaffinity", "pidfd_open", "memfd_create", "getrandom", "unshare"),
        *("eventfd", "eventfd_read", "eventfd_write", "timerfd_create", "O_DIRECT", "O_PATH", "O_TMPFILE"),
    ),
    socket: (
        *("SO_PEERCRED", "SO_PASSCRED", "SOCK_CLOEXEC", "SOCK_NONBLOCK", "MSG_MORE"),
        *("TCP_KEEPIDLE", "TCP_USER_TIMEOUT", "TCP_INFO", "TCP_CORK", "TCP_QUICKACK", "TCP_DEFER_ACCEPT"),
    ),
    time: ("CLOCK_BOOTTIME", "CLOCK_TAI"),
    resource: ("prlimit", "RUSAGE_THREAD"),
    fcntl: ("F_SETPIPE_SZ", "F_GETPIPE_SZ"),
}
LINUX_ONLY[_socket] = LINUX_ONLY[socket]
for module, names in LINUX_ONLY.items():
    for name in names:
        vars(module).pop(name, None)
    if hasattr(module, "__all__"):
        module.__all__ = [name for name in module.__all__ if name not in names]

show_to_others(select, "epoll", Kqueue)
show_to_others(sys, "platform", sys.platform, "darwin")

# -- child processes ----------------------------------------------------------------------------------


@replace(subprocess.Popen, "__init__")
def start(original, process, command, *args, **kwargs):
    """Keep the simulation in a Python child that would skip this module, such as the watchdog of a lock."""
    if isinstance(command, list) and command[:3] == [sys.executable, "-I", "-S"]:
        command = [sys.executable, "-P", *command[3:]]
    original(process, command, *args, **kwargs)


@replace(posix, "posix_spawn")
def spawn(original, path, command, *args, **kwargs):
    """Keep the simulation in the local server, which would skip this module because of ``-S``."""
    if command[1:3] == ["-S", "-P"]:
        command = [command[0], *command[2:]]
    return original(path, command, *args, **kwargs)


PROCESSES = os.path.join(os.path.dirname(__file__), "processes")
if os.path.exists(PROCESSES):
    with open(PROCESSES, "a") as processes:
        print(*sys.orig_argv[1:], file=processes)
