"""Makes a Windows Python under Wine as strict as it is on Windows, wherever that could matter to coord.

Python imports this module at startup if its directory is in ``PYTHONPATH``, so the rules also apply to child
processes. tests/windows/test_strict_wine.py shows each of them.

It simulates these differences:

- A directory cannot be renamed while any process has an open file below it.
- A path has at most 259 characters, and the path of a new directory has at most 247.
- A connection is refused only after two seconds of real time, even on loopback, unless the socket has turned
  off retransmissions with ``SIO_TCP_INITIAL_RTO``.
- `time.monotonic` and `time.time` advance in steps of 15.6 ms.
- `select` takes at most 512 sockets.

It raises `AssertionError` for these calls, which would do harm only on Windows:

- The server calls `select`.
- coord sets ``SO_REUSEADDR``, which would let a socket take a port that is in use.
- ``LockFileEx`` locks a range that a file could reach. Windows would refuse to read that range.

Read-only files need no rule here, because tests/windows/wine.py takes away root's right to write them.
"""

import _winapi
import builtins
import ctypes
import errno
import functools
import io
import os
import select
import socket
import sys
import threading
import time
from importlib.machinery import PathFinder

PROJECT = ("coord", "demos", "pytest_coord", "recipes")
SERVER = ("coord.operating.", "coord.server.", "coord.web.")


def replace(owner, name):
    """Replace an attribute by the decorated function, which gets the original as its first argument."""
    original = getattr(owner, name)

    def decorate(function):
        @functools.wraps(original)
        def replacement(*args, **kwargs):
            return function(original, *args, **kwargs)

        setattr(owner, name, replacement)
        return function

    return decorate


def calling_modules():
    """Yield the module of each frame on the stack, from the innermost to the outermost."""
    frame = sys._getframe()
    while frame is not None:
        yield str(frame.f_globals.get("__name__"))
        frame = frame.f_back


def is_called_by_project():
    """Return whether the project makes the current call, either itself or through a library."""
    packages = (module.partition(".")[0] for module in calling_modules())
    return next((package for package in packages if package in (*PROJECT, "tests")), "") in PROJECT


# -- clocks -------------------------------------------------------------------------------------------

STEP_NANOSECONDS = 15_625_000


class SteppedClock:
    """Like a built-in function, and unlike a Python function, this does not become a method in a class."""

    def __init__(self, name, nanoseconds, unit):
        self.__name__ = name
        self._nanoseconds = nanoseconds
        self._unit = unit

    def __call__(self):
        return self._nanoseconds() // STEP_NANOSECONDS * self._unit


for clock in ("monotonic", "time"):
    precise = getattr(time, f"{clock}_ns")
    setattr(time, clock, SteppedClock(clock, precise, STEP_NANOSECONDS / 1e9))
    setattr(time, f"{clock}_ns", SteppedClock(f"{clock}_ns", precise, STEP_NANOSECONDS))


# -- files --------------------------------------------------------------------------------------------

MAX_FILE_PATH = 259
MAX_DIRECTORY_PATH = 247
MAX_FILE_SIZE = 2**55  # of ReFS, which allows larger files than NTFS
ERROR_PATH_NOT_FOUND = 3
ERROR_ACCESS_DENIED = 5
ERROR_SHARING_VIOLATION = 32
FILE_FLAG_BACKUP_SEMANTICS = 0x02000000


def check_length(path, limit=MAX_FILE_PATH):
    if not isinstance(path, str | bytes | os.PathLike):
        return
    absolute = os.path.abspath(os.fsdecode(path))
    if len(absolute) > limit and not absolute.startswith("\\\\?\\"):
        message = f"Windows allows {limit} characters, but this path has {len(absolute)}"
        raise OSError(errno.ENOENT, message, absolute, ERROR_PATH_NOT_FOUND)


@replace(builtins, "open")
def open_file(original, file, *args, **kwargs):
    check_length(file)
    return original(file, *args, **kwargs)


