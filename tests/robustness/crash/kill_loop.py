"""Kills a real server repeatedly at random moments under load, and checks that no acknowledged write is lost.

Usage::

    python -m tests.robustness.crash.kill_loop --kills 200 --seed 7

A few writers, each with its own session, pipeline writes to a server process on a real disk. The process gets
SIGKILL and is restarted, and is sometimes killed again during recovery. After each start, every writer
resumes its session and compares its subtree with its `model`. The test also checks that:

- the server serves within `SERVING_SECONDS`;
- sessions and their ephemeral znodes survive;
- zxids increase across restarts and connections.

``snapCount`` varies between starts, so that kills also hit log rolls and snapshots. Most runs of the server
are too short to complete a snapshot. Every tenth one therefore lasts until it has, so that kills also hit
purges, and later starts recover from a snapshot.

The seed determines the writes and the number of them before each kill, but not the timing. The exit status is
1 on a violation. With ``COORD_TEST_ZOOKEEPER=1``, the test runs against Apache ZooKeeper.
"""

from __future__ import annotations

import argparse
import random
import re
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from coord.wire.frames import pack_frame
from coord.wire.records import ConnectReply, Op, RequestHeader, StatReply
from tests.robustness.crash.model import KEYS, Model, Write, Writes, read_subtree
from tests.support.rawclient import Closed, RawClient
from tests.support.servers import Implementation, ServerProcess, chosen_implementation
from tests.support.waiting import wait_until

SERVING_SECONDS = 2.0
"""The limit for coord on an otherwise idle machine. ZooKeeper's JVM gets longer."""
SNAP_COUNTS = (50, 300, 2_000, 100_000)
STARTS_PER_SNAPSHOT = 10
SESSION_MS = 40_000


class Violation(Exception):
    """The server has violated a guarantee."""


@dataclass
class Tally:
    """The counters that all writers of a run share. `lock` protects them."""

    acknowledged: int = 0
    undecided_done: int = 0
    undecided: int = 0
    highest_zxid: int = 0
    violations: list[str] = field(default_factory=list)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def acknowledge(self, zxid: int) -> None:
        with self.lock:
            self.acknowledged += 1
            self.highest_zxid = max(self.highest_zxid, zxid)


