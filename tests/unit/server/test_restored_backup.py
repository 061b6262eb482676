"""Other members' memory of start numbers reveals a restored disk, whose member then loses its vote."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import trio

from coord.config import Config, Member
from coord.config.membership import Membership
from coord.operating.commands import salvage
from coord.replica.members.peer_info import PeerInfo
from coord.server.startup.recovering_voter import INITIALIZE
from coord.server.startup.recovery import recover
from coord.server.startup.restored_backup import DiskRestored, StartTracker
from coord.storage import metadata_files
from coord.storage.files import StorageDamaged
from coord.storage.log import Log
from coord.wire.log_entry import Batch
from coord.wire.records import Op
from tests.unit.server.test_recovery import become

MEMBERS = {member_id: Member("127.0.0.1", 1000 + member_id, 2000 + member_id) for member_id in (1, 2, 3)}
LINES = "\n".join(f"server.{one}={member}" for one, member in MEMBERS.items())


class Running:
    def __init__(self, member: int, starts: StartTracker, blank: bool) -> None:
        self.member = member
        self.starts = starts
        self.blank = blank

    def about(self, members: str = LINES) -> PeerInfo:
        return PeerInfo(members=members, start=self.starts.start, peer_starts=self.starts.met)


def config(root: Path, member: int) -> Config:
    return Config(members=MEMBERS, my_id=member, data_dir=root / str(member))


@contextmanager
def started(root: Path, member: int) -> Iterator[Running]:
    with recover(config(root, member)) as recovered:
        assert recovered.starts is not None
        yield Running(member, recovered.starts, recovered.peer.epochs.recovering)


def handshake_between(one: Running, other: Running) -> None:
    """Run the handshake between two members, in both directions at once."""
    said = one.about(), other.about()
    trio.run(one.starts.record_peer, other.member, said[1])
    trio.run(other.starts.record_peer, one.member, said[0])


def admit(root: Path, member: int) -> None:
    """Let the member vote from now on, as a leader does."""
    become(root / str(member) / "coord", metadata_files.SavedEpochs(3, 3))


def meet(root: Path, *members: int) -> None:
    """Start these members, and run the handshakes between them."""
    first, *others = members
    with started(root, first) as one:
        for other in others:
            with started(root, other) as two:
                handshake_between(one, two)


def copy(root: Path, member: int) -> None:
    shutil.copytree(root / str(member), root / f"backup{member}")


def put_back(root: Path, member: int) -> None:
    shutil.rmtree(root / str(member))
    shutil.copytree(root / f"backup{member}", root / str(member))


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """Three members that may vote, and know each other."""
    meet(tmp_path, *MEMBERS)
    for member in MEMBERS:
        admit(tmp_path, member)
    return tmp_path


@pytest.mark.slow
def test_a_restored_disk_is_recovering_once(root: Path) -> None:
    copy(root, 2)
    meet(root, 1, 2)
    meet(root, 3, 2)
    put_back(root, 2)
    with started(root, 1) as one, started(root, 2) as two:
        assert not two.blank, "nobody has told it yet"
        with pytest.raises(DiskRestored, match="member 1 has seen a later state"):
            handshake_between(two, one)
    with started(root, 1) as one, started(root, 3) as three, started(root, 2) as two:
        assert two.blank
        handshake_between(one, two)
        admit(root, 2)
        handshake_between(three, two)  # has met only what was before
    with started(root, 2) as two, started(root, 3) as three:
        assert not two.blank
        handshake_between(three, two)


@pytest.mark.parametrize("has_data", [True, False], ids=["copy", "replacement"])
def test_only_an_outsider_without_data_counts_against_the_original(root: Path, has_data: bool) -> None:
    with started(root, 1) as one, started(root, 2) as two:
        later = PeerInfo(ensemble="e" * has_data, start=f"{int(two.starts.start, 16) + 1:x}")
        trio.run(one.starts.record_outsider, 2, later)
        assert two.starts.unknown_starts(one.starts.met, as_outsider=True)
        assert bool(two.starts.unknown_starts(one.starts.met)) != has_data


@pytest.mark.slow
def test_a_copy_of_a_running_server_is_detected(root: Path) -> None:
    with started(root, 1) as one, started(root, 2) as two:
        handshake_between(one, two)
        copy(root, 2)
        two.starts.renew()
        handshake_between(one, two)
        two.starts.renew()
    put_back(root, 2)
    with started(root, 1) as one, started(root, 2) as two, pytest.raises(DiskRestored):
        handshake_between(two, one)


@pytest.mark.slow
def test_a_disk_from_when_it_was_the_only_voter_is_recovering(root: Path) -> None:
    """Its log does not list the other members, but they introduce themselves."""
    log_of_old = Log.open(root / "2" / "coord" / "log")
    members = str(Membership({2: MEMBERS[2]}, version=1 << 32 | 1)).encode()
    batch = Batch(1 << 32 | 1, 0, [(0, 0, Op.SET_MEMBERS, (), members)], 2)
    log_of_old.append(batch.first_zxid, batch.last_zxid, batch.encode())
    log_of_old.close()
    copy(root, 2)
    meet(root, 1, 2)
    put_back(root, 2)
    with started(root, 1) as one, started(root, 2) as two, pytest.raises(DiskRestored):
        handshake_between(two, one)
    with started(root, 2) as two:
        assert two.blank


@pytest.mark.slow
def test_ordinary_starts_and_new_disks_are_accepted(root: Path) -> None:
    for _ in range(3):
        meet(root, 1, 2)
    meet(root, 3, 2)
    shutil.rmtree(root / "2")
    with started(root, 2) as two, started(root, 1) as one:
        assert two.blank
        handshake_between(one, two)
    admit(root, 2)
    meet(root, 2, 3)


@pytest.mark.slow
def test_a_member_that_crashes_before_recording_the_restore_detects_it_again(root: Path) -> None:
    copy(root, 2)
    meet(root, 1, 2)
    put_back(root, 2)
    with started(root, 1) as one, started(root, 2) as two:
        trio.run(one.starts.record_peer, 2, two.about())
    with started(root, 1) as one, started(root, 2) as two, pytest.raises(DiskRestored):
        handshake_between(two, one)


@pytest.mark.slow
@pytest.mark.parametrize("told_before", [True, False])
def test_an_operator_can_start_an_ensemble_of_restored_disks(root: Path, told_before: bool) -> None:
    """Each copy was made while the others served, so each has later starts of the others than they know."""
    for member in MEMBERS:
        copy(root, member)
        meet(root, *MEMBERS)
    for member in MEMBERS:
        put_back(root, member)
    if told_before:
        with started(root, 1) as one, started(root, 2) as two, pytest.raises(DiskRestored):
            handshake_between(one, two)
    for member in MEMBERS:
        (root / str(member) / INITIALIZE).touch()
    for _ in range(2):
        with started(root, 1) as one, started(root, 2) as two, started(root, 3) as three:
            assert not any(member.blank for member in (one, two, three))
            handshake_between(one, two)
            handshake_between(two, three)
            handshake_between(three, one)


@pytest.mark.slow
def test_a_wrong_clock_makes_a_member_recovering_at_most_once(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = time.time_ns()
    monkeypatch.setattr(time, "time_ns", lambda: now + 10**17)
    meet(root, 1, 2)
    meet(root, 3, 2)
    monkeypatch.setattr(time, "time_ns", lambda: now)
    shutil.rmtree(root / "2")
    with started(root, 1) as one, started(root, 2) as two, pytest.raises(DiskRestored):
        handshake_between(two, one)
    for other in (1, 3, 1):
        meet(root, 2, other)
    admit(root, 2)
    monkeypatch.setattr(time, "time_ns", lambda: 0)
    copy(root, 2)
    meet(root, 1, 2)
    put_back(root, 2)
    with started(root, 1) as one, started(root, 2) as two, pytest.raises(DiskRestored):
        handshake_between(two, one)


def test_a_backup_of_an_older_version_is_detected(root: Path) -> None:
    (root / "2" / "coord" / "starts").unlink()
    with started(root, 2) as two, started(root, 1) as one, pytest.raises(DiskRestored):
        handshake_between(two, one)


@pytest.mark.slow
def test_an_only_voter_continues(root: Path, caplog: pytest.LogCaptureFixture) -> None:
    copy(root, 2)
    meet(root, 1, 2)
    put_back(root, 2)
    observers = LINES.replace(str(MEMBERS[1]), f"{MEMBERS[1]}:observer").replace(
        str(MEMBERS[3]), f"{MEMBERS[3]}:observer"
    )
    with started(root, 1) as one, started(root, 2) as two:
        trio.run(two.starts.record_peer, 1, one.about(observers))
    assert "no other member votes" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("which", ["data", "log"])
def test_a_single_restored_directory_is_detected_without_other_members(tmp_path: Path, which: str) -> None:
    alone = Config(data_dir=tmp_path / "data", data_log_dir=tmp_path / "log")
    member = replace(alone, members=MEMBERS, my_id=2)
    for server in (alone, member):
        start = partial(recover, server)
        for _ in range(3):
            with start():
                become(tmp_path / "data" / "coord", metadata_files.SavedEpochs(3, 3))
        shutil.copytree(tmp_path / which, tmp_path / "backup")
        with start():
            pass
        with start():
            pass
        shutil.rmtree(tmp_path / which)
        (tmp_path / "backup").rename(tmp_path / which)
        if server is member:
            with start() as recovered:
                assert recovered.peer.epochs.recovering
        else:
            with pytest.raises(StorageDamaged, match="one of them was restored"), start():
                pass
            found = salvage.read_disk(server)
            assert "different points in time" in found.lost[0]
            if which == "data":
                salvage.write(server, found)
            else:
                (tmp_path / "data" / INITIALIZE).touch()
            for _ in range(2):
                with start():
                    pass
            shutil.rmtree(tmp_path / "data")
            shutil.rmtree(tmp_path / "log")


def test_starts_that_were_killed_halfway_are_accepted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    alone = Config(data_dir=tmp_path / "data", data_log_dir=tmp_path / "log")
    with recover(alone):
        pass
    save = metadata_files.save_starts

    def killed(directory: Path, starts: metadata_files.Starts) -> None:
        if tmp_path / "data" in directory.parents:
            raise KeyboardInterrupt
        save(directory, starts)

    with monkeypatch.context() as patch:
        patch.setattr(metadata_files, "save_starts", killed)
        for _ in range(3):
            with pytest.raises(KeyboardInterrupt), recover(alone):
                pass
    with recover(alone):
        pass
