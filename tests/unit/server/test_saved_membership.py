"""The member list outside the data directory, and when a server may bootstrap an ensemble."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from coord.__main__ import main
from coord.config import Config
from coord.config.loading import load_config
from coord.config.membership import Membership
from coord.replica.members.peer_info import PeerInfo
from coord.server.disk.writer import WriteTask, write_task
from coord.server.startup.recovering_voter import INITIALIZE
from coord.server.startup.recovery import Recovered, recover
from coord.server.startup.saved_membership import (
    MembershipMismatch,
    NewerMembership,
    check_for_newer_membership,
)
from coord.storage.files import StorageDamaged
from coord.storage.log import Log
from coord.wire.log_entry import Batch
from coord.wire.peer_messages import Proposal
from coord.wire.records import Op
from coord.zab.interfaces import Epochs, WriteBatch

LINES = {
    member_id: f"server.{member_id}=127.0.0.1:{1000 + member_id}:{2000 + member_id}"
    for member_id in (1, 2, 3, 4, 5)
}


class MemberHost:
    """A member's machine: its zoo.cfg, and its disk."""

    def __init__(self, directory: Path) -> None:
        self.file = directory / "zoo.cfg"
        self.kept = directory / "zoo.cfg.members"
        self.data = directory / "data"

    def config(self, *listed: int, me: int = 1, more: str = "") -> Config:
        self.data.mkdir(exist_ok=True)
        (self.data / "myid").write_text(str(me))
        lines = "\n".join(LINES[member_id] for member_id in listed)
        text = f"dataDir={self.data.as_posix()}\nclientPort=2181\nstandaloneEnabled=false\n{more}\n{lines}\n"
        self.file.write_text(text)
        return load_config(self.file)

    def log_change(self, config: Config, zxid: int, *members: int) -> None:
        """A leader has changed the members, and this one has acknowledged it."""
        with recover(config) as recovered:
            assert recovered.saved_membership is not None
            journal = Log.open(self.data / "coord" / "log")
            listed = "\n".join([*(LINES[member_id] for member_id in members), f"version={zxid:x}"])
            text = str(Membership.from_text(listed))
            batch = Batch(zxid, 0, [(0, 0, int(Op.SET_MEMBERS), (), text.encode())], 2)
            epoch = zxid >> 32
            work = WriteBatch(
                1, proposals=[Proposal(zxid, zxid, batch.encode())], epochs=Epochs(epoch, epoch)
            )
            work.members = text
            write_task(journal, self.data / "coord", WriteTask(work, False), recovered.saved_membership.save)
            journal.close()

    def replace_disk(self) -> None:
        shutil.rmtree(self.data / "coord")


@pytest.fixture
def machine(tmp_path: Path) -> MemberHost:
    return MemberHost(tmp_path)


def voters(recovered: Recovered) -> set[int]:
    return set(recovered.peer.quorum.voters)


def test_a_new_disk_uses_the_saved_list(machine: MemberHost, caplog: pytest.LogCaptureFixture) -> None:
    config = machine.config(1)
    machine.log_change(config, 1 << 32 | 1, 1, 2, 3)
    machine.replace_disk()
    with recover(config) as recovered:
        assert voters(recovered) == {1, 2, 3}
        assert recovered.peer.epochs.recovering
        for _ in range(1000):
            recovered.peer.tick()
        assert recovered.peer.leader is None, "the others may have the data"
    ways = caplog.records[0].__dict__["fields"]
    assert ways["voters"] == "1,2,3"
    assert ways["to_found_another_ensemble"] == f"delete {machine.kept} and start again"


def test_the_saved_list_applies_even_if_the_operator_allows_voting(machine: MemberHost) -> None:
    config = machine.config(1)
    machine.log_change(config, 1 << 32 | 1, 1, 2, 3)
    machine.replace_disk()
    (machine.data / INITIALIZE).touch()
    with recover(config) as recovered:
        assert not recovered.peer.epochs.recovering
        assert voters(recovered) == {1, 2, 3}


