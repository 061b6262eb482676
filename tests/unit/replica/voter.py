"""A replica that is one of three voters. The test acts as the other two, message by message::

voter = Voter()
link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
ann = voter.open_client()
ann.send(Op.CREATE, request)
proposal = voter.proposed(link)  # what a leader would propose for the forwarded requests
voter.commit(link, proposal)
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from coord import config as settings_of
from coord.config import Config
from coord.replica.clients.session_tracker import assign_session_ids
from coord.replica.members.replica_messages import Forward, decode
from coord.replica.replica import Replica
from coord.server.disk.writer import WriteTask, write_task
from coord.state.machine import Machine
from coord.storage.log import MemoryLog
from coord.wire.log_entry import Batch, Request
from coord.wire.peer_messages import (
    AckEpoch,
    AckNewLeader,
    Append,
    Commit,
    Hello,
    LinkMessage,
    NewEpoch,
    NewLeader,
    Payload,
    Proposal,
    Vote,
)
from coord.wire.records import Op
from coord.zab.configuration import Majority
from coord.zab.following import Following
from coord.zab.interfaces import Epochs, Link
from coord.zab.peer import Peer
from tests.unit.replica.member import FakeClient, Member

ME = 1


def batch(epoch: int, counter: int, *entries: tuple[int, int, int, bytes]) -> Proposal:
    """One proposal; an entry is (session id, request number, opcode, body)."""
    first = epoch << 32 | counter
    result = Batch(
        first, 0, [(session_id, number, int(op), (), body) for session_id, number, op, body in entries]
    )
    return Proposal(first, result.last_zxid, result.encode())


BOOTSTRAP_ENTRIES = batch(1, 1, (0, 0, Op.SET_SECRET, bytes(32)), (0, 0, Op.SET_OPTIONS, b"\1"))
"""The first entries of each history."""


class Voter(Member):
    """A member whose disk completes writes immediately. `journal` is the log on that disk."""

    def __init__(self, *, recovering: bool = False, **settings: Any) -> None:
        peer = Peer(ME, Majority({1, 2, 3}), last_zxid=0, epochs=Epochs(0, 0, recovering))
        members = {
            member: settings_of.Member("127.0.0.1", 1000 + member, 2000 + member) for member in (1, 2, 3)
        }
        defaults: dict[str, Any] = {"tick_time_ms": 1000}
        defaults |= {"members": members, "my_id": ME}
        self.replica = Replica(Config(**(defaults | settings)), peer, Machine(), secret=b"s" * 32)
        self.replica.context.wall_ms = 1_700_000_000_000
        self.journal = MemoryLog()
        self.writing = None
        self._links = 0
        self._sent: list[tuple[int | Link, LinkMessage | Vote]] = []

    @property
    def peer(self) -> Peer:
        return self.replica.peer

    def run_iteration(self) -> None:
        while True:
            self.replica.exchange_messages()
            self.propose()
            if self.writing is not None:
                self.persist()
            elif not self.replica.apply_committed():
                break
        self.replica.exchange_messages()
        self.flush()
        self._sent += self.peer.ready.take_messages()

    def persist(self) -> None:
        assert self.writing is not None
        work, self.writing = self.writing, None
        write_task(self.journal, None, WriteTask(work, self.replica.log_rolling.due()))
        self.replica.persisted(work.ticket)
        self.replica.apply_committed()

    def sent(self, link: Link) -> list[LinkMessage]:
        """Return the messages that were sent over this link since the last call."""
        ours = [message for to, message in self._sent if to == link and not isinstance(message, Vote)]
        self._sent = [entry for entry in self._sent if entry[0] != link]
        return ours

    def receive(self, link: Link, *messages: LinkMessage) -> None:
        for message in messages:
            self.peer.receive(link, message)
            self.run_iteration()

    # -- roles ----------------------------------------------------------------------------------------

    def follow(self, leader: int, epoch: int, history: Sequence[LinkMessage | Proposal] = ()) -> Link:
        """Join a leader with this history (proposals, or other messages), all of which is committed."""
        link = self.synchronize(leader, epoch, history)
        assert self.replica.serving
        return link

    def synchronize(self, leader: int, epoch: int, history: Sequence[LinkMessage | Proposal]) -> Link:
        """Like `follow`, for a member that may not serve afterwards."""
        self.peer.follow(leader)
        link = self._link(leader)
        self.receive(link, NewEpoch(epoch))
        self.receive(link, *(Append(item) if isinstance(item, Proposal) else item for item in history))
        last = self.peer.history.logged
        self.receive(link, NewLeader(epoch, last), Commit(last))
        return link

    def lead(self, *messages: LinkMessage) -> dict[int, Link]:
        """Become the leader of the other two, which have the same history. The first follower sends
        `messages` together with the acknowledgement that completes the quorum."""
        peer = self.peer
        peer._core.lead()
        links = {member: self._link(member) for member in (2, 3)}
        for link in links.values():
            self.receive(link, Hello(peer.epochs.accepted, observer=False))
        epoch = peer.epochs.accepted
        for link in links.values():
            self.receive(link, AckEpoch(epoch, peer.epochs.current, peer.history.ends))
        peer.receive(links[2], AckNewLeader(epoch, peer.history.logged))
        self.receive(links[2], *messages)
        self.run_iteration()
        self.receive(links[3], AckNewLeader(epoch, peer.history.logged))
        assert self.replica.serving
        return links

    def lose(self, link: Link) -> None:
        """Close the link."""
        self.peer.link_closed(link)
        self.run_iteration()

    def _link(self, member: int) -> Link:
        self._links += 1
        link = Link(member, self._links)
        assert self.peer.link_opened(link)
        self.run_iteration()
        return link

    # -- clients --------------------------------------------------------------------------------------

    def open_client(self, timeout_ms: int = 5000) -> FakeClient:
        """Return a client with a session, which was opened through the current leader."""
        link = self.peer.role.link if isinstance(self.peer.role, Following) else None
        assert link is not None
        client = FakeClient(self)
        client.send_connect(timeout_ms=timeout_ms)
        self.commit(link, self.proposed(link))
        assert client.connect_reply().session_id
        return client

    def proposed(self, link: Link) -> Proposal:
        """Return the proposal that the leader makes of the requests that were forwarded since the last
        call."""
        self.run_iteration()
        requests: list[Request] = []
        for message in self.sent(link):
            if isinstance(message, Payload) and isinstance(forward := decode(message.data), Forward):
                requests += forward.requests
        first = max(self.peer.history.logged, self.peer.epochs.current << 32) + 1
        assign_session_ids(requests, first)
        result = Batch(first, 0, requests)
        return Proposal(first, result.last_zxid, result.encode())

    def commit(self, link: Link, proposal: Proposal) -> None:
        self.receive(link, Append(proposal), Commit(proposal.last_zxid))
