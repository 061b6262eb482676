"""A follower adopts the leader's snapshot as its state once the disk thread has decoded it."""

from __future__ import annotations

from coord.config import Config
from coord.replica.iteration import apply_messages
from coord.replica.replica import Replica
from coord.state.machine import Machine
from coord.wire.jute import pack_int
from coord.wire.log_entry import Batch
from coord.wire.peer_messages import Append, Commit, Install, NewEpoch, NewLeader, Proposal
from coord.wire.records import Op, SetDataRequest
from coord.zab.configuration import Majority
from coord.zab.interfaces import Epochs, Link
from coord.zab.peer import Peer
from tests.unit.replica.voter import BOOTSTRAP_ENTRIES, Voter


def test_entries_behind_a_snapshot_wait_until_it_is_restored() -> None:
    peer = Peer(2, Majority({1, 2, 3}), last_zxid=0, epochs=Epochs(0, 0))
    replica = Replica(Config(), peer, Machine(), secret=b"s" * 32)
    link, leaders, old = Link(1, 1), Machine(), replica.machine
    leaders.zxid = 1 << 32 | 5
    peer.follow(1)
    peer.link_opened(link)

    peer.receive(link, NewEpoch(2))
    accepting = replica.take_writes()
    peer.receive(link, Install(leaders.zxid, tuple(leaders.snapshot())))
    installing = replica.take_writes()
    later = 2 << 32 | 1
    batch = Batch(later, 0, [(0, 0, int(Op.ERROR), (), pack_int(0))])
    peer.receive(link, NewLeader(2, leaders.zxid))
    peer.receive(link, Append(Proposal(later, later, batch.encode())))
    peer.receive(link, Commit(later))
    logging = replica.take_writes()
    assert accepting is not None
    assert installing is not None
    assert installing.install is not None
    assert logging is not None

    replica.persisted(accepting.ticket)
    replica.apply_committed()
    assert replica.machine is old
    assert old.zxid == 0
    assert not replica.has_unapplied_commits, "or the server would not rest until the disk is done"
    installing.restored = Machine.restore(installing.install.chunks)
    replica.persisted(logging.ticket)
    replica.apply_committed()
    assert replica.machine.zxid == later


def test_an_uncommitted_write_is_not_acknowledged_when_a_snapshot_replaces_it() -> None:
    """The server applies commits before it takes the writes, if a client's request arrives at that time."""
    voter = Voter()
    link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    ann = voter.open_client()
    leaders = Machine.restore(voter.replica.machine.snapshot())
    leaders.zxid = 2 << 32 | 1
    ann.send(Op.SET_DATA, SetDataRequest("/", b"never committed", -1))
    voter.receive(link, Append(voter.proposed(link)))
    voter.lose(link)

    voter.peer.follow(2)
    link = Link(2, 100)
    voter.peer.link_opened(link)
    voter.receive(link, NewEpoch(2))
    voter.peer.receive(link, Install(leaders.zxid, tuple(leaders.snapshot())))
    assert not voter.replica.has_unapplied_commits, "or the server would not rest while its disk is busy"
    apply_messages(voter.replica)
    voter.flush()
    assert ann.receive() == []
    voter.run_iteration()
    assert voter.replica.machine.tree.nodes["/"].data == b""
