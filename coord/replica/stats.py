"""The server's counters and latency statistics, which the four-letter words and the metrics report.

The dataclasses have no `__eq__` or `__repr__`, because generating these would slow down the server's start.
"""

from __future__ import annotations

from dataclasses import dataclass, field, fields
from typing import Final

EXACT_MAX: Final = 128
"""A `Distribution` counts values below this limit exactly, and rounds others to their 7 highest bits."""

LATENCIES_MAX: Final = 16
"""How many distinct read or write latencies a connection buffers before it adds them to the statistics."""


@dataclass(slots=True, eq=False, repr=False)
class Summary:
    """The count, sum, minimum, maximum and last value of a series of integers, such as latencies or sizes."""

    count: int = 0
    total: int = 0
    low: int = 0
    high: int = 0
    last: int = 0

    def add(self, value: int, times: int = 1) -> None:
        if value < self.low or not self.count:
            self.low = value
        if value > self.high:
            self.high = value
        self.count += times
        self.total += value * times
        self.last = value

    @property
    def average(self) -> float:
        return self.total / self.count if self.count else 0.0


@dataclass(slots=True, eq=False, repr=False)
class Distribution(Summary):
    """A summary that also provides quantiles, accurate to one part in 64, in a few kilobytes at most."""

    counts: dict[int, int] = field(default_factory=dict)
    """A histogram: how often each rounded value was added."""
    checkpoints: tuple[dict[int, int], dict[int, int]] = field(default=({}, {}), compare=False)
    """Copies of `counts` from the last two calls of `rotate_window`."""

    def add(self, value: int, times: int = 1) -> None:
        Summary.add(self, value, times)
        if value >= EXACT_MAX:
            shift = value.bit_length() - EXACT_MAX.bit_length() + 1
            value = value >> shift << shift
        self.counts[value] = self.counts.get(value, 0) + times

    def rotate_window(self) -> None:
        """Start a new time window. Only the values in the new and the previous window count as recent."""
        self.checkpoints = self.checkpoints[1], dict(self.counts)

    def quantile(self, share: float, *, recent: bool = False) -> int | None:
        """Return the smallest value that at least `share` of the values do not exceed; None if empty."""
        before = self.checkpoints[0] if recent else {}
        counts = {value: count - before.get(value, 0) for value, count in self.counts.items()}
        rank = share * sum(counts.values())
        cumulative = 0
        for value in sorted(filter(counts.get, counts)):
            cumulative += counts[value]
            if cumulative >= rank:
                return max(value, self.low)
        return None


@dataclass(slots=True, eq=False, repr=False)
class ServerStats:
    """The server's statistics since its start or the last `srst` command. All times are in milliseconds."""

    received: int = 0
    sent: int = 0
    latency: Summary = field(default_factory=Summary)

    auth_failed_count: int = 0
    """As in ZooKeeper, `srst` does not reset this counter."""
    proposals: Summary = field(default_factory=Summary)
    """The sizes in bytes of this member's proposals since it became the leader."""

    # The remaining fields are named after ZooKeeper's metrics. `operating.monitoring.metrics` describes them.
    readlatency: Distribution = field(default_factory=Distribution)
    updatelatency: Distribution = field(default_factory=Distribution)
    bytes_received_count: int = 0
    response_bytes: int = 0
    watch_bytes: int = 0
    connection_request_count: int = 0
    connection_revalidate_count: int = 0
    revalidate_count: int = 0
    cnxn_closed_without_zk_server_running: int = 0
    non_mtls_local_conn_count: int = 0
    non_mtls_remote_conn_count: int = 0
    ensemble_auth_success: int = 0
    ensemble_auth_fail: int = 0
    ensemble_auth_skip: int = 0
    connection_drop_count: int = 0
    connection_rejected: int = 0
    large_requests_rejected: int = 0
    unsuccessful_handshake: int = 0
    tls_handshake_exceeded: int = 0
    watch_resumptions: int = 0
    watch_rereads: int = 0
    stale_sessions_expired: int = 0
    sessionless_connections_expired: int = 0
    node_created_watch_count: Distribution = field(default_factory=Distribution)
    node_deleted_watch_count: Distribution = field(default_factory=Distribution)
    node_changed_watch_count: Distribution = field(default_factory=Distribution)
    node_children_watch_count: Distribution = field(default_factory=Distribution)

    proposal_count: int = 0
    commit_count: int = 0
    learner_proposal_received_count: int = 0
    learner_commit_received_count: int = 0
    propagation_latency: Distribution = field(default_factory=Distribution)
    quorum_ack_latency: Distribution = field(default_factory=Distribution)
    looking_count: int = 0
    election_time: Distribution = field(default_factory=Distribution)
    unavailable_time: Distribution = field(default_factory=Distribution)
    leader_unavailable_time: Distribution = field(default_factory=Distribution)
    follower_sync_time: Distribution = field(default_factory=Distribution)
    observer_sync_time: Distribution = field(default_factory=Distribution)
    diff_count: int = 0
    snap_count: int = 0

    fsynctime: Distribution = field(default_factory=Distribution)
    snapshottime: Distribution = field(default_factory=Distribution)
    snapshot_error_count: int = 0
    digest_mismatches_count: int = 0
    dbinittime: Distribution = field(default_factory=Distribution)
    startup_snap_load_time: Distribution = field(default_factory=Distribution)
    startup_txns_load_time: Distribution = field(default_factory=Distribution)
    startup_txns_loaded: Distribution = field(default_factory=Distribution)

    def replied(self, latency_ms: int, times: int = 1, updates: int = 0) -> None:
        """Count `times` replies with the same latency, of which `updates` were replies to writes."""
        self.sent += times
        self.latency.add(latency_ms, times)
        if updates:
            self.updatelatency.add(latency_ms, updates)
        if updates < times:
            self.readlatency.add(latency_ms, times - updates)

    @property
    def proposal_sizes(self) -> tuple[int, int, int]:
        """The last, the smallest and the largest proposal size; -1 each if there were no proposals."""
        sizes = self.proposals
        return (sizes.last, sizes.low, sizes.high) if sizes.count else (-1, -1, -1)

    def rotate_window(self) -> None:
        """Start a new time window for the recent quantiles of all distributions."""
        for stat_field in fields(self):
            if isinstance(value := getattr(self, stat_field.name), Distribution):
                value.rotate_window()

    def reset(self) -> None:
        new = ServerStats(auth_failed_count=self.auth_failed_count)
        for stat_field in fields(self):
            setattr(self, stat_field.name, getattr(new, stat_field.name))


