"""Regression tests for consensus bugs of other implementations, S01 to S38 in `tests/known_bugs.md`.

Each test is named after its scenario. These are elsewhere, or need an explanation:

- S04, S05, S06 (a snapshot that was acknowledged is not on disk, or has a wrong label): the tests here show
  that nothing is acknowledged before the snapshot is durable. The tests of the disk are in
  `tests/unit/storage/`, like all of S16 to S21.
- S11, S12 (a commit whose proposal was consumed, a cache with a hole): coord has one queue. Proposals are
  appended to one history in order, and commits only advance a position in it.
- S14 (an old queue writes into the log after its role has ended): roles have no queues. All writes belong to
  the peer, in one order.
- S22 (a voter with a wiped disk votes): see `test_recovering` and `tests/integration/ensemble`.
- S31 (a leader that may not commit): coord has no such state. A leader that is established commits; one that
  is not steps down.
- S26, S33, S34 and S36 concern the replica (`tests/unit/server/`), S27, S28 and S37 the state
  (`tests/unit/state/`), S38 the client (`tests/unit/recipes/`).

"Written" means that it is on that member's disk, where the next start finds it.
"""

from __future__ import annotations

import pytest

from coord.wire.peer_messages import (
    Ack,
    AckEpoch,
    AckNewLeader,
    Append,
    Commit,
    Hello,
    Install,
    LinkMessage,
    MemberRole,
    NewEpoch,
    NewLeader,
    Proposal,
    Truncate,
    Vote,
)
from coord.zab.configuration import Majority
from coord.zab.election import Looking
from coord.zab.history import COUNTER_MAX
from coord.zab.interfaces import Epochs, Link, WriteBatch
from coord.zab.leading import Leading
from coord.zab.peer import Peer
from tests.robustness.simulation.disk import encode
from tests.unit.zab.cluster import Cluster


def zxid(epoch: int, counter: int) -> int:
    return epoch << 32 | counter


def proposal_at(epoch: int, counter: int, payload: bytes = b"x") -> Proposal:
    return Proposal(zxid(epoch, counter), zxid(epoch, counter), payload)


def serving(voters: int = 3, observers: tuple[int, ...] = (), recent_bytes: int = 1 << 20) -> Cluster:
    """The voter with the largest id leads, and `a` is committed everywhere."""
    cluster = Cluster(range(1, voters + 1), observers, recent_bytes=recent_bytes)
    cluster.start(*range(1, voters + 1), *observers)
    cluster.run_until(cluster.serves)
    cluster.propose(voters, b"a")
    cluster.run_until_idle()
    assert all(cluster.log(member) == [b"a"] for member in cluster.hosts)
    return cluster


def hold(cluster: Cluster, *kinds: type) -> None:
    cluster.held = lambda sender, to, message: isinstance(message, kinds)


def release(cluster: Cluster) -> None:
    cluster.held = lambda sender, to, message: False


def stopped(cluster: Cluster) -> None:
    cluster.crash(*cluster.running)
    release(cluster)


def logs_are(cluster: Cluster, *payloads: bytes) -> None:
    assert {member: cluster.log(member) for member in cluster.hosts} == {
        member: list(payloads) for member in cluster.hosts
    }


def synchronizing(last: int = 0, ends: tuple[int, ...] = (), current: int = 0) -> tuple[Peer, Link]:
    """1 has acknowledged epoch 5 to 2, and waits for its history."""
    epochs = Epochs(4, current)
    peer = Peer(1, Majority({1, 2, 3}), last_zxid=last, epochs=epochs, ends=ends)
    peer.follow(2)
    link = Link(2, 1)
    assert peer.link_opened(link)
    peer.receive(link, NewEpoch(5))
    persist(peer)
    peer.ready.take_messages()
    return peer, link


def persist(peer: Peer) -> None:
    while (work := peer.take_writes()) is not None:
        peer.persisted(work.ticket)


def sent(peer: Peer) -> list[LinkMessage | Vote]:
    return [message for _, message in peer.ready.take_messages()]


def test_s01_a_lost_truncation() -> None:
    """Only 3 has x, whose zxid lies within the range of the others (see scripts/divergent_histories.txt)."""
    cluster = serving()
    hold(cluster, Append)
    cluster.propose(3, b"x")
    cluster.run_until_idle()
    stopped(cluster)
    cluster.start(1, 2)
    cluster.run_until(cluster.serves)
    cluster.propose(cluster.leader, b"b")
    cluster.run_until_idle()
    cluster.start(3)
    cluster.run_until(cluster.serves)
    cluster.run_until_idle()
    logs_are(cluster, b"a", b"b")


