"""The messages of the Zab protocol between members. `peer_codec` encodes them, and `coord.zab` handles them.

A `Vote` travels on the election port, and may be lost or duplicated. All other messages travel on a *link*:
the connection that a follower (F) opens to its leader (L) on the quorum port. They arrive in order, or else
the link breaks.

====================  =========  ============================================================
`Hello`               F -> L     opens discovery, with the follower's accepted epoch
`NewEpoch`            L -> F     proposes the leader's epoch
`AckEpoch`            F -> L     the epoch is durable; reports the follower's history
`Lineage`             L -> F     opens synchronization, with a summary of the leader's history
`Truncate`            L -> F     drop everything after this zxid
`Install`             L -> F     replace everything with this snapshot
`Append`              L -> F     an old or new proposal
`NewLeader`           L -> F     the history is complete: persist it, then make the epoch current
`AckNewLeader`        F -> L     both the history and the epoch are durable
`Ack`                 F -> L     everything up to this zxid is durable
`Commit`              L -> F     everything up to this zxid is committed
`EarlyCommit`         L -> F     a `Commit` that applies once the receiver has the entries on disk
`Ping`, `Pong`        both       checks that the other side is alive, and that the leader still leads
`Admit`               L -> F     a follower that started with an empty disk may now vote
`TransferLeadership`  L -> F     follow the named member, without an election
`Payload`             both       data between the members' replicas, which is opaque to Zab
`RegisterObserver`    F -> L     the follower serves this observer, as its *observer master*
`ObserverRegistered`  L -> F     the observer needs everything up to this zxid
`RelayedPayload`      both       a `Payload` from or to such an observer
====================  =========  ============================================================
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Iterable, Iterator
from enum import IntEnum

from coord.wire.quick_dataclass import QuickDataclass


class MemberRole(IntEnum):
    """The state of a vote's sender, like ZooKeeper's `ServerState`."""

    LOOKING = 0
    FOLLOWING = 1
    LEADING = 2
    OBSERVING = 3


class Proposal(QuickDataclass, frozen=True):
    """A batch of consecutive entries. `payload` is also the log record."""

    first_zxid: int
    last_zxid: int
    payload: bytes


class Vote(QuickDataclass, frozen=True):
    """A vote for the candidate `leader`, whose history ends at `epoch` and `zxid`.

    If the sender is not looking, `leader` is its leader in `epoch`. `is_new` means that the sender has no
    history and has never accepted an epoch.
    """

    round: int
    leader: int
    epoch: int
    zxid: int
    state: MemberRole
    is_new: bool = False

    @property
    def has_no_candidate(self) -> bool:
        """Whether the vote names no candidate. `leader` cannot show that, because 0 is a valid id."""
        return self.epoch < 0

    @property
    def rank(self) -> tuple[int, int, int]:
        """The sort key of candidates. The more recent history ranks higher, and the id breaks ties."""
        return self.epoch, self.zxid, self.leader


class LinkMessage(QuickDataclass, frozen=True):
    """The base class of all messages on a link."""


class Hello(LinkMessage, frozen=True):
    """`accepted` is the newest epoch that the sender has accepted. `recovering` means that the sender started
    with an empty disk and must not count toward a quorum."""

    accepted: int
    observer: bool = False
    recovering: bool = False


class NewEpoch(LinkMessage, frozen=True):
    epoch: int


class AckEpoch(LinkMessage, frozen=True):
    """`ends` has the last zxid of each epoch in the sender's history, oldest first, and `current` is the
    epoch of that history. `counts` is False if the sender had accepted this epoch before, perhaps from
    another leader. The acknowledgement then does not count toward the quorum."""

    epoch: int
    current: int
    ends: tuple[int, ...]
    counts: bool = True


class Lineage(LinkMessage, frozen=True):
    """A summary of a history, which shows whether two members' committed histories have diverged.

    `ends` has the last zxid of each epoch, oldest first; an epoch without entries ends with counter 0. `tags`
    has a unique number that each epoch's leader chose, or 0 if it is unknown. The history is known to be
    committed up to `committed`. The message is sent only to members whose version supports it.
    """

    ends: tuple[int, ...]
    tags: tuple[int, ...]
    committed: int = 0


class Truncate(LinkMessage, frozen=True):
    zxid: int


class ChunksOnDisk(Iterable[bytes]):
    """The chunks of a received snapshot that does not fit into memory. They can be iterated repeatedly."""

    @abstractmethod
    def save(self, zxid: int, with_progress: Callable[[Iterable[bytes]], Iterator[bytes]]) -> None:
        """Verify that this is the state at `zxid`, and make it durable. Raises `ProtocolError` or
        `StorageFailed`."""

    @abstractmethod
    def purge_older(self) -> None:
        """Delete the surplus snapshots, which would accumulate if a catch-up needs several."""


class Install(LinkMessage, frozen=True):
    """A complete snapshot of the state at `zxid`."""

    zxid: int
    chunks: Iterable[bytes] | ChunksOnDisk


class Append(LinkMessage, frozen=True):
    proposal: Proposal


class NewLeader(LinkMessage, frozen=True):
    epoch: int
    zxid: int


class AckNewLeader(LinkMessage, frozen=True):
    epoch: int
    zxid: int


class Ack(LinkMessage, frozen=True):
    zxid: int


class Commit(LinkMessage, frozen=True):
    zxid: int


class EarlyCommit(LinkMessage, frozen=True):
    """Only the receiver's copy is missing from a quorum for the entries up to `zxid`, so they are committed
    as soon as they are on its disk. Sent only to members whose version supports it."""

    zxid: int


class Ping(LinkMessage, frozen=True):
    number: int


class Pong(LinkMessage, frozen=True):
    """Answers the ping with the same `number`. Number 0 reports that part of a large message has arrived."""

    number: int


class Admit(LinkMessage, frozen=True):
    pass


class TransferLeadership(LinkMessage, frozen=True):
    """The sender stops leading, and `leader`, which has the whole history, should lead next. As the first
    message from an observer master, it names that member's current leader."""

    leader: int


class Payload(LinkMessage, frozen=True):
    data: bytes


class RegisterObserver(LinkMessage, frozen=True):
    """`member` is the observer's id. `link` numbers its link to the sender, or is 0 if that has closed."""

    member: int
    link: int


class ObserverRegistered(LinkMessage, frozen=True):
    """The leader identifies the observer by `number` from now on. If `link` is 0, the registration with that
    number is cancelled instead: the observer has another link, or must reconnect."""

    member: int
    link: int
    number: int
    zxid: int


class RelayedPayload(LinkMessage, frozen=True):
    member: int
    number: int
    data: bytes
