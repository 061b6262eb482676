"""Detects that another member's history lacks a committed write, as it can after a stale disk is restored.

Zab assumes that no disk goes back in time. A stale disk can form a quorum under an old configuration, and
reuse epochs and zxids. To detect this, a `Lineage` summarizes a history: for each epoch it has the last zxid
and a *tag*, a unique number chosen by the epoch's leader. It also has the *commit watermark*, the zxid up to
which the history is known to be committed. Every branch of a history begins with a new epoch, so two
histories are equal up to a zxid if and only if both reach it in an epoch with the same tag.

A lineage lists every epoch since the first one that it records. Missing information (an earlier epoch, or the
tag 0) never counts as evidence. docs/design/divergent_histories.md describes the design and its limits.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from coord.wire.peer_messages import Lineage
from coord.zab.history import History, counter_of, epoch_of

EPOCHS_KEPT: Final = 1000
UNKNOWN: Final = Lineage((), ())


class Refusal(NamedTuple):
    """The reason why this member has refused to follow `leader`."""

    leader: int
    missing: int
    """A zxid in this member's history that the leader's history lacks."""
    ours: Lineage
    theirs: Lineage
    """The leader's lineage, or `UNKNOWN` if the leader was refused for a `Truncate` or an `Install`."""


class LineageTracker:
    """Extends a member's `History` with the epochs before its snapshot, the tags and the commit watermark."""

    def __init__(self, history: History, saved: Lineage, committed: Iterable[int]) -> None:
        """`saved` is the lineage on disk, which may be outdated. The zxids in `committed` are committed."""
        self._history = history
        self._save(saved)
        ends = {epoch_of(end): end for end in history.ends}
        # A damaged log may end before a committed zxid.
        self._watermark = max((min(zxid, ends.get(epoch_of(zxid), 0)) for zxid in committed), default=0)

    def _save(self, lineage: Lineage) -> None:
        self._saved = lineage
        self._tags = _tags_of(lineage)

    def tag_of(self, epoch: int) -> int:
        """Return the epoch's tag, or 0 if it is unknown."""
        return self._tags.get(epoch, 0)

    @property
    def watermark(self) -> int:
        """The zxid up to which the history is known to be committed, from this run or an earlier one."""
        return max(self._watermark, self._history.committed)

    def lineage(self, current_epoch: int) -> Lineage:
        ends = list(self._history.ends)
        first = epoch_of(ends[0])
        if first in self._tags:  # otherwise an unknown part lies between the saved epochs and the log
            ends[:0] = [end for end in self._saved.ends if epoch_of(end) < first]
        if current_epoch > epoch_of(ends[-1]):
            ends.append(current_epoch << 32)
        kept = tuple(ends[-EPOCHS_KEPT:])
        return Lineage(kept, tuple(self.tag_of(epoch_of(end)) for end in kept), self.watermark)

    def begin_epoch(self, epoch: int, tag: int) -> None:
        """Record the tag of a new epoch that this member leads."""
        lineage = self.lineage(epoch)
        self._save(lineage.replaced(tags=(*lineage.tags[:-1], tag)))

    def adopt(self, leaders: Lineage) -> Lineage:
        """Adopt the leader's lineage before synchronizing with it. Return the lineage to save: the leader's,
        plus the earlier epochs and the tags that only this member knows."""
        ours = self.lineage(0)
        tags = {epoch_of(end): tag for end, tag in _epochs_with_entries(ours)}
        first = epoch_of(leaders.ends[0])
        earlier = [end for end in ours.ends if epoch_of(end) < first] if first in tags else []
        tags |= {epoch: tag for epoch, tag in _tags_of(leaders).items() if tag}
        ends = (*earlier, *leaders.ends)
        self._save(Lineage(ends, tuple(tags.get(epoch_of(end), 0) for end in ends)))
        return self._saved


def missing_commit(lineage: Lineage, other: Lineage) -> int:
    """Return a zxid from the first epoch in which `other` has a commit that `lineage` lacks, or 0."""
    return next(_missing(lineage, other, other.committed), (0, 0))[0]


def reused_zxid(lineage: Lineage, other: Lineage) -> int:
    """Return a zxid that the two histories have assigned to different entries, or 0."""
    tags = {epoch_of(end): tag for end, tag in _epochs_with_entries(lineage)}
    for end, tag in _epochs_with_entries(other):
        if _differ(tag, tags.get(epoch_of(end), 0)):
            return (epoch_of(end) << 32) + 1
    return 0


def covers(lineage: Lineage, zxid: int) -> bool:
    """Whether the lineage goes back far enough to show whether its history contains `zxid`."""
    return not counter_of(zxid) or (bool(lineage.ends) and epoch_of(lineage.ends[0]) <= epoch_of(zxid))


def have_diverged(ours: Lineage, theirs: Lineage, complete_before: float) -> bool:
    """Whether `theirs` has a committed write that `ours` lacks and can never receive. The caller guarantees
    that `ours` has every committed write of the epochs before `complete_before`."""
    missing = missing_commit(ours, theirs)
    if not missing:
        return False
    epoch = epoch_of(missing)
    is_other_epoch = epoch == complete_before and _differ(
        _tags_of(ours).get(epoch, 0), _tags_of(theirs)[epoch]
    )
    return epoch < complete_before or is_other_epoch or missing_commit(theirs, ours) > 0


def is_later_branch(ours: Lineage, theirs: Lineage) -> bool:
    """Whether `ours` wrote its first entry after the divergence later than `theirs` did. A disk is restored
    after the original has continued, so the later branch is usually the stale one."""
    return _branch_age(ours, theirs) > _branch_age(theirs, ours)


def is_own_commit(zxid: int, lineage: Lineage, other: Lineage) -> bool:
    """Whether `lineage` has committed `zxid` after it diverged from `other`."""
    return zxid <= lineage.committed and any(_missing(other, lineage, zxid))


def _branch_age(lineage: Lineage, other: Lineage) -> tuple[int, int]:
    """Return a sort key for the time of the branch's first entry that `other` lacks. From early to late: in a
    shared epoch, in an epoch of its own (ordered by tag, which contains a timestamp), or never."""
    for zxid, tag in _missing(other, lineage, lineage.ends[-1]):
        is_common = any(
            epoch_of(end) == epoch_of(zxid) and not _differ(tag, theirs)
            for end, theirs in _epochs_with_entries(other)
        )
        return (0, 0) if is_common else (1, tag)
    return 2, 0


def _missing(lineage: Lineage, other: Lineage, upto: int) -> Iterator[tuple[int, int]]:
    """Yield the last zxid and tag of each epoch of `other`, up to `upto`, that `lineage` lacks in part."""
    ends = {epoch_of(end): end for end in lineage.ends}
    tags = _tags_of(lineage)
    for end, tag in _epochs_with_entries(other):
        epoch = epoch_of(end)
        zxid = min(end, upto)
        if epoch > epoch_of(upto) or not counter_of(zxid):
            return
        if covers(lineage, zxid) and (ends.get(epoch, 0) < zxid or _differ(tag, tags[epoch])):
            yield zxid, tag


def _epochs_with_entries(lineage: Lineage) -> Iterator[tuple[int, int]]:
    return ((end, tag) for end, tag in zip(lineage.ends, lineage.tags, strict=True) if counter_of(end))


def _tags_of(lineage: Lineage) -> dict[int, int]:
    return dict(zip(map(epoch_of, lineage.ends), lineage.tags, strict=True))


def _differ(tag: int, other: int) -> bool:
    """Whether both tags are known and different."""
    return 0 != tag != other != 0