def test_s02_a_leader_that_lost_its_quorum_votes_with_what_is_on_its_disk() -> None:
    """It keeps its memory during the election. Memory and disk agree, and nothing uncommitted remains."""
    cluster = serving()
    hold(cluster, Append)
    cluster.propose(3, b"x")
    cluster.run_until_idle()
    cluster.cut(1, 3)
    cluster.cut(2, 3)
    release(cluster)
    assert isinstance(cluster.peer(3).role, Looking)
    votes = [vote for vote in votes_sent(cluster, 3) if vote.leader == 3]
    assert {vote.zxid for vote in votes} == {cluster.hosts[3].disk.last_zxid}
    cluster.run_until(lambda: cluster.serves([1, 2]))
    cluster.propose(cluster.leader, b"b")
    cluster.run_until_idle()
    cluster.heal(1, 3)
    cluster.heal(2, 3)
    cluster.run_until(cluster.serves)
    cluster.run_until_idle()
    logs_are(cluster, b"a", b"b")


def votes_sent(cluster: Cluster, member: int) -> list[Vote]:
    peer = cluster.peer(member)
    while not peer.ready.take_messages():
        peer.tick()
    peer.step_down()
    return [message for message in sent(peer) if isinstance(message, Vote)]


def test_s03_what_was_not_read_from_a_broken_link_is_sent_again() -> None:
    """The link breaks after the follower knows the end of the leader's history, but before it has it all."""
    cluster = serving()
    cluster.crash(1)
    cluster.propose(3, b"b", b"c")
    cluster.run_until_idle()
    cluster.start(1)
    hold(cluster, Append, NewLeader)
    cluster.run(3)
    assert cluster.peer(1).history.logged == zxid(1, 1)
    cluster.break_links(1, 3)
    release(cluster)
    cluster.run_until(cluster.serves)
    cluster.run_until_idle()
    logs_are(cluster, b"a", b"b", b"c")
    assert cluster.peer(1).committed == zxid(1, 3)


def test_s04_a_snapshot_is_durable_before_it_is_acknowledged() -> None:
    peer, link = synchronizing()
    proposals = [proposal_at(3, 1), proposal_at(3, 2)]
    peer.receive(link, Install(zxid(3, 2), tuple(map(encode, proposals))))
    peer.receive(link, NewLeader(5, zxid(3, 2)))
    assert sent(peer) == []
    work = peer.take_writes()
    assert work is not None
    assert work.install is not None
    assert work.epochs == Epochs(5, 5), "in the same batch, which is written in order"
    assert sent(peer) == []
    peer.persisted(work.ticket)
    assert sent(peer) == [AckNewLeader(5, zxid(3, 2))]


def test_s05_s06_what_follows_a_snapshot_follows_its_zxid() -> None:
    cluster = serving(recent_bytes=1)
    cluster.crash(1)
    cluster.propose(3, b"b", b"c")
    cluster.run_until_idle()
    cluster.snapshot(3)
    cluster.propose(3, b"d")
    cluster.run_until_idle()
    cluster.start(1)
    cluster.hosts[1].disk_hangs = True
    cluster.run(4)
    cluster.crash(1, survive=0)  # the snapshot arrived, but never reached the disk
    assert cluster.log(1) == [b"a"]
    cluster.hosts[1].disk_hangs = False
    cluster.start(1)
    cluster.run_until(cluster.serves)
    cluster.run_until_idle()
    logs_are(cluster, b"a", b"b", b"c", b"d")


@pytest.mark.parametrize("survive", range(4))
def test_s07_s08_what_a_new_leader_serves_is_on_a_quorum_of_disks(survive: int) -> None:
    """Only 1 has b. 2 and 3 take it over, and crash before, between and after their writes."""
    cluster = serving()
    stopped(cluster)
    cluster.hosts[1].disk.write(WriteBatch(0, proposals=[proposal_at(1, 2, b"b")]))
    cluster.hosts[2].disk_hangs = cluster.hosts[3].disk_hangs = True
    cluster.start(1, 2)
    cluster.run()
    cluster.start(3)
    for _ in range(4):
        cluster.run(3)
        if len(cluster.hosts[2].work) > 1 or any(work.proposals for work in cluster.hosts[2].work):
            break
        cluster.write(2)
        cluster.write(3)
    assert cluster.log(2) == cluster.log(3) == [b"a"]
    assert not cluster.peer(1).leading, "b is on one disk only"
    assert cluster.peer(1).committed == 0
    stopped_disks = [2, 3]
    cluster.crash(*stopped_disks, survive=survive)
    for member in stopped_disks:
        cluster.hosts[member].disk_hangs = False
    cluster.crash(1)
    cluster.start(2, 3)
    cluster.run_until(cluster.serves)
    cluster.start(1)
    cluster.run_until(cluster.serves)
    cluster.run_until_idle()
    assert cluster.log(1) == cluster.log(2) == cluster.log(3)


