"""The record of a znode that this session has created, which a recipe passes from the wait to the release."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from coord import Client
from coord.client.deletion_watch import DeletionWatch


@dataclass(frozen=True, slots=True)
class OwnZnode:
    """An ephemeral znode of this session that backs a grant."""

    path: str
    czxid: int
    session_id: int
    attempt_id: bytes | None = None
    """A unique value in the znode's data. It is needed if other clients may reuse the name."""
    token: int = 0
    """The fencing token if it is inherited from an earlier grant. 0 means that the token is `czxid`."""
    deletion_watch: DeletionWatch | None = field(default=None, compare=False, repr=False)

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]

    def watched(self, client: Client) -> OwnZnode:
        """Return this znode with a `deletion_watch`."""
        if self.deletion_watch is not None:
            return self
        return replace(self, deletion_watch=DeletionWatch(client, self.path, self.czxid))

    @property
    def is_deleted(self) -> bool:
        """Whether its watch, if it has one, has reported its deletion."""
        return self.deletion_watch is not None and self.deletion_watch.deleted
