"""The offline commands that the sweep interrupts. Each constructor prepares the host for its command."""

from __future__ import annotations

import errno
import shutil
import sys
from collections.abc import Sequence
from itertools import islice
from pathlib import Path

from coord.errors import CoordError
from coord.operating.backups.archive_reader import find_files, replay
from coord.operating.takeover.coord_files import StagedDirectories, is_already_taken_over, new_token
from coord.operating.takeover.zookeeper_files import open_history, read_state
from coord.server.startup.recovery import recover
from coord.storage import snapshots
from coord.storage.log import Log
from coord.storage.unfinished import CommandInterrupted
from coord.storage.zookeeper import snapshot as zookeeper_snapshot
from coord.wire.log_entry import Batch
from coord.wire.records import CreateRequest, Op
from tests.robustness.file_faults.children import Child, Program
from tests.robustness.file_faults.commands import Scenario, coord, require_success
from tests.robustness.file_faults.faults import Fault
from tests.robustness.file_faults.hosts import Host, Znodes, contents_of, znodes_of
from tests.robustness.file_faults.interception import Observer
from tests.robustness.file_faults.servers import configure_server, write_history
from tests.support.rawclient import OPEN
from tests.unit.operating.backups import MEMBERS, a_backup
from tests.unit.state.applier import Applier

ZNODES: Znodes = {"/first": b"1", "/second": b"2"}
SNAPSHOT = "snapshot." + "?" * 16
"""Matches the name of a complete snapshot, but not that of a temporary file."""


class DiskScenario(Scenario):
    """A command that is to leave the `expected` znodes on the host's disk."""

    def __init__(self, host: Host, command: Program, expected: Znodes, sources: Sequence[Path] = ()) -> None:
        super().__init__(host, command, sources, refusal=f"{host.data}/coord already contains data")
        self._expected = expected
        self._initial_contents = contents_of(host.root)

    def check_interrupted(self) -> None:
        """Once the command has begun to write, a server refuses the disk or has all znodes."""
        if contents_of(self.host.root) == self._initial_contents:
            return
        coord_dir = self.host.data / "coord"
        outcome = self._start_server()
        if isinstance(outcome, CommandInterrupted):
            assert f"{coord_dir}/unfinished" in str(outcome), f"expected the directory in: {outcome}"
            assert "run that command again" in str(outcome), f"expected the remedy in: {outcome}"
        elif any(coord_dir.glob(f"unfinished/{SNAPSHOT}")):
            raise AssertionError(f"expected CommandInterrupted, but a server's start gives {outcome!r}")
        elif isinstance(outcome, CoordError):  # For example, a takeover has left its staged directories.
            assert not any(coord_dir.glob(f"*/{SNAPSHOT}")), f"expected a usable disk, but got {outcome!r}"
        else:
            assert outcome == self._expected, f"expected a refusal or all znodes, but a server has {outcome}"

    def check_complete(self) -> None:
        served = self.host.served_znodes()
        assert served == self._expected, f"expected {self._expected}, but a server has {served}"

    def _start_server(self) -> Znodes | CoordError:
        """Return the znodes with which a server would start, or its refusal."""
        with self.host.undoing_changes():
            try:
                return self.host.served_znodes()
            except CoordError as refusal:
                return refusal


# -- restore ----------------------------------------------------------------------------------------------


class RestoreFromBackup(DiskScenario):
    def __init__(self, host: Host) -> None:
        backup = host.root / "backup"
        write_backup(backup)
        super().__init__(host, coord("restore", backup, host.zoo_cfg), ZNODES, [backup])


class RestoreFromDirectory(DiskScenario):
    def __init__(self, host: Host) -> None:
        source = Host(host.root / "source")
        configure_server(source)
        written = write_history(source).acknowledged
        super().__init__(host, coord("restore", source.data, host.zoo_cfg), written, [source.root])


class RestoreFromArchive(DiskScenario):
    """The option --until excludes the last archived write."""

    def __init__(self, host: Host) -> None:
        source = Host(host.root / "source")
        configure_server(source)
        archive = source.root / "archive"
        source.configure(f"archiveDir={archive}")
        server = write_history(source)
        last_archived = replay(find_files(archive))[0].zxid
        kept = [zxid for zxid in server.zxids if zxid < last_archived]
        expected = dict(islice(server.acknowledged.items(), len(kept)))
        command = coord("restore", archive, host.zoo_cfg, "--until", hex(kept[-1]))
        super().__init__(host, command, expected, [source.root])


def write_backup(path: Path) -> None:
    state = Applier(zxid=5 << 32)
    for znode, data in ZNODES.items():
        state.create(znode, data)
    a_backup(path, state)


# -- salvage ----------------------------------------------------------------------------------------------


