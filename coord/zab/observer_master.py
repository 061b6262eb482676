"""Observer masters: followers that serve observers, so that more observers add no load to the leader.

As in ZooKeeper, an observer master sends its own history to observers, as a leader would. It also forwards
the messages between their replicas and the leader's. It does so only while it follows an established leader,
because its history may still be truncated before that.

The observer master *registers* each observer with the leader. The leader then drops the observer's older link
(connection), creates a logical link with a negative number (`Routes`), and replies with the end of its
history. The observer serves clients only once it has everything up to that zxid. This gives two guarantees:

- A request that the observer sent over an older link is either in that history or is never proposed, so the
  observer can safely resend the remaining requests.
- The observer master has everything that the observer has applied under another observer master.

Only a leader can admit a *recovering* member, one that started with an empty disk. Such an observer stays
recovering, which has no effect while it has no vote. If it becomes a voter, it follows the leader directly.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from coord.wire.peer_messages import (
    Ack,
    AckEpoch,
    AckNewLeader,
    Hello,
    Install,
    LinkMessage,
    NewEpoch,
    ObserverRegistered,
    Payload,
    Ping,
    Proposal,
    RegisterObserver,
    RelayedPayload,
    TransferLeadership,
)
from coord.zab.core import PeerCore
from coord.zab.interfaces import Fetch, Link
from coord.zab.learner import Learner, LearnerPhase


class ServedObserver(Learner):
    """The observer master's view of one observer."""

    number = 0
    """The number under which the leader has registered the observer; 0 until then."""
    required_zxid = 0
    """The zxid that the observer master must have in its log before it synchronizes the observer."""


class ObserverMaster:
    """Serves the observers of a follower. `leader` is the follower's link to its leader in `epoch`."""

    def __init__(self, peer: PeerCore, leader: Link, epoch: int) -> None:
        self._peer = peer
        self._leader = leader
        self._epoch = epoch
        self.learners: dict[Link, ServedObserver] = {}
        self._by_number: dict[int, Link] = {}

    # -- links ----------------------------------------------------------------------------------------

    def link_opened(self, link: Link) -> None:
        for older in [other for other in self.learners if other.member == link.member]:
            self.link_closed(older)
        self.learners[link] = ServedObserver(link)
        # Name the leader. If the observer expected another one, it starts over.
        self._peer.send(link, TransferLeadership(self._leader.member))

    def link_closed(self, link: Link) -> None:
        observer = self.learners.pop(link, None)
        if observer is not None and observer.number:
            del self._by_number[observer.number]
            self._peer.send(self._leader, RegisterObserver(link.member, 0))  # link 0 unregisters it

    def tick(self) -> None:
        for link, observer in list(self.learners.items()):
            if observer.tick(self._peer.timing):
                self.link_closed(link)

    def ping(self, number: int) -> None:
        """Forward the leader's ping, so that observers time out if the leader is dead."""
        for link in self.learners:
            self._peer.send(link, Ping(number))

    # -- history --------------------------------------------------------------------------------------

    def logged(self, proposal: Proposal, previous: int) -> None:
        """Forward a proposal that this follower has logged. `previous` is the zxid before it."""
        for observer in self.learners.values():
            if observer.receives_proposals:
                observer.offer(self._peer, proposal, previous)
            else:
                self._synchronize(observer)

    def committed(self) -> None:
        for observer in self.learners.values():
            if observer.phase is LearnerPhase.ACTIVE:
                observer.send_commit(self._peer)

    def fetched(self, fetch: Fetch, snapshot: Install | None, proposals: Sequence[Proposal]) -> None:
        observer = self.learners.get(fetch.link)
        if observer is not None:
            observer.fetched(self._peer, self._epoch, fetch.after, snapshot, proposals)

    def _synchronize(self, observer: ServedObserver) -> None:
        registered = observer.phase is LearnerPhase.WAITING and observer.number > 0
        if registered and self._peer.history.logged >= observer.required_zxid:
            observer.synchronize(self._peer, self._epoch)

    # -- messages -------------------------------------------------------------------------------------

    def receive(self, link: Link, message: LinkMessage) -> None:
        peer, observer = self._peer, self.learners[link]
        observer.idle_ticks = 0
        match message:
            case Hello() if observer.phase is LearnerPhase.CONNECTED:
                observer.phase = LearnerPhase.DISCOVERY
                peer.send(link, NewEpoch(self._epoch))
            case AckEpoch() if observer.phase is LearnerPhase.DISCOVERY and message.epoch == self._epoch:
                observer.ends, observer.phase = message.ends, LearnerPhase.WAITING
                peer.send(self._leader, RegisterObserver(link.member, link.number))
            case AckNewLeader() if observer.phase is LearnerPhase.SYNCHRONIZED:
                observer.phase = LearnerPhase.ACTIVE
                observer.send_commit(peer)
            case Ack(zxid):
                if not observer.acknowledged(peer, zxid):
                    self.link_closed(link)
                elif observer.phase is LearnerPhase.ACTIVE:
                    observer.send_commit(peer)  # the proposals just sent may already be committed
            case Payload(data) if observer.number:
                peer.send(self._leader, RelayedPayload(link.member, observer.number, data))

    def on_registered(self, message: ObserverRegistered) -> None:
        if not message.link:  # the leader has cancelled this registration
            if message.number in self._by_number:
                self.link_closed(self._by_number[message.number])
            return
        link = Link(message.member, message.link)
        observer = self.learners.get(link)
        if observer is not None:
            observer.number, observer.required_zxid = message.number, message.zxid
            self._by_number[message.number] = link
            self._synchronize(observer)
        elif all(other.member != message.member for other in self.learners):
            # The observer has left in the meantime.
            self._peer.send(self._leader, RegisterObserver(message.member, 0))

    def forward_to_observer(self, message: RelayedPayload) -> None:
        """Forward a message from the leader's replica to an observer's replica."""
        link = self._by_number.get(message.number)
        if link is not None:
            self._peer.send(link, Payload(message.data))