@pytest.mark.parametrize("survive", [0, 1, 2])
def test_s09_an_epoch_is_not_ahead_of_its_history(survive: int) -> None:
    """1 lacks b and c. It crashes while 3 synchronises it in epoch 2; then 1 and 2 hold an election."""
    cluster = serving()
    cluster.crash(1)
    cluster.propose(3, b"b", b"c")
    cluster.run_until_idle()
    cluster.crash(2, 3)
    cluster.start(1, 3)
    cluster.hosts[1].disk_hangs = True
    cluster.run(6)
    cluster.write(1)  # the accepted epoch
    cluster.run(3)
    assert len(cluster.hosts[1].work) >= 1
    cluster.crash(1, 3, survive=survive)
    cluster.hosts[1].disk_hangs = False
    cluster.start(1, 2)
    cluster.run_until(cluster.serves)
    cluster.propose(cluster.leader, b"d")
    cluster.run_until_idle()
    cluster.start(3)
    cluster.run_until(cluster.serves)
    cluster.run_until_idle()
    logs_are(cluster, b"a", b"b", b"c", b"d")


def test_s10_an_acknowledgement_of_a_proposal_may_come_before_the_quorum_for_the_leader() -> None:
    peer = Peer(1, Majority(range(1, 6)), last_zxid=zxid(1, 1), epochs=Epochs(1, 1))
    peer._core.lead()
    links = [Link(member, member) for member in (2, 3)]
    for link in links:
        peer.link_opened(link)
        peer.receive(link, Hello(1))
    for link in links:
        peer.receive(link, AckEpoch(2, 1, (zxid(1, 1),)))
    persist(peer)
    for link in links:
        peer.receive(link, Ack(zxid(1, 1)))
        peer.receive(link, AckNewLeader(2, zxid(1, 1)))
    assert peer.leading
    assert peer.committed == zxid(1, 1)


def test_s11_s12_commits_around_the_end_of_synchronisation_lose_nothing() -> None:
    """Proposals before and after `NewLeader`, commits before and after its acknowledgement."""
    peer, link = synchronizing()
    peer.receive(link, Append(proposal_at(5, 1)))
    peer.receive(link, NewLeader(5, zxid(5, 1)))
    peer.receive(link, Append(proposal_at(5, 2)))
    peer.receive(link, Commit(zxid(5, 1)))
    persist(peer)
    peer.receive(link, Commit(zxid(5, 2)))
    assert peer.committed == zxid(5, 2)
    assert [proposal.first_zxid for proposal in peer.history.since(0)] == [zxid(5, 1), zxid(5, 2)]


def test_s13_a_disk_that_failed_for_a_while_leaves_no_hole() -> None:
    """A failed write ends the process. It restarts with what is on its disk."""
    cluster = serving()
    cluster.hosts[1].disk_hangs = True
    cluster.propose(3, b"b")
    cluster.run_until_idle()
    assert cluster.peer(3).committed == zxid(1, 2), "committed without 1"
    cluster.crash(1)
    cluster.hosts[1].disk_hangs = False
    cluster.propose(3, b"c")
    cluster.run_until_idle()
    cluster.start(1)
    cluster.run_until(cluster.serves)
    cluster.run_until_idle()
    logs_are(cluster, b"a", b"b", b"c")


def test_s14_writes_of_an_older_role_keep_their_order() -> None:
    """3 has proposals of its lost epoch in its queue. They are written and then truncated, in that order."""
    cluster = serving()
    hold(cluster, Append)
    cluster.hosts[3].disk_hangs = True
    cluster.propose(3, b"x", b"y")
    cluster.run_until_idle()
    cluster.cut(1, 3)
    cluster.cut(2, 3)
    release(cluster)
    cluster.run_until(lambda: cluster.serves([1, 2]))
    cluster.propose(cluster.leader, b"b")
    cluster.heal(1, 3)
    cluster.heal(2, 3)
    cluster.run(10)
    assert cluster.log(3) == [b"a"]
    cluster.hosts[3].disk_hangs = False
    cluster.run_until(cluster.serves)
    cluster.run_until_idle()
    logs_are(cluster, b"a", b"b")


