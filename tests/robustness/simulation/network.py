"""The simulated network: votes can be lost, delayed or duplicated, and links keep their order or break.

A `Host` is anything that uses links, such as a member or a client. The network does not interpret
messages.

A partition (`block`) is one-way. Votes are lost in it, while messages on a link wait until it is healed, or
forever if the link is closed first. The remote end learns of a close after all earlier messages, at once if
the link is reset, and never if the host has failed.

On a throttled route (`throttle`), a message takes time in proportion to its size and delays those behind it.
Meanwhile, the receiver sees that bytes are arriving.

A route may lose large packets (`lose_large`), as with a wrong MTU. Votes and other small messages pass, but
the first large message blocks its link until the route is healed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any, Protocol

from coord.wire.peer_messages import Append, Install, Payload, Vote
from coord.zab.interfaces import Link

if TYPE_CHECKING:
    from tests.robustness.simulation.member import Member
    from tests.robustness.simulation.timeline import Timeline

CONNECT_TICKS = 40.0
"""The timeout of a connection attempt, as in the I/O layer (`MEMBER_CONNECT_SECONDS`)."""

PART_TICKS = 2.0
"""The interval at which parts of a large message arrive."""


@dataclass(frozen=True, slots=True)
class Conditions:
    """The mean delay in ticks, and the probabilities that a vote is lost or duplicated."""

    delay: float = 0.05
    lost: float = 0.0
    repeated: float = 0.0
    jitter: bool = True
    """Whether delays vary, so that votes can be reordered."""


class Host(Protocol):
    """A participant of the network, which is addressed by its id."""

    id: int

    @property
    def up(self) -> bool: ...
    @property
    def incarnation(self) -> int: ...
    def defer(self, action: Callable[[], None]) -> bool: ...
    def accepted(self, end: Endpoint) -> None: ...
    def connected(self, end: Endpoint | None) -> None: ...
    def disconnected(self, end: Endpoint) -> None: ...
    def receive(self, end: Endpoint, message: Any) -> None: ...
    def receive_part(self, end: Endpoint) -> None: ...


class Endpoint:
    """One end of a connection. `link` is the name under which its owner knows the connection."""

    def __init__(self, member: Host, link: Link) -> None:
        self.member = member
        self.link = link
        self.open = True
        self.incoming: deque[Any | None] = deque()
        """Messages that were sent but not yet delivered. None marks the end of the stream."""
        self.last_arrival = 0.0
        self.other: Endpoint


class ClusterNetwork:
    def __init__(self, timeline: Timeline, random: Random) -> None:
        self.conditions = Conditions()
        self.links: list[tuple[Endpoint, Endpoint]] = []
        self._timeline = timeline
        self._random = random
        self._blocked: set[tuple[int, int]] = set()
        self._slow: dict[tuple[int, int], float] = {}
        self._throttle: dict[tuple[int, int], float] = {}
        self._size_limits: dict[tuple[int, int], int] = {}
        self._links_opened = 0

    # -- faults -----------------------------------------------------------------------------------------

    def block(self, sender: int, receiver: int) -> None:
        self._blocked.add((sender, receiver))

    def slow(self, sender: int, receiver: int, factor: float) -> None:
        self._slow[sender, receiver] = factor

    def throttle(self, sender: int, receiver: int, rate: float) -> None:
        """Limit the route to `rate` bytes per tick."""
        self._throttle[sender, receiver] = rate

    def lose_large(self, sender: int, receiver: int, size_max: int) -> None:
        """Let the route carry only messages of up to `size_max` bytes."""
        self._size_limits[sender, receiver] = size_max

    def unblock(self, sender: int, receiver: int) -> None:
        self._blocked.discard((sender, receiver))
        for ends in self.links:
            for end in ends:
                if (end.link.member, end.member.id) == (sender, receiver):
                    self._resume_pending(end)

    def heal(self) -> None:
        """Remove all partitions, delays, and limits on bandwidth and size."""
        self._blocked.clear()
        self._slow.clear()
        self._throttle.clear()
        self._size_limits.clear()
        for ends in self.links:
            for end in ends:
                self._resume_pending(end)

    def _resume_pending(self, end: Endpoint) -> None:
        end.last_arrival = self._timeline.now
        for message in end.incoming:
            self._schedule_delivery(end, message)

    def reaches(self, sender: int, receiver: int) -> bool:
        return (sender, receiver) not in self._blocked

    def _delay(self, sender: int, receiver: int) -> float:
        factor = self._slow.get((sender, receiver), 1.0)
        chance = self._random.expovariate(2.0) if self.conditions.jitter else 0.5
        return factor * self.conditions.delay * (0.5 + chance)

    # -- votes ----------------------------------------------------------------------------------------

    def send_vote(self, sender: Member, receiver: Member, vote: Vote) -> None:
        copies = 1 + (self._random.random() < self.conditions.repeated)
        for _ in range(copies):
            if self.reaches(sender.id, receiver.id) and self._random.random() >= self.conditions.lost:
                delay = self._delay(sender.id, receiver.id)
                # A vote travels over a connection, which does not outlive the receiver's process.
                receive_vote = partial(self._deliver_vote, receiver, receiver.incarnation, sender.id, vote)
                self._timeline.after(delay, receive_vote)

    def _deliver_vote(self, receiver: Member, incarnation: int, sender: int, vote: Vote) -> None:
        if receiver.incarnation == incarnation:
            receiver.receive_vote(sender, vote)

    # -- links ----------------------------------------------------------------------------------------

    def connect(self, opener: Host, acceptor: Host) -> None:
        """After a delay, notify both sides of the new link, or notify the opener that the attempt failed."""
        delay = self._delay(opener.id, acceptor.id) + self._delay(acceptor.id, opener.id)
        in_time = delay <= CONNECT_TICKS
        attempt = partial(self._connect, opener, opener.incarnation, acceptor, in_time)
        self._timeline.after(min(delay, CONNECT_TICKS), attempt)

    def _connect(self, opener: Host, incarnation: int, acceptor: Host, in_time: bool) -> None:
        if opener.incarnation != incarnation:
            return
        reachable = self.reaches(opener.id, acceptor.id) and self.reaches(acceptor.id, opener.id)
        if not acceptor.up or not reachable or not in_time:
            opener.connected(None)
            return
        self._links_opened += 1
        near = Endpoint(opener, Link(acceptor.id, self._links_opened))
        far = Endpoint(acceptor, Link(opener.id, self._links_opened))
        near.other, far.other = far, near
        self.links = [ends for ends in self.links if ends[0].open or ends[1].open]
        self.links.append((near, far))
        acceptor.accepted(far)
        opener.connected(near)

    def send(self, end: Endpoint, message: Any) -> None:
        if end.open:
            self._enqueue(end.other, message)

    def close(self, end: Endpoint) -> None:
        """Close one end. The other end learns of it after the messages in flight."""
        if end.open:
            end.open = False
            self._enqueue(end.other, None)

    def vanish(self, end: Endpoint) -> None:
        """Close one end without notifying the other, as when a host fails."""
        end.open = False

    def reset(self, end: Endpoint) -> None:
        """Drop the messages in flight in both directions. Each end learns of the reset after a delay."""
        for side in (end, end.other):
            side.incoming.clear()
            self._enqueue(side, None)

    def _enqueue(self, to: Endpoint, message: Any | None) -> None:
        to.incoming.append(message)
        self._schedule_delivery(to, message)

    def _schedule_delivery(self, end: Endpoint, message: Any | None) -> None:
        """Schedule a delivery at this end, after all earlier ones."""
        route, incarnation = (end.link.member, end.member.id), end.member.incarnation
        arrival = max(end.last_arrival, self._timeline.now + self._delay(*route))
        if route in self._throttle:
            complete_at = arrival + size_of(message) / self._throttle[route]
            while (arrival := arrival + PART_TICKS) < complete_at:
                self._timeline.at(arrival, partial(self._deliver_part, end, incarnation))
            arrival = complete_at
        end.last_arrival = arrival
        self._timeline.at(arrival, partial(self._deliver, end, incarnation))

    def _is_stuck(self, end: Endpoint) -> bool:
        """Return whether the route cannot carry the next message for this end."""
        route = end.link.member, end.member.id
        is_too_large = route in self._size_limits and size_of(end.incoming[0]) > self._size_limits[route]
        return is_too_large or not self.reaches(*route)

    def take_due(self, end: Endpoint, ticks: float) -> list[Any]:
        """Remove and return the messages for this end, if they all arrive within `ticks` from now."""
        messages = []
        if end.last_arrival <= self._timeline.now + ticks:
            while end.open and end.incoming and end.incoming[0] is not None and not self._is_stuck(end):
                messages.append(end.incoming.popleft())
        return messages

    def _deliver_part(self, end: Endpoint, incarnation: int) -> None:
        member = end.member
        if not end.open or not end.incoming or member.incarnation != incarnation:
            return
        if self._is_stuck(end):
            return
        if not member.defer(partial(self._deliver_part, end, incarnation)):
            member.receive_part(end)

    def _deliver(self, end: Endpoint, incarnation: int) -> None:
        member = end.member
        if not end.open or not end.incoming or member.incarnation != incarnation:
            return
        if self._is_stuck(end):
            return  # until the route is healed
        if member.defer(partial(self._deliver, end, incarnation)):
            return
        message = end.incoming.popleft()
        if message is None:
            end.open = False
            member.disconnected(end)
        else:
            member.receive(end, message)


def size_of(message: Any | None) -> int:
    """Return the size in bytes. Small messages count as zero."""
    match message:
        case Append(proposal):
            return len(proposal.payload)
        case Install(_, chunks):
            return sum(map(len, chunks))
        case Payload(data):
            return len(data)
    return 0