@dataclass(slots=True, eq=False, repr=False)
class ConnectionStats:
    """A connection's statistics since it was opened or since the last `crst` command."""

    established_ms: int
    """The Unix time at which the connection was established. It is not reset."""
    received: int = 0
    sent: int = 0
    last_op: int | None = None
    """The opcode of the last reply."""
    last_xid: int = -1
    last_zxid: int = -1
    last_reply_ms: int = 0
    """The time of the last reply on the server's monotonic clock."""
    latency: Summary = field(default_factory=Summary)
    is_secure: bool = False
    """Whether the client connected to `secureClientPort`. It is not reset."""

    def replied(self, last: tuple[int, int, int, int, int], latency_ms: int, times: int) -> None:
        """Count `times` replies with the same latency. `last` is the opcode, xid, zxid, time and latency of
        the last reply."""
        self.sent += times
        self.latency.add(latency_ms, times)
        self.last_op, self.last_xid, self.last_zxid, self.last_reply_ms, self.latency.last = last

    def reset(self) -> None:
        self.received = self.sent = 0
        self.last_op = None
        self.last_xid = -1
        self.last_zxid = -1
        self.last_reply_ms = 0
        self.latency = Summary()


class RecentCounts:
    """Buffers a connection's counts until `add_to` is called, so that most requests cost only an addition."""

    __slots__ = ("bytes_in", "bytes_out", "last_reply", "reads", "received", "updates")

    def __init__(self) -> None:
        self.received = self.bytes_in = self.bytes_out = 0
        self.reads: dict[int, int] = {}  # the number of replies to reads, by latency in ms
        self.updates: dict[int, int] = {}  # likewise for writes
        self.last_reply = (0, 0, 0, 0, 0)  # opcode, xid, zxid, time and latency

    def add_latency(
        self, latencies: dict[int, int], latency_ms: int, connection: ConnectionStats, server: ServerStats
    ) -> None:
        """Count a reply whose latency is not in `latencies` (`reads` or `updates`) yet."""
        if len(latencies) >= LATENCIES_MAX:
            self.add_to(connection, server)
        latencies[latency_ms] = 1

    def add_to(self, connection: ConnectionStats, server: ServerStats) -> None:
        """Move the counts to the statistics of the connection and of the server."""
        connection.received += self.received
        server.received += self.received
        server.bytes_received_count += self.bytes_in
        server.response_bytes += self.bytes_out
        for latencies, are_updates in (self.reads, False), (self.updates, True):
            for latency_ms, replies in latencies.items():
                connection.replied(self.last_reply, latency_ms, replies)
                server.replied(latency_ms, replies, replies * are_updates)
            latencies.clear()
        self.received = self.bytes_in = self.bytes_out = 0