@pytest.mark.parametrize("survive", [0, 1, 2, 3])
def test_s15_a_truncation_is_durable_before_the_member_joins(survive: int) -> None:
    cluster = serving()
    hold(cluster, Append)
    cluster.propose(3, b"x", b"y")
    cluster.run_until_idle()
    stopped(cluster)
    cluster.start(1, 2)
    cluster.run_until(cluster.serves)
    leader = cluster.leader
    cluster.propose(leader, b"b")
    cluster.run_until_idle()
    cluster.start(3)
    cluster.hosts[3].disk_hangs = True
    cluster.run(6)
    cluster.write(3)  # the accepted epoch; what comes next is the truncation
    cluster.run(3)
    assert not cluster.peer(3).has_live_leader
    cluster.crash(3, survive=survive)
    assert cluster.log(3) in ([b"a", b"x", b"y"], [b"a"], [b"a", b"b"])
    cluster.hosts[3].disk_hangs = False
    cluster.start(3)
    cluster.run_until(cluster.serves)
    cluster.run_until_idle()
    logs_are(cluster, b"a", b"b")


def test_s23_an_epoch_that_was_never_used_is_not_given_again() -> None:
    """2 begins epoch 2, logs one proposal alone, and crashes. 3, unaware of that, begins another epoch."""
    cluster = serving()
    cluster.crash(3)
    cluster.run_until(cluster.serves)
    assert cluster.leader == 2
    hold(cluster, Append)
    cluster.propose(2, b"x")
    cluster.run_until_idle()
    cluster.crash(2)
    release(cluster)
    cluster.start(3)
    cluster.run_until(cluster.serves)
    leader = cluster.leader
    assert cluster.leading(leader).epoch == 3
    cluster.propose(leader, b"b")
    cluster.run_until_idle()
    cluster.start(2)
    cluster.run_until(cluster.serves)
    cluster.run_until_idle()
    logs_are(cluster, b"a", b"b")


@pytest.mark.parametrize("saved", [Epochs(0, 0), Epochs(2, 0), Epochs(2, 1), Epochs(1, 1)])
def test_s24_a_member_starts_from_what_a_crash_left_between_history_and_epochs(saved: Epochs) -> None:
    """The epochs may be older than the end of the log, but never below the epoch of its last zxid."""
    cluster = serving()
    cluster.crash(1)
    cluster.propose(3, b"b")
    cluster.run_until_idle()
    cluster.hosts[1].disk.saved = saved
    cluster.start(1)
    cluster.run_until(cluster.serves)
    cluster.run_until_idle()
    logs_are(cluster, b"a", b"b")


@pytest.mark.parametrize("restart", [(), (1,), (3,), (1, 2, 3)], ids=["nobody", "follower", "leader", "all"])
def test_s25_the_counter_does_not_carry_into_the_epoch(restart: tuple[int, ...]) -> None:
    cluster = Cluster([1, 2, 3])
    nearly = Proposal(zxid(1, 1), zxid(1, COUNTER_MAX - 1), b"a")  # one batch, to be quick
    for host in cluster.hosts.values():
        host.disk.history.append(nearly)
        host.disk.saved = Epochs(1, 1)
    cluster.start(1, 2, 3)
    cluster.run_until(cluster.serves)
    leading = cluster.leading(3)
    leading._last_zxid = zxid(2, COUNTER_MAX - 1)
    assert cluster.peer(3).as_leader().zxids_left == 1
    cluster.step_down(3)
    cluster.crash(*restart)
    cluster.start(*restart)
    cluster.run_until(cluster.serves)
    assert cluster.leading(cluster.leader).epoch == 3
    cluster.propose(cluster.leader, b"b")
    cluster.run_until_idle()
    logs_are(cluster, b"a", b"b")


