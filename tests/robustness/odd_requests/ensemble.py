"""Connects members in memory. A message arrives at once, unless its sender or receiver is isolated."""

from __future__ import annotations

from itertools import count

from coord.wire.peer_messages import Vote
from coord.zab.following import Following
from coord.zab.interfaces import Link
from tests.robustness.odd_requests.member import Member


class Ensemble:
    def __init__(self, members: list[Member]) -> None:
        self.members = members
        self.isolated_id: int | None = None
        self._by_id = {member.id: member for member in members}
        self._remote_ends: dict[tuple[int, Link], Link] = {}
        self._link_numbers = count(1)
        self._exchange_peer_infos()

    def restart(self, member: Member) -> None:
        member.restart()
        self._exchange_peer_infos()

    def settle(self, iterations: int = 2000) -> None:
        """Run the members until they are idle, but for at most this number of iterations."""
        for _ in range(iterations):
            busy = [self._step(member) for member in self.members]
            if not any(busy):
                return

    def advance(self, ticks: int) -> None:
        for _ in range(ticks):
            for member in self.members:
                member.tick()
            self.settle()

    def _exchange_peer_infos(self) -> None:
        for member in self.members:
            member.replica.members.peer_infos = {
                other.id: other.replica.members.peer_info() for other in self.members if other is not member
            }

    def _reaches(self, sender: int, receiver: int) -> bool:
        return receiver in self._by_id and self.isolated_id not in (sender, receiver)

    def _step(self, member: Member) -> bool:
        """Run an iteration, and deliver its messages. Return whether there may be more to do."""
        member.run_iteration()
        messages = member.peer.ready.take_messages()
        for addressee, message in messages:
            if isinstance(message, Vote):
                if self._reaches(member.id, addressee):
                    self._by_id[addressee].peer.receive_vote(member.id, message)
            elif remote_end := self._remote_ends.get((member.id, addressee)):
                receiver = self._by_id[addressee.member].peer
                if remote_end in receiver.role.links:
                    receiver.receive(remote_end, message)
        self._close_broken_links(member)
        self._connect_to_leader(member)
        return bool(messages) or member.has_work

    def _close_broken_links(self, member: Member) -> None:
        links = [link for owner, link in self._remote_ends if owner == member.id]
        for link in links:
            if link not in member.peer.role.links or not self._reaches(member.id, link.member):
                remote_end = self._remote_ends[member.id, link]
                self._close(member, link)
                self._close(self._by_id[link.member], remote_end)

    def _close(self, member: Member, link: Link) -> None:
        del self._remote_ends[member.id, link]
        if link in member.peer.role.links:
            member.peer.link_closed(link)

    def _connect_to_leader(self, member: Member) -> None:
        role = member.peer.role
        if not (isinstance(role, Following) and role.link is None and self._reaches(member.id, role.leader)):
            return
        leader = self._by_id[role.leader]
        to_leader = Link(leader.id, next(self._link_numbers))
        to_follower = Link(member.id, to_leader.number)
        if leader.peer.elected and leader.peer.link_opened(to_follower):
            self._remote_ends[member.id, to_leader] = to_follower
            self._remote_ends[leader.id, to_follower] = to_leader
            member.peer.link_opened(to_leader)
