"""An offline command may fail or be killed at any file operation. A server never starts from the partial
result, and the repeated command gives the right one, or names the directory that has the data."""

from __future__ import annotations

import errno
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path

import pytest

from coord.__main__ import main
from coord.config import Config
from coord.config.loading import load_config
from coord.errors import CoordError
from coord.operating.backups.archive_reader import find_files, replay
from coord.operating.takeover.coord_files import StagedDirectories, is_already_taken_over, new_token
from coord.operating.takeover.zookeeper_files import open_history, read_state
from coord.server.disk.recovery import recover
from coord.state.machine import Machine
from coord.storage import snapshots
from coord.storage.log import Log
from coord.storage.unfinished import CommandInterrupted, is_unfinished
from coord.storage.zookeeper import snapshot as zookeeper_snapshot
from coord.wire.log_entry import Batch
from coord.wire.records import ACL, CreateRequest, Id, Op, Perms
from tests.unit.operating.backups import MEMBERS, a_backup
from tests.unit.operating.test_rollback import clock  # noqa: F401 (a fixture)
from tests.unit.state.applier import Applier
from tests.unit.storage.crashes import Crashes
from tests.unit.storage.test_formats import state_of

pytestmark = pytest.mark.usefixtures("clock")

FILE_OPERATIONS = ("open", "mkdir", "rmdir", "rename", "unlink", "pwrite", "ftruncate", "fsync", "fdatasync")
PATHS = {"/first", "/second"}


@dataclass
class Site:
    """One machine, on which a command is to produce a disk with the znodes `PATHS`."""

    root: Path
    is_member: bool
    command: Callable[[], int] = int
    check: Callable[[], None] = lambda: None
    """The scenario's own checks of the final result."""
    may_start_before: bool = False
    """Whether the disk is usable before the command has run."""
    data: Path = field(init=False)

    def __post_init__(self) -> None:
        self.data = self.root / "data"

    def configure(self, *, has_log_volume: bool) -> None:
        self.data.mkdir(parents=True)
        (self.root / "logs").mkdir()
        (self.data / "myid").write_text("1")
        lines = [f"dataDir={self.data}", "clientPort=0", MEMBERS.replace(";1", "") * self.is_member]
        lines += [f"dataLogDir={self.root}/logs"] * has_log_volume
        Path(self.zoo_cfg).write_text("\n".join(lines))

    @property
    def zoo_cfg(self) -> str:
        return str(self.root / "zoo.cfg")

    @property
    def config(self) -> Config:
        return load_config(Path(self.zoo_cfg), lambda note: None)

    def replace_with(self, image: Path) -> None:
        shutil.rmtree(self.root)
        shutil.copytree(image, self.root)

    def served_paths(self) -> set[str]:
        with recover(self.config) as recovered:
            return PATHS & state_of(recovered).tree.nodes.keys()


def a_state() -> Applier:
    state = Applier(zxid=5 << 32)
    for path in sorted(PATHS):
        state.create(path)
    return state


def write_zookeeper_files(site: Site) -> Machine:
    """Give the site ZooKeeper's snapshot and an empty log. Return their state."""
    source = site.root.parent / "source"
    source.mkdir()
    a_backup(source / "backup", a_state())
    (source / "zoo.cfg").write_text(f"dataDir={source}\nclientPort=0\n")
    assert main(["restore", str(source / "backup"), str(source / "zoo.cfg")]) == 0
    assert main(["migrate", str(source / "zoo.cfg"), "--to-zookeeper", str(site.data)]) == 0
    logs = site.config.log_dir / "version-2"
    logs.mkdir(exist_ok=True)
    (logs / "log.1").touch()
    return read_state(site.data, logs).machine


def salvage(site: Site) -> None:
    """One znode is in the snapshot, and the other one only in the log."""
    with recover(site.config):
        pass
    state = Applier(zxid=5 << 32)
    state.create("/first")
    machine, log_dir = state.machine, site.config.log_dir / "coord"
    snapshots.save(site.data / "coord/snapshots", machine.zxid, machine.digest, machine.snapshot())
    request = CreateRequest("/second", b"", [ACL(Perms.ALL, Id("world", "anyone"))], 0).encode()
    batch = Batch(machine.zxid + 1, 0, [(next(iter(machine.sessions.timeouts)), 0, Op.CREATE, (), request)])
    journal = Log.open(log_dir / "log", after_zxid=machine.zxid)
    journal.append(batch.last_zxid, batch.last_zxid, batch.encode())
    journal.close()
    if site.is_member:
        (site.root / "zoo.cfg.members").write_text(f"{MEMBERS}version=900000001\n")

    def check() -> None:
        with recover(site.config) as recovered:
            assert recovered.peer.quorum.voters == {1}
            assert not recovered.peer.epochs.recovering
        old = site.data / "coord/salvaged-1"
        if not (old / "log").exists():
            shutil.copytree(log_dir / "salvaged-1/log", old / "log")
        assert replay(find_files(old))[0].zxid == batch.last_zxid, "the old files are complete"

    site.command, site.check = lambda: main(["salvage", site.zoo_cfg, "--write"]), check
    site.may_start_before = True