def test_a_server_without_a_list_waits_for_peers_before_it_bootstraps(machine: MemberHost) -> None:
    with recover(machine.config(1)) as recovered:
        peer = recovered.peer
        assert peer._core.timing.bootstrap_delay > 0
        for _ in range(peer._core.timing.bootstrap_delay - 1):
            peer.tick()
        assert peer.epochs.recovering
        peer.tick()
        assert not peer.epochs.recovering


def test_a_removed_member_uses_the_list_of_the_remaining_members(machine: MemberHost) -> None:
    config = machine.config(1, 2, 3)
    machine.log_change(config, 1 << 32 | 1, 2, 3)
    machine.replace_disk()
    with recover(config) as recovered:
        assert voters(recovered) == {1, 2, 3}


def test_the_old_members_count_until_a_reconfiguration_is_committed(machine: MemberHost) -> None:
    """Only the log still lists them; the saved list does not."""
    config = machine.config(1, 2)
    machine.log_change(config, 1 << 32 | 1, 1, 4, 5)
    with recover(config) as recovered:
        quorum = recovered.peer.quorum
        assert quorum.reached({1, 2, 4})
        assert not quorum.reached({1, 4, 5})


def test_missing_server_lines_do_not_make_a_member_standalone(machine: MemberHost) -> None:
    config = machine.config(1, 2, 3)
    machine.log_change(config, 1 << 32 | 1, 1, 2, 3)
    without = machine.config()
    with pytest.raises(
        MembershipMismatch, match=r"data[/\\]coord this server is a member(.|\n)*server.3=127.0.0.1:1003"
    ):
        recover(without).__enter__()
    machine.replace_disk()
    with pytest.raises(MembershipMismatch, match=r"zoo.cfg.members this server is a member of an ensemble"):
        recover(without).__enter__()


def test_salvage_makes_a_member_standalone(machine: MemberHost, capsys: pytest.CaptureFixture[str]) -> None:
    machine.log_change(machine.config(1, 2, 3), 1 << 32 | 1, 1, 2, 3)
    alone = machine.config()
    assert main(["salvage", str(machine.file), "--write"]) == 0
    with recover(alone) as recovered:
        assert recovered.machine.members == ""


def test_the_sole_voter_may_become_standalone(machine: MemberHost) -> None:
    machine.log_change(machine.config(1), 1 << 32 | 1, 1)
    with recover(machine.config()) as recovered:
        assert recovered.peer.leading or recovered.peer._core.may_lead


def test_files_copied_for_another_ensemble_prevent_the_start(machine: MemberHost) -> None:
    """The new machines must not join the old ensemble, whose list came with the directory."""
    machine.log_change(machine.config(1, 2, 3), 1 << 32 | 1, 1, 2, 3)
    machine.replace_disk()
    with pytest.raises(MembershipMismatch, match=r"Delete that file to start a different ensemble"):
        recover(machine.config(1, 4, 5)).__enter__()
    machine.kept.unlink()
    with recover(machine.config(1, 4, 5)) as recovered:
        assert voters(recovered) == {1, 4, 5}


def test_zoo_cfg_may_have_been_corrected(machine: MemberHost) -> None:
    machine.log_change(machine.config(1), 1 << 32 | 1, 1, 2, 3)
    machine.replace_disk()
    with recover(machine.config(1, 2, 3)) as recovered:
        assert voters(recovered) == {1, 2, 3}


def test_two_members_may_swap_their_addresses(machine: MemberHost) -> None:
    machine.log_change(machine.config(1, 2), 1 << 32 | 1, 1, 2)
    machine.config(1, 2)
    text = machine.file.read_text()
    machine.file.write_text(
        text.replace("server.1", "server.x").replace("server.2", "server.1").replace("server.x", "server.2")
    )
    with recover(load_config(machine.file)) as recovered:
        assert voters(recovered) == {1, 2}


def test_a_disk_of_a_time_when_nobody_else_voted_does_not_lead(
    machine: MemberHost, caplog: pytest.LogCaptureFixture
) -> None:
    config = machine.config(1)
    machine.log_change(config, 1 << 32 | 1, 1)
    backup = machine.data.with_name("backup")
    shutil.copytree(machine.data, backup)
    machine.log_change(config, 1 << 32 | 2, 1, 2, 3)
    shutil.rmtree(machine.data)
    backup.rename(machine.data)
    with recover(config) as recovered:
        assert recovered.peer.epochs.recovering
        assert voters(recovered) == {1, 2, 3}
    assert "this disk has lost acknowledged writes" in caplog.text
    assert "version=100000002" in machine.kept.read_text(), "a start with the old disk changes nothing"