io.open = builtins.open


@replace(os, "open")
def open_descriptor(original, path, *args, **kwargs):
    check_length(path)
    return original(path, *args, **kwargs)


@replace(os, "mkdir")
def make_directory(original, path, *args, **kwargs):
    check_length(path, MAX_DIRECTORY_PATH)
    return original(path, *args, **kwargs)


def is_open(path):
    """Wine refuses to open a file without sharing if any process has it open."""
    try:
        handle = _winapi.CreateFile(
            path, _winapi.GENERIC_READ, 0, 0, _winapi.OPEN_EXISTING, FILE_FLAG_BACKUP_SEMANTICS, 0
        )
    except OSError as error:
        return error.winerror == ERROR_SHARING_VIOLATION
    _winapi.CloseHandle(handle)
    return False


@replace(os, "rename")
@replace(os, "replace")
def rename(original, src, dst, **kwargs):
    check_length(dst)
    for parent, directories, files in os.walk(os.fsdecode(src)):
        for name in (*directories, *files):
            if is_open(os.path.join(parent, name)):
                message = f"Access is denied, because {name} is open"
                raise OSError(errno.EACCES, message, os.fspath(src), ERROR_ACCESS_DENIED, os.fspath(dst))
    return original(src, dst, **kwargs)


# -- child processes ----------------------------------------------------------------------------------


@replace(_winapi, "CreateProcess")
def create_process(original, application, command_line, *args):
    """Keep these rules in the local server, which would skip this module because of ``-S``."""
    return original(application, command_line.replace(" -S -P -m coord.", " -P -m coord.", 1), *args)


# -- calls through ctypes -----------------------------------------------------------------------------

SIO_TCP_INITIAL_RTO = 0x98000011
NO_SYN_RETRANSMISSIONS = 0xFE
without_retransmissions = set()
"""The descriptors of the sockets whose next attempt to connect is refused at once."""


def check_locked_offset(_handle, _flags, _reserved, _length_low, _length_high, overlapped):
    pointer = ctypes.byref(overlapped) if isinstance(overlapped, ctypes.Structure) else overlapped
    address = ctypes.cast(pointer, ctypes.c_void_p).value
    # In an OVERLAPPED structure, the offset follows two pointers.
    offset = ctypes.c_uint64.from_address(address + 2 * ctypes.sizeof(ctypes.c_void_p)).value
    if offset < MAX_FILE_SIZE and is_called_by_project():
        raise AssertionError(f"a lock must begin beyond the end of any file, but its offset is {offset}")


def note_retransmissions(fileno, control_code, request, *_):
    """Wine does not implement this request. Its third byte is the number of retransmissions."""
    if control_code == SIO_TCP_INITIAL_RTO and ctypes.string_at(request, 3)[2] == NO_SYN_RETRANSMISSIONS:
        without_retransmissions.add(fileno)


CHECKS = {
    "CreateDirectoryW": lambda path, *_: check_length(path, MAX_DIRECTORY_PATH),
    "CreateFileW": lambda path, *_: check_length(path),
    "LockFileEx": check_locked_offset,
    "WSAIoctl": note_retransmissions,
}


class CheckedFunction:
    """A foreign function whose arguments are checked. It passes on attributes such as `argtypes`."""

    def __init__(self, function, check):
        vars(self).update(_function=function, _check=check)

    def __getattr__(self, name):
        return getattr(self._function, name)

    def __setattr__(self, name, value):
        setattr(self._function, name, value)

    def __call__(self, *args):
        self._check(*args)
        return self._function(*args)


@replace(ctypes.CDLL, "__getitem__")
def find_function(original, library, name):
    function = original(library, name)
    return CheckedFunction(function, CHECKS[name]) if name in CHECKS else function