def restore(site: Site) -> None:
    a_backup(site.root / "backup", a_state())
    site.command = lambda: main(["restore", str(site.root / "backup"), site.zoo_cfg])


def migrate(site: Site) -> None:
    write_zookeeper_files(site)
    site.command = lambda: main(["migrate", str(site.data), site.zoo_cfg])


def seed(site: Site) -> None:
    machine = write_zookeeper_files(site)
    options = ["--until", hex(machine.zxid), "--token", new_token(machine)]

    def check() -> None:
        with recover(site.config) as recovered:
            assert recovered.peer.epochs.seeded

    site.command, site.check = lambda: main(["migrate", str(site.data), site.zoo_cfg, *options]), check


def take_over_locally(site: Site) -> None:
    write_zookeeper_files(site)

    def command() -> int:
        try:
            config = site.config
            if not is_already_taken_over(config):  # `take_over` would wait for this process to close the log.
                history = open_history(site.data, config.log_dir)
                staged = StagedDirectories(config, history, resume=site.is_member)
                assert staged.token
                staged.finish()
        except CoordError:
            return 1
        return 0

    def check() -> None:
        assert [*site.root.glob("*/coord-prepared"), *site.root.glob("*/coord/token")] == []

    site.command, site.check = command, check


@contextmanager
def failure_at(number: int) -> Iterator[list[str]]:
    """Make one file operation fail. Yield a list that then receives its name."""
    numbers, failed = count(), []

    def failing(name: str, call: Callable[..., object]) -> Callable[..., object]:
        def operation(*arguments: object, **options: object) -> object:
            if next(numbers) == number:
                failed.append(name)
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return call(*arguments, **options)

        return operation

    with pytest.MonkeyPatch.context() as patch:
        for name in FILE_OPERATIONS:
            if name == "fdatasync" and not hasattr(os, name):  # macOS lacks it.
                continue
            patch.setattr(os, name, failing(name, getattr(os, name)))
        yield failed


def after_each_failure(site: Site) -> Iterator[bool]:
    """Leave the site as each failure does. Yield whether the command has reported success."""
    before = shutil.copytree(site.root, site.root.with_name("before"))
    for number in count():
        site.replace_with(before)
        with failure_at(number) as failed:
            status = site.command()
        if not failed:
            assert number > 10
            return
        yield status == 0


class AtomicRenames(Crashes):
    """A directory that has moved is never in both of its parents, as on any journaling file system."""

    def _synced(self, inode: int, fd: int) -> None:
        super()._synced(inode, fd)
        children = set(self._names.get(inode, {}).values())
        for parent, names in self._names.items():
            if parent != inode:
                self._names[parent] = {name: child for name, child in names.items() if child not in children}


def after_each_crash(site: Site) -> Iterator[bool]:
    """Leave the site as each kill and each power failure does."""
    with AtomicRenames(site.root, site.root.with_name("images")) as crashes:
        assert site.command() == 0
    assert len(crashes.images) > 4
    for image in crashes.images:
        site.replace_with(image)
        yield False


def check_that_no_part_is_served(site: Site) -> None:
    """Start a server on the interrupted disk, and then undo that."""
    image = shutil.copytree(site.root, site.root.with_name("interrupted"))
    has_begun = any(site.root.glob("data/coord/*/snapshot.????????????????"))
    if is_unfinished(site.data / "coord"):
        with pytest.raises(CommandInterrupted, match=f"{site.data}/coord/unfinished; run that command again"):
            site.served_paths()
    elif site.may_start_before or has_begun:
        assert site.served_paths() == PATHS
    site.replace_with(image)
    shutil.rmtree(image)


def case(scenario: Callable[[Site], None], is_member: bool, has_log_volume: bool, tier: str) -> object:
    name = f"{scenario.__name__}-{'member' if is_member else 'standalone'}{'-two-volumes' * has_log_volume}"
    return pytest.param(scenario, is_member, has_log_volume, id=name, marks=getattr(pytest.mark, tier))


