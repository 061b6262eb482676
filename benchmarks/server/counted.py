"""``python -m benchmarks.server.counted [--for-pages] zoo.cfg``: runs ``coord serve`` and counts its work.

The interpreter's profiling hook counts the calls of Python and C functions by name. The operating system
reports the bytes written to files and sent to other members. A client that connects to the Unix socket
``zoo.cfg.counts`` receives the totals as JSON. ``--for-pages`` is for measuring requests to the HTTP port.

- The counts are never reset. Read them twice and subtract.
- Counting slows the server down, so the amount of work must not depend on real time. The server therefore
  runs with a `DeterministicClock`.
- The server lingers only after the counts have first been read. While it lingers on that clock, its trio
  tasks hardly run, so a client that polls it during startup would make the members' handshakes time out.
- The server logs only errors, because a slow machine causes warnings, which would count as file bytes.
- Each thread has its own counters, because threads that share a counter lose updates. The thread that reports
  the totals is not counted.
"""

from __future__ import annotations

import gc
import json
import re
import socket
import sys
import threading
import time
from collections import Counter
from functools import cache
from pathlib import Path
from struct import unpack_from
from types import FrameType
from typing import Any, Final

from coord.operating.commands import serve
from coord.operating.monitoring.server_view import ServerView
from coord.server import timers
from coord.server.disk import maintenance, writer
from coord.server.disk.code_version import code_hash
from coord.server.environment import Environment
from coord.server.network import member_connections
from coord.server.server import Server
from coord.server.wall_clock import StableWallClock

RECEIVES: Final = {f"socket.{name}" for name in ("recv", "recv_into", "recvmsg", "recvfrom", "recvmsg_into")}
SENDS: Final = {f"socket.{name}" for name in ("send", "sendall", "sendmsg", "sendto")}
KINDS: Final = {
    **dict.fromkeys(("epoll.poll", "kqueue.control", "poll.poll", "select"), "waits"),
    **dict.fromkeys(("epoll.register", "epoll.modify", "epoll.unregister"), "changes of interest"),
    **dict.fromkeys(("write", "writev", "pwrite", "pwritev", "BufferedWriter.write"), "file writes"),
    **dict.fromkeys(("fsync", "fdatasync"), "syncs"),
}
"""The categories of C functions that have their own total."""
TCP_INFO_BYTES_SENT: Final = 200
"""The offset of ``tcpi_bytes_sent`` in Linux's ``struct tcp_info``."""
TIMERS: Final = (
    (writer, "TRAILER_SECONDS"),
    (timers, "WATERMARK_SAVE_SECONDS"),
    (maintenance, "DIRECTORY_CHECK_SECONDS"),
    (member_connections, "MEMBER_HEARTBEAT_SECONDS"),
    (member_connections, "MEMBER_TCP_TIMEOUT_SECONDS"),  # the wait for those heartbeats
)
"""The intervals of the server's frequent background jobs. Their number depends on time and not on requests,
so a slow machine would count more of them. They are postponed beyond the end of the measurement."""
MAY_LINGER: Final = Server.may_linger
"""The server's own property, which is replaced during startup."""


class DeterministicClock(Environment):
    """An environment whose clock advances by 0.1 ms each time that it is read.

    The server also lingers for the next request long enough for a busy machine. With `pages` it does not
    linger, because that would delay HTTP requests.
    """

    def __init__(self, *, pages: bool = False) -> None:
        super().__init__(linger_seconds=0 if pages else 0.2)
        self._ticks = 0

    def seconds(self) -> float:
        self._ticks += 1
        return self._ticks / 10_000


class ThreadCounts:
    """The counts of one thread."""

    def __init__(self, client_port: int) -> None:
        self.python: Counter[str] = Counter()
        self.c: Counter[str] = Counter()
        self.sockets: Counter[str] = Counter()
        self.members: set[socket.socket] = set()
        self.last_c_call = ""
        self._client_port = client_port
        self._peers: dict[socket.socket, str] = {}

    def on_event(self, frame: FrameType, event: str, argument: Any) -> None:
        """The profiling hook."""
        if event == "call":
            self.python[frame.f_code.co_qualname] += 1
        elif event == "c_call":
            name = argument.__qualname__
            self.c[name] += 1
            self.last_c_call = name
            if name in RECEIVES:
                self.sockets[f"receives from {self._peer(argument.__self__)}"] += 1
            elif name in SENDS:
                self.sockets[f"sends to {self._peer(argument.__self__)}"] += 1

    def _peer(self, sock: socket.socket) -> str:
        """The kind of peer at the other end of a socket."""
        peer = self._peers.get(sock)
        if peer is None:
            peer = "threads"
            if sock.family in (socket.AF_INET, socket.AF_INET6):
                peer = "clients" if sock.getsockname()[1] == self._client_port else "members"
            self._peers[sock] = peer
            if peer == "members":
                self.members.add(sock)
        return peer