@replace(ctypes, "WINFUNCTYPE")
@functools.cache
def make_prototype(original, *args, **kwargs):
    prototype = original(*args, **kwargs)

    class CheckedPrototype(prototype):
        _argtypes_ = prototype._argtypes_
        _flags_ = prototype._flags_
        _restype_ = prototype._restype_

        def __new__(cls, *source):
            function = super().__new__(cls, *source)
            name = source[0][0] if source and isinstance(source[0], tuple) else None
            return CheckedFunction(function, CHECKS[name]) if name in CHECKS else function

    return CheckedPrototype


# -- sockets ------------------------------------------------------------------------------------------

MAX_SELECTED_SOCKETS = 512
REFUSAL_SECONDS = 2.0


@replace(select, "select")
def select_sockets(original, readers, writers, failures, *timeout):
    if any(module.startswith(SERVER) for module in calling_modules()):
        raise AssertionError(f"the server must not call select, which takes {MAX_SELECTED_SOCKETS} sockets")
    groups = [list(group) for group in (readers, writers, failures)]
    if max(map(len, groups)) > MAX_SELECTED_SOCKETS:
        raise ValueError("too many file descriptors in select()")
    return original(*groups, *timeout)


@replace(socket.socket, "setsockopt")
def set_option(original, sock, level, option, value, *length):
    if (level, option) == (socket.SOL_SOCKET, socket.SO_REUSEADDR) and value and is_called_by_project():
        raise AssertionError("coord must not set SO_REUSEADDR, which can take over a port on Windows")
    return original(sock, level, option, value, *length)


def take_refusal_seconds(sock):
    """Return how long a refusal of the socket's next attempt takes."""
    seconds = 0 if sock.fileno() in without_retransmissions else REFUSAL_SECONDS
    without_retransmissions.discard(sock.fileno())
    return seconds


def await_refusal(sock, seconds):
    """Block as long as Windows would. Return whether the refusal arrives before the socket's timeout."""
    timeout = sock.gettimeout()
    is_in_time = not timeout or timeout >= seconds
    if timeout != 0:
        time.sleep(seconds if is_in_time else timeout)
    return is_in_time


@replace(socket.socket, "connect")
def connect(original, sock, address):
    seconds = take_refusal_seconds(sock)
    try:
        return original(sock, address)
    except ConnectionRefusedError:
        if await_refusal(sock, seconds):
            raise
    raise TimeoutError("timed out")


@replace(socket.socket, "connect_ex")
def connect_ex(original, sock, address):
    seconds = take_refusal_seconds(sock)
    status = original(sock, address)
    if status == errno.WSAECONNREFUSED and not await_refusal(sock, seconds):
        return errno.WSAEWOULDBLOCK
    return status


async def sleep_in_real_time(trio, seconds):
    """A virtual clock sees an idle loop meanwhile, and jumps to the next deadline, as it would on Windows."""
    has_passed = trio.Event()
    token = trio.lowlevel.current_trio_token()

    def wake():
        try:
            token.run_sync_soon(has_passed.set)
        except trio.RunFinishedError:
            pass

    timer = threading.Timer(seconds, wake)
    timer.daemon = True
    timer.start()
    try:
        await has_passed.wait()
    finally:
        timer.cancel()
        timer.join()


def delay_refusals(trio):
    original = trio._socket._SocketType.connect

    async def connect_slowly(sock, address):
        seconds = take_refusal_seconds(sock)
        if not seconds:
            return await original(sock, address)
        try:
            return await original(sock, address)
        except ConnectionRefusedError:
            try:
                await sleep_in_real_time(trio, seconds)
            except trio.Cancelled:
                sock.close()  # as trio does when it cancels an attempt
                raise
            raise

    trio._socket._SocketType.connect = connect_slowly


class TrioFinder:
    """Changes trio when a program imports it, so that no program loads more modules than it would."""

    def find_spec(self, name, path=None, target=None):
        spec = PathFinder.find_spec(name, path, target) if name == "trio" else None
        if spec is not None:

            @replace(spec.loader, "exec_module")
            def execute(original, module):
                original(module)
                delay_refusals(module)

        return spec


sys.meta_path.insert(0, TrioFinder())