@pytest.mark.parametrize("follower", [1, 4], ids=["voter", "observer"])
@pytest.mark.parametrize("snapshot", [False, True], ids=["log", "snapshot"])
def test_s29_proposals_in_flight_while_a_member_is_synchronised(follower: int, snapshot: bool) -> None:
    cluster = serving(observers=(4,), recent_bytes=1)
    cluster.crash(follower)
    cluster.propose(3, b"b", b"c", b"d")
    cluster.run_until_idle()
    if snapshot:
        cluster.snapshot(3)
    cluster.start(follower)
    written = 0
    for _ in range(60):
        if written < 5 and cluster.hosts[3].fetches:
            cluster.propose(3, b"%d" % written)
            written += 1
        if not cluster.move():
            cluster.tick()
    cluster.run_until(cluster.serves)
    cluster.propose(3, b"e")
    cluster.run_until_idle()
    assert written
    logs_are(cluster, b"a", b"b", b"c", b"d", *(b"%d" % number for number in range(written)), b"e")


def test_s30_a_returning_member_joins_whatever_its_round_and_its_votes() -> None:
    """The votes of a working ensemble may differ in round and zxid. Only leader and epoch are compared."""
    peer = Peer(1, Majority(range(1, 6)), last_zxid=zxid(3, 9), epochs=Epochs(3, 3))
    for _ in range(20):
        peer.step_down()
    peer.receive_vote(2, Vote(4, 5, 3, zxid(3, 7), MemberRole.FOLLOWING))
    peer.receive_vote(3, Vote(9, 5, 3, zxid(3, 2), MemberRole.FOLLOWING))
    assert isinstance(peer.role, Looking)
    peer.receive_vote(5, Vote(2, 5, 3, zxid(3, 8), MemberRole.LEADING))
    assert peer.leader == 5


def test_s30_a_new_member_does_not_lead_while_a_leader_works() -> None:
    cluster = serving()
    cluster.crash(1)
    cluster.hosts[1].disk.saved = Epochs(1, 1)
    cluster.start(1)
    cluster.run(50)
    assert cluster.leader == 3
    assert cluster.leading(3).epoch == 1


def test_s31_a_leader_that_can_not_commit_does_not_stay() -> None:
    cluster = serving()
    hold(cluster, AckNewLeader)
    cluster.step_down(3)
    cluster.run(20)
    assert [member for member in cluster.running if isinstance(cluster.peer(member).role, Leading)]
    assert not any(cluster.peer(member).leading for member in cluster.running)
    first = cluster.peer(3).role
    cluster.run_until(lambda: cluster.peer(3).role is not first)


def test_s32_the_others_continue_after_the_leaders_disk_fails() -> None:
    cluster = serving()
    cluster.hosts[3].disk_hangs = True
    cluster.propose(3, b"b")
    cluster.crash(3)  # a failed write ends the process
    cluster.run_until(cluster.serves)
    cluster.propose(cluster.leader, b"c")
    cluster.run_until_idle()
    assert cluster.log(1) == cluster.log(2) == [b"a", b"c"]


def test_s35_1_proposals_reach_a_member_that_has_not_acknowledged_the_leader_yet() -> None:
    cluster = serving()
    cluster.crash(1)
    cluster.start(1)
    hold(cluster, AckNewLeader)
    cluster.run(3)
    cluster.propose(3, b"b")
    cluster.run_until_idle()
    assert cluster.log(1) == [b"a", b"b"]


def test_s35_2_a_proposal_that_is_part_of_the_history_is_not_logged_twice() -> None:
    peer, link = synchronizing()
    for _ in range(2):
        peer.receive(link, Append(proposal_at(5, 1)))
    work = peer.take_writes()
    assert work is not None
    assert work.proposals == [proposal_at(5, 1)]


def test_s35_3_a_late_member_is_told_the_latest_commit() -> None:
    cluster = serving()
    cluster.crash(1)
    cluster.start(1)
    hold(cluster, AckNewLeader)
    cluster.run(3)
    cluster.propose(3, b"b")
    cluster.run_until_idle()
    assert cluster.peer(3).committed == zxid(1, 2)
    assert cluster.peer(1).committed < zxid(1, 2)
    release(cluster)
    cluster.run_until_idle()
    assert cluster.peer(1).committed == zxid(1, 2)


def test_truncation_keeps_what_is_committed() -> None:
    """Not on the list, but where all of these faults end: a follower refuses to drop what it has applied."""
    peer, link = synchronizing(zxid(4, 2), (zxid(4, 2),), current=4)
    peer.history.commit(zxid(4, 2))
    peer.receive(link, Truncate(zxid(4, 1)))
    assert peer.history.logged == zxid(4, 2)
    assert peer.leader is None
