"""Live migration from a ZooKeeper on the same host (``coord serve --take-over``).

All slow work is done while ZooKeeper is still serving: coord reads ZooKeeper's files, writes its own snapshot
to a staging directory, and tails ZooKeeper's log on disk. When ZooKeeper exits, the changes since the
snapshot become the first entry of coord's log. The downtime is thus independent of the number of znodes.
"""

from __future__ import annotations

import errno
import glob
import logging
import os
import select
import socket
import time
from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from coord.config import Config
from coord.config.java_options import advice_for_missing_option
from coord.internal.listening import is_wildcard
from coord.internal.logs import fields
from coord.operating.takeover.coord_files import (
    IF_ALREADY_MIGRATED,
    CannotTakeOver,
    StagedDirectories,
    is_already_taken_over,
    reserve_directories,
)
from coord.operating.takeover.preflight import (
    Problem,
    client_addresses,
    member_addresses,
    report,
    startup_problems,
)
from coord.operating.takeover.sasl_options import sasl_problems
from coord.operating.takeover.zookeeper_files import FileHistory, IncompleteFiles, find_files, open_history
from coord.server.garbage_collector import tuned_collector
from coord.state.machine import Machine
from coord.storage.files import StorageDamaged

log = logging.getLogger("coord.server")

TAIL_INTERVAL_MS: Final = 200

_WRITE_ONCE: Final = "write to it once, for example by creating and deleting a znode"


def take_over(config: Config) -> Machine | None:
    """Block until ZooKeeper has exited, and write coord's data directories from ZooKeeper's files in the same
    dataDir and dataLogDir. Return the state of the new snapshot, or None if coord already had data.

    Raises `CannotTakeOver`, and the errors of `read_state` and `write_directories`.
    """
    if is_already_taken_over(config):
        return None
    with tuned_collector():  # This pauses the garbage collector.
        history = _open_history(config)
        processes = _find_zookeeper(config, history)
        with reserve_directories(config):
            report(_problems(config, processes))
            return _follow(config, history, processes)


def _open_history(config: Config) -> FileHistory:
    assert config.data_dir is not None
    try:
        find_files(config.data_dir, config.log_dir)
    except IncompleteFiles:  # Its advice is for `coord migrate`.
        raise CannotTakeOver(
            f"expected ZooKeeper's log in {config.log_dir}, but there is none; check dataDir and dataLogDir. "
            f"If ZooKeeper has not written yet, {_WRITE_ONCE}; {IF_ALREADY_MIGRATED}"
        ) from None
    return open_history(config.data_dir, config.log_dir)


def _find_zookeeper(config: Config, history: FileHistory) -> Collection[int]:
    """Return the ids of ZooKeeper's processes, or none if it has stopped. Raises `CannotTakeOver`."""
    processes = processes_with(history.logs)
    for host, port in client_addresses(config):
        if not processes and is_port_in_use(host, port):
            raise CannotTakeOver(
                f"port {port} is in use, but coord sees no process that has ZooKeeper's log open. If "
                f"ZooKeeper has not written since its start, {_WRITE_ONCE}. If it runs as another user, "
                "start coord as root or as that user. You can also stop ZooKeeper first"
            )
    for process in processes:
        if advice := advice_for_missing_option(config, command_line_of(process)):
            raise CannotTakeOver(
                f"ZooKeeper (process {process}) has a security option that zoo.cfg lacks, so coord "
                f"would accept clients that ZooKeeper rejects; {advice}"
            )
    return processes


def _problems(config: Config, processes: Collection[int]) -> Iterator[Problem]:
    yield from startup_problems(config)
    zookeeper_ports = set()
    for process in processes:
        yield from sasl_problems(config, process)
        zookeeper_ports |= _ports_of(process)
    for host, port in (*client_addresses(config), *member_addresses(config)):
        if port not in zookeeper_ports and is_port_in_use(host, port):
            # The other program may end with ZooKeeper, as a container's proxy does.
            text = f"coord needs port {port}, which a program other than ZooKeeper uses; stop that program"
            yield Problem(text, is_certain=False)