@pytest.mark.parametrize("interruptions", [after_each_failure, after_each_crash])
@pytest.mark.parametrize(
    ("scenario", "is_member", "has_log_volume"),
    [
        case(salvage, True, True, "slow"),
        case(salvage, False, False, "nightly"),
        case(restore, True, True, "nightly"),
        case(restore, False, False, "nightly"),
        case(migrate, True, True, "nightly"),
        case(migrate, False, False, "nightly"),
        case(seed, True, False, "nightly"),
        case(seed, True, True, "nightly"),
        case(take_over_locally, True, True, "slow"),
        case(take_over_locally, False, False, "nightly"),
        case(take_over_locally, False, True, "nightly"),
    ],
)
def test_a_command_can_be_repeated(
    scenario: Callable[[Site], None],
    is_member: bool,
    has_log_volume: bool,
    interruptions: Callable[[Site], Iterator[bool]],
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    site = Site(tmp_path / "site", is_member)
    site.configure(has_log_volume=has_log_volume)
    scenario(site)
    for has_succeeded in interruptions(site):
        check_that_no_part_is_served(site)
        capsys.readouterr()
        if not has_succeeded and site.command() != 0:  # The first run had already committed its result.
            assert f"{site.data}/coord already contains data" in capsys.readouterr().err
        assert site.served_paths() == PATHS
        site.check()


@pytest.mark.slow
@pytest.mark.parametrize("interruptions", [after_each_failure, after_each_crash])
def test_an_export_can_be_repeated(
    interruptions: Callable[[Site], Iterator[bool]], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    site = Site(tmp_path / "site", is_member=False)
    site.configure(has_log_volume=False)
    restore(site)
    assert site.command() == 0
    target = site.root / "back/version-2"
    site.command = lambda: main(["migrate", site.zoo_cfg, "--to-zookeeper", str(target.parent)])
    for has_succeeded in interruptions(site):
        capsys.readouterr()
        if not has_succeeded and site.command() != 0:
            assert f"{target} already contains data" in capsys.readouterr().err
        (snapshot,) = [path for path in target.iterdir() if zookeeper_snapshot.NAME.fullmatch(path.name)]
        assert read_state(snapshot).machine.tree.nodes.keys() >= PATHS


def interrupted_salvage(directory: Path) -> Site:
    site = Site(directory / "site", is_member=False)
    site.configure(has_log_volume=False)
    salvage(site)
    next(True for _ in after_each_failure(site) if (site.data / "coord/salvaged-1/snapshots").exists())
    assert is_unfinished(site.data / "coord")
    return site


@pytest.mark.slow
def test_an_unfinished_disk_is_neither_a_source_nor_a_target(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    site = interrupted_salvage(tmp_path)
    (tmp_path / "other.cfg").write_text(f"dataDir={tmp_path}/other\nclientPort=0\n")
    a_backup(tmp_path / "backup")
    for command, error in (
        (["restore", str(site.data), str(tmp_path / "other.cfg")], "was interrupted"),
        (["migrate", site.zoo_cfg, "--to-zookeeper", str(tmp_path / "back")], "was interrupted"),
        (["restore", str(tmp_path / "backup"), site.zoo_cfg], "already contains data"),
    ):
        capsys.readouterr()
        assert main(command) == 1
        assert error in capsys.readouterr().err
    assert main(["salvage", site.zoo_cfg]) == 0
    assert "An earlier run was interrupted" in capsys.readouterr().out


def test_a_salvage_without_files_names_those_of_an_earlier_run(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A failed salvage of version 0.3.0 leaves the disk like this."""
    site = Site(tmp_path, is_member=False)
    site.configure(has_log_volume=False)
    salvage(site)
    old = site.data / "coord/salvaged-1"
    old.mkdir()
    for name in ("snapshots", "log"):
        (old.parent / name).rename(old / name)
    assert site.command() == 1
    assert f"an earlier salvage has moved them to {old}" in capsys.readouterr().err
    for name in ("snapshots", "log"):
        (old / name).rename(old.parent / name)
    assert site.command() == 0
    assert site.served_paths() == PATHS


def test_a_salvage_waits_for_the_log_volume(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    site = Site(tmp_path, is_member=False)
    site.configure(has_log_volume=True)
    salvage(site)
    (tmp_path / "logs").rename(tmp_path / "unmounted")
    assert site.command() == 1
    assert "mount the volume" in capsys.readouterr().err
    (tmp_path / "unmounted").rename(tmp_path / "logs")
    assert site.command() == 0
    assert site.served_paths() == PATHS


@pytest.mark.slow
def test_a_repeated_salvage_raises_tokens_and_never_lowers_them(tmp_path: Path) -> None:
    site = interrupted_salvage(tmp_path)
    for token, epoch in ((1 << 60, 1 << 28), (1 << 61, 1 << 29), (1, 1 << 29)):
        assert main(["salvage", site.zoo_cfg, "--write", "--raise-tokens-above", str(token)]) == 0
        with recover(site.config) as recovered:
            assert recovered.peer.epochs.accepted >= epoch
        assert site.served_paths() == PATHS
