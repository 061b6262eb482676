"""The types that a Zab `Peer` shares with its roles (looking, following and leading) and with its caller."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any, Final, NamedTuple

from coord.wire.peer_messages import Install, Lineage, LinkMessage, Proposal, Vote
from coord.zab.lineage import Refusal

FROM_A_SNAPSHOT: Final = -1
"""The value of `Fetch.after` if the follower needs a snapshot."""


class Link(NamedTuple):
    """Identifies a connection to another member. `number` is different for each connection to that member.
    The connection itself belongs to the peer's caller."""

    member: int
    number: int


class LinkKind(Enum):
    DIRECT = auto()
    """A link to this member's leader, or from a member that wants to follow this one."""
    TO_OBSERVER_MASTER = auto()
    """This observer's link to the follower that serves it."""
    FROM_OBSERVER = auto()
    """A link from an observer that accepts a follower as its observer master."""


class Fetch(NamedTuple):
    """A request to the peer's caller to read the history after the zxid `after` from disk, for a follower.

    The caller passes the proposals up to `until` to `Peer.fetched`. A snapshot precedes them if the log does
    not go back far enough, or if `after` is `FROM_A_SNAPSHOT`. If the result is partial, the peer requests
    the rest. A caller that streams the history to the follower itself reports its progress as a later
    `after`.
    """

    link: Link
    after: int
    until: int


class Epochs(NamedTuple):
    """A member's durable epochs: the newest one that it has accepted, and that of its history."""

    accepted: int
    current: int
    recovering: bool = False
    """Whether the member started with an empty disk and no leader has admitted it as a voter since. It may
    have lost state that it had acknowledged, so it counts toward no quorum (see `learner`)."""
    seeded: bool = False
    """Whether this recovering member has the snapshot with which a migration from ZooKeeper starts. It may
    then vote for a member that also has the later transactions (see `election.seeded_vote_counts`)."""


Addressee = int | Link
"""The destination of a message: a member id for a vote, or a link for any other message."""


@dataclass(slots=True)
class WriteBatch:
    """Changes to persist, in the order of the fields. `ticket` numbers the batch for `Peer.persisted`.

    The history is written before the epochs. In the opposite order, a crash could leave a member with the new
    epoch but without its history, and that member could win an election by its epoch alone (ZOOKEEPER-4643).
    """

    ticket: int
    lineage: Lineage | None = None
    """The summary of the history that this member is about to have."""
    truncate: int | None = None
    """Drop everything after this zxid."""
    install: Install | None = None
    """Replace everything with this snapshot."""
    restored: Any = None
    """For the caller's use: the state that it has built from the snapshot."""
    proposals: list[Proposal] = field(default_factory=list)
    epochs: Epochs | None = None
    members: str = ""
    """For the caller's use: the new member list, if it has changed."""
    defer_sync: bool = False
    """For the caller's use: whether the proposals count as persisted once they are written."""

    def __bool__(self) -> bool:
        return bool(
            self.proposals or self.epochs or self.install or self.lineage or self.truncate is not None
        )


class Ready:
    """The output of a peer that its caller has not taken yet, like `Ready` in etcd's Raft library.

    The parts are taken separately, because they are due at different points of an iteration. Payloads are
    handled first, since they may lead to proposals. Messages are sent before the disk is written, so that all
    members write at the same time. Writes accumulate until the disk is idle (group commit). They are taken
    with `Peer.take_writes`, because the peer tracks them until they are durable.
    """

    __slots__ = ("direct_link_requested", "fetches", "messages", "payloads", "writes")

    def __init__(self) -> None:
        self.writes = WriteBatch(ticket=1)
        """The changes to persist. The batch is false if there are none."""
        self.messages: list[tuple[Addressee, LinkMessage | Vote]] = []
        """The messages to send, in order."""
        self.fetches: list[Fetch] = []
        """Requests to read history from disk for followers."""
        self.payloads: list[tuple[Link, bytes]] = []
        """Opaque messages from other members' replicas, with the links that they came on."""
        self.direct_link_requested = False
        """Whether this observer's next link must go to the leader, because it may become a voter."""

    def take_messages(self) -> list[tuple[Addressee, LinkMessage | Vote]]:
        messages, self.messages = self.messages, []
        return messages

    def take_fetches(self) -> list[Fetch]:
        fetches, self.fetches = self.fetches, []
        return fetches

    def take_payloads(self) -> list[tuple[Link, bytes]]:
        payloads, self.payloads = self.payloads, []
        return payloads

    def take_direct_link_request(self) -> bool:
        requested, self.direct_link_requested = self.direct_link_requested, False
        return requested


def _always(member: int) -> bool:
    return True


class PeerPolicy(NamedTuple):
    """The questions that a peer asks its caller. Most take the id of another member."""

    is_known: Callable[[int], bool] | None = None
    """Whether the caller has the member's address. By default, it knows the members that the log names."""
    contacted_members: Callable[[], Collection[int]] = tuple
    """Returns further members to ask for the leader, whether or not the log names them."""
    can_bootstrap_with: Callable[[int], bool] = _always
    """Whether the member, whose disk is empty, would bootstrap an ensemble with this one."""
    is_being_contacted: Callable[[], bool] = bool  # returns False; the model checker cannot pickle a lambda
    """Whether another server's handshake with this member is in progress."""
    may_vote_for: Callable[[int], bool] = _always
    """Whether a seeded member may vote for the candidate (see `election.seeded_vote_counts`)."""
    serves_observers: bool = False
    """Whether this member acts as an observer master while it follows as a voter."""
    commits_early: bool = False
    """Whether this member sends `EarlyCommit` while it leads."""
    new_epoch_tag: Callable[[], int] = int
    """Returns the tag that identifies a new epoch of this leader in its `Lineage`, or 0 for no tag."""


class PeerStatus(NamedTuple):
    """A snapshot of the state that a peer's caller needs only occasionally, for example for monitoring."""

    round: int
    """The current election round."""
    durable_epochs: Epochs
    highest_epoch_seen: int
    """The newest epoch that a follower reported after this member, as leader, had chosen an older one."""
    is_new: bool
    """Whether this member has no history and has never accepted an epoch."""
    may_vote: bool
    """Whether this member's vote may count, which it does not while it is recovering from an empty disk."""
    lacks_vote: bool
    """Whether this member is a voter of the current configuration, but may not vote."""
    lineage: Lineage  # a summary of the history, with which members detect a stale disk
    complete_before: float
    """The epoch before which this member has every committed write, unless its disk is stale."""
    watermark: int
    """The zxid up to which the history is known to be committed. It survives a restart."""
    durable_watermark: int
    """The watermark to save; 0 while the disk may still hold entries that the history has dropped."""
    unverified_watermark: int
    """The watermark when this member last followed a leader whose lineage was too short to check it."""
    refusal: Refusal | None
    """Why this member last refused to follow a leader. It is cleared when a newer epoch becomes current."""
    abstains: bool
    """Whether this member lets the others elect a leader, because it has failed as their leader."""