def _follow(config: Config, history: FileHistory, processes: Collection[int]) -> Machine:
    """Stage the directories, follow ZooKeeper's log until its processes have exited, and take over."""
    staged = StagedDirectories(config, history, resume=config.is_ensemble)
    if config.is_ensemble:
        print(
            "To prepare the other members, run this on each of them while ZooKeeper is still "
            f"serving:\n  coord migrate {config.data_dir} zoo.cfg --until 0x{staged.zxid:x} --token "
            f"{staged.token}",
            flush=True,
        )
    if processes:
        log.info("following ZooKeeper until it stops", extra=fields(process=min(processes)))
    for _ in until_exited(processes, TAIL_INTERVAL_MS):
        with suppress(StorageDamaged):  # The last entry may be incomplete. The final read decides.
            history.catch_up()
        if staged.is_stale:  # Many znodes have changed since the staged snapshot.
            staged.write()
    history.catch_up()
    return staged.finish()


# -- ZooKeeper's process -------------------------------------------------------------------------------

CONNECT_SECONDS: Final = 1.0
_ADDRESS_COLUMN: Final = 1  # in /proc/net/tcp
_INODE_COLUMN: Final = 9


def processes_with(files: Iterable[Path]) -> dict[int, Path]:
    """Return, by pid, which of the files each process has open. This works only on Linux, and only for
    processes of the same user unless this process runs as root."""
    names = {str(path.resolve()): path for path in files}
    holders: dict[int, Path] = {}
    # Unlike Python 3.11's `Path.glob`, `iglob` skips a process that exits during the search.
    for link in map(Path, glob.iglob("/proc/[0-9]*/fd/*")):
        with suppress(OSError):
            if (name := os.readlink(link)) in names:
                holders[int(link.parts[2])] = names[name]
    return holders


def command_line_of(process: int) -> str:
    """Return the command line of a process with spaces between the arguments, or "" if it has exited."""
    with suppress(OSError):
        return Path(f"/proc/{process}/cmdline").read_text(errors="replace").replace("\0", " ")
    return ""


def _ports_of(process: int) -> set[int]:
    """Return the local ports of the process's TCP sockets."""
    files = set()
    for link in glob.iglob(f"/proc/{process}/fd/*"):
        with suppress(OSError):
            files.add(os.readlink(link))
    ports = set()
    for table in ("tcp", "tcp6"):
        with suppress(OSError):
            for row in map(str.split, Path(f"/proc/{process}/net/{table}").read_text().splitlines()):
                if f"socket:[{row[_INODE_COLUMN]}]" in files:
                    ports.add(int(row[_ADDRESS_COLUMN].partition(":")[2], 16))
    return ports


def is_port_in_use(host: str, port: int) -> bool:
    """Return whether a process of any user listens on the port. A negative port is disabled."""
    try:
        socket.create_server((host, max(port, 0))).close()
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    if port <= 0:
        return False
    # macOS allows the bind if the other process listens on a different address, such as the wildcard address.
    address = "localhost" if is_wildcard(host) else host
    try:
        socket.create_connection((address, port), CONNECT_SECONDS).close()
    except OSError:
        return False
    return True


def _is_running(process: int) -> bool:
    """Return whether the process has a thread that is not a zombie."""
    try:
        state = Path(f"/proc/{process}/stat").read_bytes().rpartition(b")")[2].split()[0]
        return state != b"Z" or len(os.listdir(f"/proc/{process}/task")) > 1
    except (FileNotFoundError, ProcessLookupError):
        return False


def until_exited(processes: Iterable[int], pause_ms: int) -> Iterator[None]:
    """Yield every `pause_ms` while any of the processes is running, and return as soon as all have exited."""
    if not hasattr(os, "pidfd_open"):
        # conda-forge's builds of Python lack it. Polling notices the end up to one pause later.
        for process in processes:
            while _is_running(process):
                yield
                time.sleep(pause_ms / 1000)
        return
    with ExitStack() as stack:
        poller = select.poll()
        running = set()
        for process in processes:
            with suppress(ProcessLookupError):
                fd = os.pidfd_open(process)
                stack.callback(os.close, fd)
                poller.register(fd, select.POLLIN)
                running.add(fd)
        while running:
            exited = poller.poll(pause_ms)
            for fd, _ in exited:
                poller.unregister(fd)
                running.discard(fd)
            if not exited:
                yield