class Salvage(DiskScenario):
    def __init__(self, host: Host) -> None:
        self._last_zxid = write_snapshot_and_log(host)
        if host.is_member:
            (host.root / "zoo.cfg.members").write_text(f"{MEMBERS}version=900000001\n")
        super().__init__(host, coord("salvage", host.zoo_cfg, "--write"), ZNODES)

    def check_success(self, child: Child, observer: Observer) -> None:
        """The purpose of a salvage is to continue without an unreadable file, but it must report the loss."""
        has_io_error = isinstance(observer, Fault) and observer.failure.code == errno.EIO
        if has_io_error and f"lost: {self.host.root}/" in child.stdout:
            self._check_vote_and_old_files()
        else:
            self.check_complete()

    def check_complete(self) -> None:
        super().check_complete()
        self._check_vote_and_old_files()

    def _check_vote_and_old_files(self) -> None:
        with recover(self.host.config) as recovered:
            assert recovered.peer.quorum.voters == {1}, "expected the server to be the only voter"
            assert not recovered.peer.epochs.recovering, "expected the server to have its vote"
        old = self.host.data / "coord/salvaged-1"
        if not (old / "log").exists():
            shutil.copytree(self.host.config.log_dir / "coord/salvaged-1/log", old / "log")
        assert replay(find_files(old))[0].zxid == self._last_zxid, "expected the old files to be complete"


def write_snapshot_and_log(host: Host) -> int:
    """Put the first of `ZNODES` into a snapshot, and the second only into the log. Return the last zxid."""
    with recover(host.config):
        pass
    state = Applier(zxid=5 << 32)
    state.create("/first", ZNODES["/first"])
    machine = state.machine
    snapshots.save(host.data / "coord/snapshots", machine.zxid, machine.digest, machine.snapshot())
    session_id = next(iter(machine.sessions.timeouts))
    request = CreateRequest("/second", ZNODES["/second"], OPEN, 0).encode()
    batch = Batch(machine.zxid + 1, 0, [(session_id, 0, Op.CREATE, (), request)])
    log = Log.open(host.config.log_dir / "coord/log", after_zxid=machine.zxid)
    log.append(batch.last_zxid, batch.last_zxid, batch.encode())
    log.close()
    return batch.last_zxid


# -- from ZooKeeper ---------------------------------------------------------------------------------------


class Migration(DiskScenario):
    def __init__(self, host: Host) -> None:
        sources = write_zookeeper_files(host)
        super().__init__(host, coord("migrate", host.data, host.zoo_cfg), ZNODES, sources)


class Seeding(DiskScenario):
    def __init__(self, host: Host) -> None:
        sources = write_zookeeper_files(host)
        machine = read_state(*sources).machine
        options = ["--until", hex(machine.zxid), "--token", new_token(machine)]
        super().__init__(host, coord("migrate", host.data, host.zoo_cfg, *options), ZNODES, sources)

    def check_complete(self) -> None:
        super().check_complete()
        with recover(self.host.config) as recovered:
            assert recovered.peer.epochs.seeded, "expected the member to be seeded"


class LocalTakeover(DiskScenario):
    def __init__(self, host: Host) -> None:
        sources = write_zookeeper_files(host)
        super().__init__(host, self._take_over, ZNODES, sources)

    def check_complete(self) -> None:
        super().check_complete()
        leftovers = [*self.host.root.glob("*/coord-prepared"), *self.host.root.glob("*/coord/token")]
        assert not leftovers, f"expected no staged files, but found {leftovers}"

    def _take_over(self) -> int:
        """Run the steps of ``coord serve --take-over`` that change the disk, without starting a server."""
        try:
            config = self.host.config
            if not is_already_taken_over(config):
                history = open_history(self.host.data, config.log_dir)
                staged = StagedDirectories(config, history, resume=self.host.is_member)
                assert staged.token
                staged.finish()
        except (CoordError, OSError) as error:  # `coord serve` reports both in one line.
            print(error, file=sys.stderr)
            return 1
        return 0


def write_zookeeper_files(host: Host) -> list[Path]:
    """Give the host ZooKeeper's snapshot of `ZNODES` and an empty log. Return their directories."""
    source = Host(host.root.with_name("source"))
    require_success(RestoreFromBackup(source).command)
    require_success(coord("migrate", source.zoo_cfg, "--to-zookeeper", host.data))
    logs = host.config.log_dir / "version-2"
    logs.mkdir(exist_ok=True)
    (logs / "log.1").touch()
    return [host.data / "version-2", logs]


# -- to ZooKeeper -----------------------------------------------------------------------------------------


class MigrationToZooKeeper(Scenario):
    def __init__(self, host: Host) -> None:
        configure_server(host)
        self._expected = write_history(host).acknowledged
        self._target = host.root / "back/version-2"
        command = coord("migrate", host.zoo_cfg, "--to-zookeeper", self._target.parent)
        super().__init__(host, command, [host.data], refusal=f"{self._target} already contains data")

    def check_interrupted(self) -> None:
        if self._snapshots():
            self.check_complete()

    def check_complete(self) -> None:
        (snapshot,) = self._snapshots()
        written = znodes_of(read_state(snapshot).machine)
        assert written == self._expected, f"expected {self._expected}, but ZooKeeper would have {written}"

    def _snapshots(self) -> list[Path]:
        return [path for path in self._target.glob("*") if zookeeper_snapshot.NAME.fullmatch(path.name)]
