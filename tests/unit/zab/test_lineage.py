"""A member refuses a leader that lacks a committed write, and follows every other one."""

from __future__ import annotations

import math

import pytest

from coord.replica.members.divergence import format_lineage, is_stale, parse_lineage
from coord.replica.members.peer_info import PeerInfo
from coord.wire.peer_messages import Install, Lineage, Proposal
from coord.zab.configuration import Configuration, Majority
from coord.zab.history import History
from coord.zab.interfaces import Epochs
from coord.zab.lineage import EPOCHS_KEPT, UNKNOWN, LineageTracker, have_diverged, missing_commit, reused_zxid
from coord.zab.peer import Peer
from tests.unit.zab.cluster import Cluster


def zxid(text: str) -> int:
    epoch, counter = map(int, text.split(":"))
    return epoch << 32 | counter


def lineage(text: str, committed: str = "") -> Lineage:
    """``"1:5=7 2:3=8"``: the end and the tag of each epoch. By default, everything is committed."""
    ends, tags = zip(*(part.split("=") for part in text.split()), strict=True)
    return Lineage(tuple(map(zxid, ends)), tuple(map(int, tags)), zxid(committed or ends[-1]))


@pytest.mark.parametrize(
    ("leaders", "followers", "committed", "missing"),
    [
        ("0:0=0 1:9=1 2:0=2", "0:0=0 1:9=1", "", ""),
        ("0:0=0 1:7=1 2:0=2", "0:0=0 1:9=1", "1:7", ""),  # an uncommitted tail
        ("0:0=0 1:7=1 3:4=3", "0:0=0 1:7=1 2:5=2", "1:7", ""),  # an uncommitted epoch
        ("0:0=0 1:9=0 2:4=0", "0:0=0 1:9=1 2:4=2", "", ""),  # unknown tags
        ("5:9=5", "0:0=0 1:9=1", "", ""),  # unknown epochs
        ("0:0=0 1:7=1 9:99=9", "0:0=0 1:9=1", "", "1:9"),  # a higher epoch proves nothing
        ("0:0=0 1:9=1 3:4=3", "0:0=0 1:9=1 2:5=2", "", "2:5"),
        ("0:0=0 1:9=1 2:99=7", "0:0=0 1:9=1 2:5=2", "", "2:5"),  # the same zxids, but other entries
        ("0:0=0 1:7=0 2:99=7", "0:0=0 1:9=0 2:5=0", "", "1:9"),  # the same, without tags
    ],
)
def test_a_missing_commit_is_found(leaders, followers, committed, missing):
    found = missing_commit(lineage(leaders), lineage(followers, committed))
    assert found == (zxid(missing) if missing else 0)


def test_a_reused_zxid_is_found_even_if_it_is_not_committed():
    ours = lineage("1:9=1 2:5=2", committed="1:9")
    assert reused_zxid(ours, lineage("1:9=1 2:3=7")) == zxid("2:1")
    assert not reused_zxid(ours, lineage("1:9=1 2:0=7"))
    assert not reused_zxid(ours, lineage("1:9=1 2:3=0"))


@pytest.mark.parametrize(
    ("ours", "complete_before", "expected"),
    [
        ("1:7=1", 0, False),  # it is behind
        ("1:7=1", 1, False),
        ("1:9=1 2:0=2", 2, False),  # a deposed leader
        ("1:7=1", math.inf, True),  # an only voter cannot be behind
        ("1:7=1 4:0=9", 4, True),  # nor can a leader of a later epoch
        ("1:9=1 2:0=9", 2, True),
        ("1:7=1 2:1=9", 0, True),  # both have commits of their own
    ],
)
def test_being_behind_is_no_divergence(ours, complete_before, expected):
    assert have_diverged(lineage(ours), lineage("1:9=1 2:5=2 3:5=3"), complete_before) is expected


def about(text: str, listed: str, *voters: int) -> PeerInfo:
    lines = "\n".join(f"server.{voter}=host{voter}:2888:3888" for voter in voters)
    return PeerInfo(lineage=format_lineage(lineage(text)), members_version=zxid(listed), members=lines)


@pytest.mark.parametrize(
    ("real", "stale"),
    [
        (about("1:9=1", "1:3", 1), about("1:7=1 2:5=9", "1:3", 1)),
        (about("1:9=1 2:1=5", "1:3", 1), about("1:9=1 2:5=9", "2:2", 1)),  # a clone has changed its address
        (about("1:9=1 2:4=9", "1:8", 1, 2, 3), about("1:7=1 2:5=5", "2:2", 1, 4)),  # it has restarted later
        (about("1:7=1 2:4=5", "2:2", 3, 4, 5), about("1:9=1 2:5=9", "1:3", 1, 2, 3)),  # a copied tail
    ],
)
def test_both_members_agree_which_branch_is_stale(real, stale):
    assert is_stale(stale, real)
    assert not is_stale(real, stale)


@pytest.mark.parametrize("text", ["", "1", "1 2", "1 2=", "x 1=1", "1 1=1 ", f"1 {'f' * 17}=1"])
def test_an_unreadable_lineage_is_unknown(text):
    assert parse_lineage(text) == UNKNOWN


# -- what a member knows after a restart ----------------------------------------------------------------


def tracker(ends: str, saved: Lineage, *committed: str) -> LineageTracker:
    zxids = [zxid(end) for end in ends.split()]
    return LineageTracker(History(zxids[-1], zxids, base=zxids[0]), saved, map(zxid, committed))