def test_a_failure_to_save_the_list_is_not_fatal(
    machine: MemberHost, caplog: pytest.LogCaptureFixture
) -> None:
    """Root can write anywhere, so the test uses a missing directory."""
    config = replace(machine.config(1), members_file=machine.data / "missing" / "list")
    machine.log_change(config, 1 << 32 | 1, 1)
    assert caplog.text.count("cannot be saved") == 0, "zoo.cfg says the same"
    machine.log_change(config, 1 << 32 | 2, 1, 2)
    assert caplog.text.count("the member list cannot be saved next to it") == 1


@pytest.mark.parametrize("text", ["", "server.1=x\n", "server.one=a:1:2\n", "\0\0\0"])
def test_an_invalid_list_matters_only_for_an_empty_disk(
    machine: MemberHost, text: str, caplog: pytest.LogCaptureFixture
) -> None:
    config = machine.config(1)
    machine.log_change(config, 1 << 32 | 1, 1, 2, 3)
    machine.kept.write_text(text)
    with recover(config) as recovered:
        assert voters(recovered) == {1, 2, 3}
    assert "version=100000001" in machine.kept.read_text(), "it is written again"
    machine.kept.write_text(text)
    machine.replace_disk()
    with pytest.raises(StorageDamaged, match=r"zoo\.cfg\.members.*correct or delete this member list"):
        recover(config).__enter__()


# -- what others say --------------------------------------------------------------------------------------


def told(*members: int, version: int = 7, ensemble: str = "abc") -> PeerInfo:
    return PeerInfo(
        ensemble=ensemble,
        members="\n".join(LINES[member_id] for member_id in members),
        members_version=version,
    )


def test_a_newer_list_from_a_peer_is_adopted(machine: MemberHost) -> None:
    config = machine.config(1, 2, 3)
    with pytest.raises(NewerMembership, match="member 4 has a newer member list: 1,4,5") as raised:
        check_for_newer_membership(config, 4, told(1, 4, 5))
    assert raised.value.members.version == 7
    again = replace(config, kept_members=raised.value.members)
    check_for_newer_membership(again, 4, told(1, 4, 5))
    check_for_newer_membership(again, 2, told(1, 2, 3, version=6))
    with recover(again) as recovered:
        assert voters(recovered) == {1, 4, 5}
        assert recovered.peer.epochs.recovering
    assert "version=7" in machine.kept.read_text(), "it is kept for the next start"


def test_a_list_from_a_peer_does_not_override_a_newer_saved_list(machine: MemberHost) -> None:
    """The same process restarts with another disk, after the membership has changed."""
    with pytest.raises(NewerMembership) as raised:
        check_for_newer_membership(machine.config(1, 2, 3), 4, told(1, 4, 5))
    again = replace(machine.config(1, 2, 3), kept_members=raised.value.members)
    machine.log_change(again, 1 << 32 | 1, 1, 2, 5)
    machine.replace_disk()
    with recover(again) as recovered:
        assert voters(recovered) == {1, 2, 5}
        assert recovered.peer._core.timing.bootstrap_delay > 0
    assert "version=100000001" in machine.kept.read_text()


@pytest.mark.parametrize(
    "about",
    [
        told(4, 5),  # this server is not a member there
        told(1, 2),  # whom it finds in its own list
        told(1, 4, version=0, ensemble=""),  # from a zoo.cfg
        replace(told(1, 4), members="later.1=what?"),
    ],
)
def test_other_lists_from_peers_are_ignored(machine: MemberHost, about: PeerInfo) -> None:
    check_for_newer_membership(machine.config(1, 2, 3), 2, about)


def test_older_versions_do_not_say_how_old_their_list_is(machine: MemberHost) -> None:
    with pytest.raises(NewerMembership):
        check_for_newer_membership(machine.config(1), 2, told(1, 2, version=0))