def report(threads: list[ThreadCounts]) -> dict[str, Any]:
    """Return the totals of all threads: "work" by the row names of work.txt, and "names" by function."""
    python, c, sockets = Counter[str](), Counter[str](), Counter[str]()
    members: set[socket.socket] = set()
    for thread in list(threads):
        python.update(thread.python.copy())
        c.update(thread.c.copy())
        sockets.update(thread.sockets.copy())
        members |= thread.members
    kinds = Counter(dict.fromkeys(KINDS.values(), 0))
    for name, kind in KINDS.items():
        kinds[kind] += c[name]
    return {
        "work": {
            **kinds,
            **sockets,
            "Python calls": python.total(),
            "C calls": c.total(),
            "file bytes": _file_bytes(),
            "bytes to members": sum(map(_bytes_sent, members)),
            "objects kept": sys.getallocatedblocks(),
        },
        "names": {**python, **c},
    }


def _file_bytes() -> int:
    """Bytes that this process has passed to write and similar calls; 0 if the system does not report them."""
    try:
        match = re.search(r"^wchar: (\d+)$", Path("/proc/self/io").read_text(), re.MULTILINE)
    except OSError:
        return 0
    return int(match[1]) if match else 0


def _bytes_sent(sock: socket.socket) -> int:
    """Bytes that TCP has sent on a socket; 0 if the system does not report them, or the socket is closed."""
    try:
        info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 256)
        return int(unpack_from("=Q", info, TCP_INFO_BYTES_SENT)[0])
    except (OSError, AttributeError, ValueError):
        return 0


def _set_may_linger(value: object) -> None:
    """Replace the server's property instead of wrapping it, because a wrapper's calls would be counted."""
    Server.may_linger = value  # type: ignore[assignment, method-assign]  # this patches the class


def _stop_wall_clock() -> None:
    """Keep the log's timestamps within one second. The server hashes the changed znodes in each new second,
    so a slow machine would count more of that work."""
    start_ms = 1000 * int(time.time())

    def read(self: StableWallClock, now_ms: int, wall_ms: int) -> int:
        return start_ms

    StableWallClock.read = read  # type: ignore[method-assign]  # this patches the class


def _wait_for_end_of_iteration(threads: list[ThreadCounts]) -> None:
    """An iteration that has sent its replies still holds its batch, whose objects would count as kept."""
    while not any(KINDS.get(thread.last_c_call) == "waits" for thread in threads):
        time.sleep(0.001)


@cache
def _find_view() -> ServerView:
    """Search the heap only once. A slow report would rarely see the same counts twice between heartbeats."""
    gc.unfreeze()  # `get_objects` omits frozen objects
    (view,) = (candidate for candidate in gc.get_objects() if type(candidate) is ServerView)
    gc.freeze()
    return view


def _reset_latencies() -> None:
    """Reset the statistics, as ``crst`` and ``srst`` do. Python allocates only integers above 256, so a slow
    machine's latencies would count as kept objects."""
    view = _find_view()
    for connection in view.connections:
        connection.stats.reset()
    view.stats.reset()


def _serve_counts(listener: socket.socket, threads: list[ThreadCounts], pages: bool) -> None:
    while True:
        connection, _ = listener.accept()
        _set_may_linger(MAY_LINGER)
        if pages:  # the server is busy, and a collection in this thread could crash Python 3.11.2
            gc.disable()
        else:
            _wait_for_end_of_iteration(threads)
            _reset_latencies()
            gc.collect()
        with connection:
            connection.sendall(json.dumps(report(threads)).encode())


def main(config: str, *, pages: bool = False) -> None:
    """Serve until terminated, like `coord serve`. Ends with `SystemExit`."""
    match = re.search(r"^clientPort=(\d+)$", Path(config).read_text(), re.MULTILINE)
    assert match, "a zoo.cfg without clientPort"
    code_hash()  # otherwise the server would compute it a second after startup, during the count
    for module, interval in TIMERS:
        assert hasattr(module, interval), f"{module.__name__}.{interval} was renamed"
        setattr(module, interval, 3600)
    _stop_wall_clock()
    _set_may_linger(False)
    threads: list[ThreadCounts] = []
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(f"{config}.counts")
    listener.listen()
    threading.Thread(target=_serve_counts, args=(listener, threads, pages), daemon=True).start()

    def on_first_event(frame: FrameType, event: str, argument: Any) -> None:
        """Give a new thread its own counters and profiling hook."""
        threads.append(ThreadCounts(int(match[1])))
        sys.setprofile(threads[-1].on_event)

    threading.setprofile(on_first_event)
    sys.setprofile(on_first_event)
    sys.exit(serve.main([config, "--log-level", "ERROR"], DeterministicClock(pages=pages)))


if __name__ == "__main__":
    main(sys.argv[-1], pages="--for-pages" in sys.argv)