def test_the_saved_epochs_extend_the_log_only_if_they_reach_it():
    saved = lineage("0:0=0 1:9=1 2:0=2")
    assert tracker("2:4 3:7", saved).lineage(3) == lineage("0:0=0 1:9=1 2:4=2 3:7=0", "2:4")
    assert tracker("3:7", saved).lineage(4) == lineage("3:7=0 4:0=0", "3:7")


def test_the_watermark_is_never_beyond_the_log():
    assert tracker("2:4 3:7", UNKNOWN, "3:99").watermark == zxid("3:7")
    assert tracker("2:4 3:7", UNKNOWN, "4:1").watermark == zxid("2:4")


def test_a_leader_that_knows_less_erases_no_evidence():
    ours = tracker("2:4", lineage("0:0=0 1:9=1 2:0=2"))
    assert ours.adopt(lineage("2:8=0 3:0=3")) == lineage("0:0=0 1:9=1 2:8=2 3:0=3", "0:0")


def test_a_lineage_has_a_limit():
    saved = lineage(" ".join(f"{epoch}:1={epoch}" for epoch in range(1, 2 * EPOCHS_KEPT)))
    assert len(tracker(f"{2 * EPOCHS_KEPT - 1}:1", saved).lineage(0).ends) == EPOCHS_KEPT


def restarted(voters, ends, changes=(), **options) -> Peer:
    zxids = [0, *map(zxid, ends.split())]
    listed = [(zxid(at), Configuration(Majority({1, 2, 3}))) for at in changes]
    return Peer(
        1, Majority(voters), last_zxid=zxids[-1], ends=zxids, epochs=Epochs(9, 9), changes=listed, **options
    )


def test_the_log_alone_proves_some_commits():
    assert restarted({1, 2, 3}, "1:9").status().watermark == 0
    assert restarted({1, 2, 3}, "1:9 2:5").status().watermark == zxid("1:9")
    assert restarted({1}, "1:9", ["1:8"]).status().watermark == zxid("1:8")
    assert restarted({1}, "1:9", ["1:9"]).status().watermark == 0
    assert restarted({1}, "1:9").status().watermark == zxid("1:9")
    assert restarted({1}, "1:9", lineage=lineage("1:9=1"), forget_commits=True).status().watermark == 0


def test_no_watermark_is_saved_while_the_disk_has_a_replaced_tail():
    peer = restarted({1, 2, 3}, "1:9")
    peer._core.install(Install(zxid("5:1"), ()))
    assert peer.status().durable_watermark == 0
    writes = peer.take_writes()
    assert writes is not None
    peer.persisted(writes.ticket)
    assert peer.status().durable_watermark == zxid("5:1")


# -- with a stale disk ------------------------------------------------------------------------------------


def rolled_back() -> Cluster:
    """Members 1 and 3 have committed b"lost". Then 1 is rolled back, and writes with 2 while 3 is down."""
    cluster = Cluster([1, 2, 3])
    cluster.start(1, 2, 3)
    cluster.run_until(cluster.serves)
    cluster.propose(cluster.leader, b"first")
    cluster.run()
    cluster.crash(1, 2, 3)
    copy = cluster.hosts[1].disk.copy()
    cluster.start(1, 3)
    cluster.run_until(cluster.serves)
    cluster.propose(cluster.leader, b"lost")
    cluster.run()
    cluster.hosts[3].disk.save_watermark(cluster.peer(3).status().durable_watermark)
    cluster.crash(1, 3)
    cluster.hosts[1].disk.restore(copy)
    cluster.start(1, 2)
    cluster.run_until(cluster.serves)
    return cluster


@pytest.mark.parametrize("writes", [0, 2])
def test_a_member_keeps_the_write_that_its_leader_lacks(writes):
    cluster = rolled_back()
    cluster.propose(cluster.leader, *[b"other"] * writes)
    cluster.start(3)
    cluster.run_until(lambda: cluster.peer(3).status().refusal is not None)
    cluster.run(100)
    assert cluster.log(3) == [b"first", b"lost"]
    assert not cluster.peer(3).has_live_leader
    assert cluster.serves([1, 2]), "the majority continues"


def test_a_member_refuses_to_truncate_a_commit_even_if_the_lineage_proves_nothing():
    cluster = rolled_back()
    cluster.held = lambda sender, to, message: isinstance(message, Lineage)
    cluster.start(3)
    cluster.run_until(lambda: any(link.follower == 3 and link.in_flight[3] for link in cluster.connections))
    (connection,) = (link for link in cluster.connections if link.follower == 3)
    connection.in_flight[3][0] = lineage("9:0=9", "0:0")  # It begins after the member's watermark.
    cluster.held = lambda sender, to, message: False
    cluster.run_until_idle()
    assert cluster.peer(3).status().refusal.theirs == UNKNOWN
    assert cluster.log(3) == [b"first", b"lost"]


def test_a_member_with_an_empty_disk_follows_again():
    cluster = rolled_back()
    cluster.propose(cluster.leader, b"other")
    cluster.hosts[3].disk.wipe()
    cluster.start(3)
    cluster.run_until(cluster.serves)
    assert cluster.hosts[3].disk.history[-1] == Proposal(zxid("2:1"), zxid("2:1"), b"other")
    assert cluster.peer(3).status().lineage == cluster.peer(cluster.leader).status().lineage