class Writer:
    """A client with one session and one subtree."""

    def __init__(self, number: int, seed: int, tally: Tally) -> None:
        self.rng = random.Random(seed * 1000 + number)
        self.writes = Writes(self.rng)
        self.tally = tally
        self.known = Model(f"/writer{number}")
        self.pending: list[Write] = []
        self.session: ConnectReply | None = None
        self.zk: RawClient | None = None
        self.zxid = 0

    def begin(self, port: int) -> None:
        """Open the session and create the subtree."""
        zk = self.zk = RawClient.open(port, SESSION_MS)
        self.session = zk.session
        root = self.known.root
        for path, flags in ((root, 0), (self.known.queue, 0), (f"{root}/alive", 1)):
            self._check(zk.create(path, flags=flags).err == 0, f"cannot create {path}")
        self.known.changes[root] = 2
        for number in range(KEYS):
            path = f"{root}/key{number}"
            self._check(zk.create(path).err == 0, f"cannot create {path}")
            self.known.create(path, b"")
        self.zxid = zk.last_zxid

    def resume(self, port: int) -> None:
        """After a restart, check that the session has survived and that the subtree matches the model."""
        assert self.session is not None
        zk = self.zk = RawClient.open(port, SESSION_MS, self.session, self.zxid)
        self._check(zk.session.session_id == self.session.session_id, "the session is gone")
        root = self.known.root
        alive = zk.exists(f"{root}/alive")
        self._check(alive.err == 0, "the ephemeral is gone")
        owner = StatReply.from_bytes(alive.body).stat.ephemeral_owner
        self._check(owner == self.session.session_id, "the ephemeral has another owner")
        self._check(zk.last_zxid >= self.zxid, f"zxid {zk.last_zxid:#x} after {self.zxid:#x}")
        state, before = read_subtree(zk, root), self.known.copy()
        done = self.known.catch_up(state, self.pending)
        if done < 0:
            raise Violation(self._explain(before, state))
        with self.tally.lock:
            self.tally.undecided += len(self.pending)
            self.tally.undecided_done += done
        self.pending = []

    def run(self) -> None:
        """Write until the connection ends."""
        try:
            while True:
                self._write_some()
        except TimeoutError:
            self._report(Violation("no answer"))
        except (Closed, OSError):
            pass
        except Violation as error:
            self._report(error)
        finally:
            assert self.zk is not None
            self.zk.close()

    def _write_some(self) -> None:
        assert self.zk is not None
        expected, frames = self.known.copy(), []
        for xid in range(1, self.rng.choice((1, 2, 8, 32)) + 1):
            write = self.writes.next(expected)
            write.change(expected)
            self.pending.append(write)
            frames.append(pack_frame(RequestHeader(xid, write.op).encode() + write.body))
        self.zk.send_bytes(b"".join(frames))
        for xid in range(1, len(frames) + 1):
            reply, write = self.zk.receive(), self.pending[0]
            self._check(reply.xid == xid, f"reply {reply.xid} instead of {xid}")
            self._check(write.fits(reply), f"{write.name}: {reply}")
            self._check(reply.zxid > self.zxid, f"zxid {reply.zxid:#x} after {self.zxid:#x}")
            self.zxid = reply.zxid
            write.change(self.known)
            del self.pending[0]
            self.tally.acknowledge(reply.zxid)

    def close_session(self) -> None:
        """Close the session."""
        assert self.zk is not None
        self._check(self.zk.ask(Op.CLOSE_SESSION).err == 0, "closeSession failed")
        self.zk.close()

    def _check(self, condition: bool, what: str) -> None:
        if not condition:
            raise Violation(f"{self.known.root}: {what}")

    def _report(self, error: Violation) -> None:
        with self.tally.lock:
            self.tally.violations.append(str(error))

    def _explain(self, before: Model, state: Model) -> str:
        different = [
            f"  {path}: known {before.nodes.get(path)}, found {state.nodes.get(path)}"
            for path in sorted(before.nodes.keys() | state.nodes.keys())
            if before.nodes.get(path) != state.nodes.get(path)
        ]
        lines = [
            f"{self.known.root}: none of the {len(self.pending)} writes in flight explains the subtree",
            *different,
            f"  creates and deletes: known {dict(before.changes)}, found {dict(state.changes)}",
            "  in flight: " + ", ".join(write.name for write in self.pending),
        ]
        return "\n".join(lines)


def in_parallel(functions: Sequence[Callable[[], None]], tally: Tally) -> None:
    """Call each function in its own thread, wait for all, and record their errors in `tally`."""

    def call(function: Callable[[], None]) -> None:
        try:
            function()
        except (Violation, Closed, OSError) as error:
            with tally.lock:
                tally.violations.append(f"{type(error).__name__} {error}")

    threads = [threading.Thread(target=call, args=(function,)) for function in functions]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