class Routes:
    """The leader's routing table for messages between replicas.

    It contains the links of the direct followers, and a logical link for each observer at an observer master.
    """

    def __init__(self, peer: PeerCore) -> None:
        self._peer = peer
        self._next_hop: dict[Link, Link] = {}  # the real link for each real or logical link
        self._last_number = 0

    def __contains__(self, link: object) -> bool:
        return link in self._next_hop

    def __iter__(self) -> Iterator[Link]:
        return iter(self._next_hop)

    @property
    def relayed(self) -> set[int]:
        """The ids of the observers that follow an observer master."""
        return {link.member for link, hop in self._next_hop.items() if hop is not link}

    def add(self, link: Link) -> None:
        self._forget(link.member)
        self._next_hop[link] = link

    def remove(self, ended: Link) -> None:
        """Remove a closed link, and all logical links that were routed through it."""
        self._next_hop = {link: hop for link, hop in self._next_hop.items() if hop != ended}

    def _forget(self, member: int) -> None:
        """Drop the member's links. If a registration has arrived late, the member may still be using one of
        them, so tell its observer master to disconnect it. (`Leading.tick` closes a direct link.)"""
        for link in [link for link in self._next_hop if link.member == member]:
            hop = self._next_hop.pop(link)
            if hop is not link:
                self._peer.send(hop, ObserverRegistered(member, 0, -link.number, 0))

    def register(self, master: Link, message: RegisterObserver) -> None:
        if not message.link:  # the observer has left this observer master
            gone = (message.member, master)
            hops = self._next_hop.items()
            self._next_hop = {link: hop for link, hop in hops if (link.member, hop) != gone}
            return
        self._forget(message.member)
        self._last_number += 1
        self._next_hop[Link(message.member, -self._last_number)] = master
        logged = self._peer.history.logged
        self._peer.send(master, ObserverRegistered(message.member, message.link, self._last_number, logged))

    def receive(self, master: Link, message: RelayedPayload) -> None:
        link = Link(message.member, -message.number)
        if self._next_hop.get(link) == master:  # otherwise the observer has registered elsewhere since
            self._peer.ready.payloads.append((link, message.data))

    def route(self, to: Link, message: Payload) -> tuple[Link, LinkMessage]:
        """Return the real link for a message to `to`, and the message as it is sent on that link."""
        if to.number > 0 or to not in self._next_hop:
            return to, message
        return self._next_hop[to], RelayedPayload(to.member, -to.number, message.data)
