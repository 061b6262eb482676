"""While several clients are writing, an iteration replies and polls again before it passes a batch on."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from coord.limits import CONNECTION_SHARE, EXTRA_POLLS_MAX, ITERATION_BUDGET
from coord.replica import iteration
from coord.wire.frames import pack_frame
from coord.wire.log_entry import Batch
from coord.wire.peer_messages import Ack, Append, Commit, LinkMessage, Ping, Pong
from coord.wire.records import (
    ACL,
    CreateRequest,
    Id,
    Op,
    PathWatchRequest,
    RequestHeader,
    SetDataRequest,
    Xid,
)
from tests.unit.replica.member import FakeClient
from tests.unit.replica.test_iteration import HungDisk, forwarded
from tests.unit.replica.voter import BOOTSTRAP_ENTRIES, Voter


class Follower:
    """A follower with four clients. It has logged a write of Ann and one of Bob, which are not committed."""

    def __init__(self) -> None:
        self.voter = Voter()
        self.link = self.voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
        self.ann, self.bob, self.eve, self.joe = (self.voter.open_client() for _ in range(4))
        write(self.ann)
        write(self.bob)
        self.proposal = self.voter.proposed(self.link)
        self.voter.receive(self.link, Append(self.proposal))
        self.polls = 0

    def receive(self, message: LinkMessage) -> None:
        self.voter.peer.receive(self.link, message)

    def commit(self) -> None:
        self.receive(Commit(self.proposal.last_zxid))

    def run_iteration(
        self, *arrivals: Callable[[], object], flush_members: Callable[[], object] = list
    ) -> None:
        """Each poll finds one of `arrivals`, and any further poll finds nothing."""

        def poll() -> bool:
            self.polls += 1
            if self.polls > len(arrivals):
                return False
            arrivals[self.polls - 1]()
            return True

        iteration.run_iteration(self.voter.replica, HungDisk(), flush_members, poll=poll)


def write(client: FakeClient) -> int:
    return client.send(Op.SET_DATA, SetDataRequest("/", b"new", -1))


def xids(client: FakeClient) -> list[int]:
    """Return the xids of what was sent to the client since the last call. Unlike `receive`, flush nothing."""
    return [int.from_bytes(frame[:4], signed=True) for frame in client.transport.sent.frames()]


def test_a_write_that_follows_a_reply_joins_the_open_batch() -> None:
    follower = Follower()
    follower.commit()
    write(follower.eve)

    def write_again() -> None:
        assert xids(follower.ann) == [1]
        write(follower.ann)

    follower.run_iteration(write_again)
    (batch,) = forwarded(follower.voter)
    writers = [follower.eve, follower.ann]
    assert [request[0] for request in batch] == [client.connection.session_id for client in writers]
    assert follower.polls == 2, "the first poll that finds nothing is the last"


def test_a_leader_proposes_the_gathered_writes_together() -> None:
    voter = Voter()
    voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    clients = [voter.open_client() for _ in range(3)]
    voter.lead()
    write(clients.pop())
    write(clients.pop())
    iteration.run_iteration(voter.replica, HungDisk(), poll=lambda: bool(clients and write(clients.pop())))
    appends = [message for _, message in voter.peer.ready.take_messages() if isinstance(message, Append)]
    assert [len(Batch.decode(append.proposal.payload)) for append in appends] == [3, 3]


def test_a_single_writer_causes_no_poll() -> None:
    follower = Follower()
    follower.voter.receive(follower.link, Commit(follower.proposal.last_zxid))
    write(follower.eve)
    write(follower.eve)
    follower.run_iteration()
    assert follower.polls == 0
    assert [len(batch) for batch in forwarded(follower.voter)] == [2]


def test_a_read_beside_writes_in_flight_causes_no_poll() -> None:
    follower = Follower()
    follower.eve.send(Op.EXISTS, PathWatchRequest("/", False))
    follower.run_iteration()
    assert follower.polls == 0
    assert xids(follower.eve) == [1]


def test_a_stream_of_writes_cannot_postpone_the_batch() -> None:
    follower = Follower()
    write(follower.joe)
    follower.run_iteration(*[lambda: write(follower.eve)] * 100)
    assert [len(batch) for batch in forwarded(follower.voter)] == [1 + EXTRA_POLLS_MAX]


def test_the_polls_end_with_the_budget_of_the_iteration() -> None:
    follower = Follower()
    follower.voter.replica.scheduler.begin_iteration()
    read = pack_frame(RequestHeader(1, Op.EXISTS).encode(), PathWatchRequest("/", False).encode())
    assert ITERATION_BUDGET <= 2 * CONNECTION_SHARE

    def read_much() -> None:
        follower.eve.connection.receive(read * CONNECTION_SHARE)
        follower.joe.connection.receive(read * CONNECTION_SHARE)

    write(follower.ann)
    follower.run_iteration(read_much, read_much)
    assert follower.polls == 1


def test_heartbeats_and_acknowledgements_precede_the_polls() -> None:
    follower = Follower()
    peer = follower.voter.peer
    write(follower.eve)
    proposal = follower.voter.proposed(follower.link)
    follower.receive(Append(proposal))
    follower.voter.replica.persisted(follower.voter.replica.take_writes().ticket)
    follower.receive(Ping(7))
    write(follower.joe)
    sent: list[object] = []
    sent_before_the_poll: list[object] = []
    follower.run_iteration(
        lambda: sent_before_the_poll.extend(sent),
        flush_members=lambda: sent.extend(message for _, message in peer.ready.take_messages()),
    )
    assert Ack(proposal.last_zxid) in sent_before_the_poll
    assert Pong(7) in sent_before_the_poll


@pytest.mark.parametrize("commit_poll", range(EXTRA_POLLS_MAX))
def test_replies_keep_their_order_and_follow_the_event(commit_poll: int) -> None:
    follower = Follower()
    eve = follower.eve
    eve.send(Op.GET_DATA, PathWatchRequest("/", True))

    def commit_and_read() -> None:
        follower.commit()
        iteration.apply_messages(follower.voter.replica)
        eve.send(Op.GET_DATA, PathWatchRequest("/", False))

    arrivals = [lambda: follower.ann.send(Op.EXISTS, PathWatchRequest("/", False))] * EXTRA_POLLS_MAX
    arrivals[commit_poll] = commit_and_read
    write(follower.joe)  # this write and Bob's second one stay pending
    write(follower.bob)
    follower.run_iteration(*arrivals)
    assert follower.polls == EXTRA_POLLS_MAX
    assert xids(follower.ann) == [1, 2, 3]
    replies = eve.receive()
    assert [header.xid for header, _ in replies] == [1, Xid.NOTIFICATION, 2]
    assert [b"new" in body for _, body in replies] == [False, False, True]


def test_there_is_no_poll_in_the_middle_of_a_long_entry() -> None:
    follower = Follower()
    voter = follower.voter
    for number in range(30):
        follower.eve.send(Op.CREATE, CreateRequest(f"/e{number}", b"", [ACL(31, Id("world", "anyone"))], 1))
    voter.commit(follower.link, voter.proposed(follower.link))
    voter.replica.machine.tree.step = 2
    follower.eve.send(Op.CLOSE_SESSION)
    closing = voter.proposed(follower.link)
    voter.receive(follower.link, Append(closing))
    write(follower.ann)
    write(follower.bob)
    follower.receive(Commit(closing.last_zxid))
    iteration.run_iteration(voter.replica, HungDisk())
    assert not voter.replica.is_consistent
    write(follower.joe)
    follower.run_iteration()
    assert follower.polls == 0