class KillLoop:
    def __init__(self, directory: Path, seed: int, writers: int = 4, limit: float = SERVING_SECONDS) -> None:
        self.rng = random.Random(seed)
        self.directory = directory
        self.server = ServerProcess(directory, {"autopurge.snapRetainCount": "3"}, forked=False)
        self.tally = Tally()
        self.writers = [Writer(number, seed, self.tally) for number in range(writers)]
        self.starts: list[float] = []
        self.kills = 0
        self.limit = limit if chosen_implementation() is Implementation.COORD else 20.0

    def run(self, kills: int, progress: Callable[[str], None]) -> None:
        """Raises `Violation` at the first violated guarantee."""
        try:
            self._start()
            in_parallel([partial(writer.begin, self.server.port) for writer in self.writers], self.tally)
            while self.kills < kills:
                self._round()
                if self.kills % 10 == 0:
                    progress(self.summary())
            for writer in self.writers:
                writer.close_session()
        finally:
            self.server.kill()

    def _round(self) -> None:
        """Generate load, kill the server, restart it and check the data."""
        self._raise_violations()
        before, old_snapshots = self.tally.highest_zxid, self._snapshots()
        threads = [threading.Thread(target=writer.run) for writer in self.writers]
        for thread in threads:
            thread.start()
        enough = self.tally.acknowledged + self.rng.choice((20, 200, 1_000))
        wait_until(
            lambda: self.tally.acknowledged >= enough or not all(thread.is_alive() for thread in threads),
            f"{enough} writes are acknowledged",
            interval=0.001,
        )
        if len(self.starts) % STARTS_PER_SNAPSHOT == 0:
            wait_until(lambda: self._snapshots() - old_snapshots or self.tally.violations, "a new snapshot")
            time.sleep(self.rng.uniform(0.0, 0.3))  # the purge follows once the snapshot has been read back
        time.sleep(self.rng.uniform(0.0, 0.02))
        self._kill()
        for thread in threads:
            thread.join()
        self._raise_violations()
        while self.rng.random() < 0.15:
            self.server.spawn()
            time.sleep(self.rng.uniform(0.0, 0.5))
            self._kill()
        self._start()
        in_parallel([partial(writer.resume, self.server.port) for writer in self.writers], self.tally)
        self._raise_violations()
        if self.tally.highest_zxid < before:
            raise Violation(f"zxid {self.tally.highest_zxid:#x} after {before:#x}")

    def _snapshots(self) -> set[Path]:
        files = self.directory.rglob("snapshot.*")
        return {file for file in files if re.fullmatch(r"snapshot\.[0-9a-f]+", file.name)}

    def _start(self) -> None:
        must_snapshot = (len(self.starts) + 1) % STARTS_PER_SNAPSHOT == 0
        snap_count = self.rng.choice(SNAP_COUNTS[:2] if must_snapshot else SNAP_COUNTS)
        self.server.config["snapCount"] = str(snap_count)
        self.server.start()
        self.starts.append(self.server.started_in)
        if self.server.started_in > self.limit:
            raise Violation(f"serving only after {self.server.started_in:.2f} s")

    def _kill(self) -> None:
        status = self.server.kill()
        self.kills += 1
        if status != -9:
            raise Violation(f"the server had ended by itself, status {status}:\n{self.server.tail()}")

    def _raise_violations(self) -> None:
        if self.tally.violations:
            raise Violation("\n".join(self.tally.violations))

    def summary(self) -> str:
        tally = self.tally
        return (
            f"{self.kills:4} kills: {tally.acknowledged} writes acknowledged, none lost; "
            f"{tally.undecided} were in flight, {tally.undecided_done} of them done; "
            f"serving after {statistics.median(self.starts):.2f} s (median), {max(self.starts):.2f} s (worst)"
        )


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--kills", type=int, default=200)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1_000_000))
    parser.add_argument("--writers", type=int, default=4)
    parser.add_argument(
        "--directory", type=Path, help="keep the server's files here (default: a temporary one)"
    )
    parser.add_argument("--limit", type=float, default=SERVING_SECONDS, help="seconds until it must serve")
    options = parser.parse_args(argv)
    print(f"{chosen_implementation().value}: {options.kills} kills, --seed {options.seed}", flush=True)
    with tempfile.TemporaryDirectory() as temporary:
        directory = options.directory or Path(temporary)
        loop = KillLoop(directory, options.seed, options.writers, options.limit)
        try:
            loop.run(options.kills, lambda line: print(line, flush=True))
        except (Violation, RuntimeError) as error:
            print(f"WRONG after {loop.kills} kills (--seed {options.seed}):\n{error}", flush=True)
            print(f"the server's last lines:\n{loop.server.tail()}", flush=True)
            return 1
        print(f"passed\n{loop.summary()}" if loop.kills % 10 else "passed")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
