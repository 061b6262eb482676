"""A fake `ServerView` whose values a test sets directly."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from coord.config import Config
from coord.config.membership import Membership
from coord.operating.monitoring.certificate_monitor import CertificateInUse
from coord.operating.monitoring.metric_formats import Metric
from coord.replica.stats import ConnectionStats, ServerStats, Summary
from coord.state.quotas import Quota
from coord.wire.records import MemoryStatus


@dataclass(frozen=True)
class Connection:
    address: tuple[str, int]
    session_id: int = 0
    timeout_ms: int = 10000
    is_reading: bool = True
    outstanding: int = 0
    stats: ConnectionStats = field(default_factory=lambda: ConnectionStats(1795356712926))


@dataclass
class FakeView:
    config: Config = field(default_factory=lambda: Config(four_letter_whitelist=frozenset("*")))
    membership: Membership = field(default_factory=Membership)
    version: str = "3.8.0-coord0.1.0, built on 2026-01-31"
    environment: Mapping[str, str] = field(default_factory=lambda: {"host.name": "zk1"})
    is_serving: bool = True
    awaits_vote: bool = False
    without_vote: Collection[int] = ()
    is_read_only: bool = False
    is_draining: bool = False
    disk_hung_seconds: int = 0
    disk_space: None = None
    is_archive_failing: None = None
    diverged_leader: int | None = None
    mode: str = "standalone"
    leader: int | None = None
    observers: Mapping[int, int] = field(default_factory=dict)
    zxid: int = 5
    digests: Collection[tuple[int, int]] = ((0x100000005, 1234), (0x200000001, 99))
    uptime_ms: int = 28142
    outstanding: int = 0
    stats: ServerStats = field(default_factory=lambda: ServerStats(12, 11, Summary(11, 30, 1, 8, 3)))
    connections: Collection[Connection] = ()
    node_count: int = 8
    feature_level: int = 3
    data_size: int = 81
    sessions: Mapping[int, int] = field(default_factory=dict)
    expiries: Iterable[tuple[int, int]] | None = None
    local_expiries: Iterable[tuple[int, int]] | None = None
    local_sessions: int = 0
    ephemerals: Mapping[int, Collection[str]] = field(default_factory=dict)
    watch_count: int = 4
    watch_summary: tuple[int, int, int] = (2, 2, 3)
    watched_paths: Mapping[str, Collection[int]] = field(default_factory=dict)
    disk_bytes: tuple[int, int] = (67109337, 67109338)
    last_snapshot: tuple[int, int] | None = None
    ensemble_id: str = ""
    waiting_reason: str = ""
    peer_state: str = ""
    role_metrics: Collection[Metric] = ()
    quotas: Mapping[str, Quota] = field(default_factory=dict)
    connection_drop_probability: float = 0.0
    open_files: int = 21
    open_files_max: int = 1024
    cpu_seconds: float = 0.25
    memory_bytes: tuple[int, int] | None = (2000, 1000)
    memory_limit: int | None = 5000
    memory_used: int | None = None
    memory_status: MemoryStatus = MemoryStatus.AVAILABLE
    certificates: Collection[CertificateInUse] = ()
    started_at: float = 1795356700.5
    trace_mask: int = 306
    yields: bool = False

    @property
    def watches(self) -> Iterator[tuple[int, list[str]]]:
        return ((session_id, [path]) for path, ids in self.watched_paths.items() for session_id in ids)

    def yield_leadership(self) -> bool:
        return self.yields
