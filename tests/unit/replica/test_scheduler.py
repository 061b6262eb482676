"""The scheduler's shares, and the work that is charged to it: cleanup, applying the log, and backpressure."""

from __future__ import annotations

import pytest

from coord.errors import ErrorCode
from coord.limits import (
    APPLIED_BYTES_PER_CHANGE,
    APPLIED_BYTES_PER_ITERATION,
    CLEANUP_WEIGHT,
    CONNECTION_SHARE,
    ITERATION_BUDGET,
    PATHS_PER_COST,
    PIPELINE_REQUESTS_MAX,
    QUEUE_CREDIT_MAX,
    QUEUE_WEIGHT_MAX,
    STEP_COST,
)
from coord.replica.clients.scheduler import Scheduler
from coord.replica.interfaces import ConnectionPhase
from coord.state.acl import OPEN_UNSAFE
from coord.wire.frames import pack_frame
from coord.wire.records import (
    CheckVersionRequest,
    CreateRequest,
    Op,
    PathWatchRequest,
    Record,
    RequestHeader,
    SetDataRequest,
    SetWatchesRequest,
    encode_multi,
)
from tests.unit.replica.member import Member


def create(path: str, data: bytes = b"", flags: int = 0) -> CreateRequest:
    return CreateRequest(path, data, OPEN_UNSAFE, flags)


def frame(op: Op, body: Record | bytes) -> bytes:
    return pack_frame(RequestHeader(1, op).encode(), body if isinstance(body, bytes) else body.encode())


# -- shares -----------------------------------------------------------------------------------------------


class EndlessJob:
    def __init__(self, step_cost: int) -> None:
        self.step_cost, self.spent = step_cost, 0

    def run_step(self) -> tuple[int, bool]:
        self.spent += self.step_cost
        return self.step_cost, False

    def serve_stalled(self) -> None:
        raise AssertionError("it has no backlog")


def test_queues_get_their_shares_whatever_their_steps_cost() -> None:
    scheduler = Scheduler[EndlessJob](lambda _job: True)
    connect, medium, long, cleanup = jobs = [EndlessJob(cost) for cost in (25, 100, 10_000, 1000)]
    scheduler.add_connect(connect)
    scheduler.add_read(medium, STEP_COST)
    scheduler.add_read(long, STEP_COST + 1)
    scheduler.add_cleanup(cleanup)
    for _ in range(1000):
        scheduler.add_connect(connect)
    weights = (QUEUE_WEIGHT_MAX, 1, 1, CLEANUP_WEIGHT)
    for _ in range(300):
        scheduler.run()
    for job, weight in zip(jobs, weights, strict=True):
        share = 300 * (ITERATION_BUDGET * weight // sum(weights))
        assert share <= job.spent < share + job.step_cost


def test_a_blocked_queue_saves_a_limited_share() -> None:
    is_blocked = True
    scheduler = Scheduler[EndlessJob](lambda _job: not is_blocked)
    read = EndlessJob(100)
    scheduler.add_read(read, 100)
    for _ in range(100):
        scheduler.run()
    assert (read.spent, scheduler.has_work) == (0, False)
    is_blocked = False
    assert scheduler.has_work
    scheduler.run()
    assert read.spent == QUEUE_CREDIT_MAX


@pytest.mark.parametrize(("operations", "data"), [(10, b""), (2, b"x" * 2000)])
def test_a_small_transaction_is_charged_by_its_operations(operations: int, data: bytes) -> None:
    ann = Member().open_client()
    multi = encode_multi([(Op.SET_DATA, SetDataRequest("/", data + b"x", -1))] * operations)
    ann.connection.receive(frame(Op.MULTI, multi) * CONNECTION_SHARE)
    assert ann.connection.outstanding == CONNECTION_SHARE // operations


@pytest.mark.parametrize(("size", "is_queued"), [(100, False), (1_000_000, True)])
def test_a_multi_read_is_queued_only_if_it_is_expensive(size: int, is_queued: bool) -> None:
    member = Member()
    ann = member.open_client()
    ann.send(Op.CREATE, create("/a", bytes(size)))
    member.run_iteration()
    ann.send_body(Op.MULTI_READ, encode_multi([(Op.GET_DATA, PathWatchRequest("/a", False))] * 3))
    assert ann.connection.outstanding == is_queued
    assert [header.err for header, _ in ann.receive()] == [0, 0]


# -- cleanup ----------------------------------------------------------------------------------------------


def test_the_watches_of_a_closed_connection_are_removed_in_steps() -> None:
    member = Member()
    ann, ben, scheduler = member.open_client(), member.open_client(), member.replica.scheduler
    per_iteration = ITERATION_BUDGET * PATHS_PER_COST
    paths = [f"/{number}" for number in range(per_iteration + 100)]
    ann.send(Op.SET_WATCHES, SetWatchesRequest(0, [], paths, []))
    ben.send(Op.EXISTS, PathWatchRequest("/0", True))
    member.run_iteration()
    ben.receive()
    ann.transport.close("")
    assert len(member.replica.watches) == len(paths) + 1
    scheduler.run()
    assert len(member.replica.watches) == 100 + 1
    ben.send(Op.CREATE, create("/0"))
    member.run_iteration()
    assert [header.xid for header, _ in ben.receive()] == [-1, 2]
    assert not ann.connection.outbox
    assert (len(member.replica.watches), scheduler.has_work) == (0, False)


def test_many_sessions_that_end_together_are_applied_in_several_iterations() -> None:
    """Each session has too few ephemeral znodes to be a long entry."""
    member = Member()
    replica, ephemerals = member.replica, 500
    talkers = [member.open_client() for _ in range(5)]
    for talker in talkers:
        talker.send_body(Op.MULTI, encode_multi([(Op.CREATE, create("/e-", flags=3))] * ephemerals))
    member.run_iteration()
    for talker in talkers:
        replica.expire(talker.connection.session_id)
    replica.scheduler.begin_applying()
    member.propose()
    member.persist()
    ended = APPLIED_BYTES_PER_ITERATION // (2 * ephemerals * APPLIED_BYTES_PER_CHANGE) + 1
    assert len(replica.machine.tree.ephemerals) == len(talkers) - ended > 0
    replica.scheduler.begin_applying()
    replica.apply_committed()
    assert not replica.machine.tree.ephemerals


# -- backpressure -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("behind_a_sync", [False, True])
def test_a_large_write_counts_only_until_it_is_answered(behind_a_sync: bool) -> None:
    member = Member()
    ann = member.open_client()
    reads = frame(Op.GET_DATA, PathWatchRequest("/", False)) * 500
    large = frame(Op.MULTI, encode_multi([(Op.CHECK, CheckVersionRequest("/" + "x" * 500_000, 0))]))
    if behind_a_sync:
        ann.send(Op.SET_DATA, SetDataRequest("/", b"", -1))
        ann.send_body(Op.SYNC, PathWatchRequest("/", False).encode()[:-1])
    ann.connection.receive(large + reads)
    member.flush()
    assert ann.connection.outstanding < 60, "each read may return as much as was written"
    member.run_iteration()
    member.run_iteration()
    ann.connection.receive(frame(Op.SET_DATA, SetDataRequest("/", b"", -1)) + reads)
    assert ann.connection.outstanding == 501


def test_a_silent_client_expires_although_its_replies_and_requests_wait(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("coord.replica.clients.memory_guard.OUTBOX_BYTES_MAX", 1000)
    member = Member()
    ann = member.open_client()
    ann.connection.transport = None  # nothing is sent any more
    ann.send(Op.SYNC, PathWatchRequest("/", False))
    ann.send(Op.SET_DATA, SetDataRequest("/", b"", -1))
    for _ in range(PIPELINE_REQUESTS_MAX - 1):
        ann.send(Op.EXISTS, PathWatchRequest("/", False))
    ann.connection.event(bytes(1000))
    assert ann.connection.pipeline_full
    for _ in range(60):
        member.replica.expiry_tick()
    assert ann.connection.session_id in member.replica.sessions.closing


def test_reads_between_two_writes_cannot_fill_the_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """They are answered together, and another client has enlarged their znode since they arrived."""
    monkeypatch.setattr("coord.replica.clients.connection.REPLY_BYTES_MAX", 30_000_000)
    member = Member()
    ann, ben = member.open_client(), member.open_client()
    ben.send(Op.SET_DATA, SetDataRequest("/", bytes(1_000_000), -1))
    write = frame(Op.CREATE, create("/a"))
    ann.connection.receive(write + frame(Op.GET_DATA, PathWatchRequest("/", False)) * 100 + write)
    member.run_iteration()
    assert ann.connection.phase is ConnectionPhase.CLOSED
    assert ann.connection.outbox_bytes < 32_000_000


@pytest.mark.parametrize(
    ("limit", "op", "body"),
    [
        (
            "replica.clients.long_reads.REPLY_BYTES_MAX",
            Op.GET_CHILDREN,
            PathWatchRequest("/", False).encode(),
        ),
        (
            "state.reads.MULTI_READ_REPLY_BYTES_MAX",
            Op.MULTI_READ,
            encode_multi([(Op.GET_CHILDREN, PathWatchRequest("/", False))]),
        ),
    ],
    ids=["getChildren", "multiRead"],
)
def test_a_reply_that_is_too_large_is_refused_and_the_log_names_the_limit(
    limit: str, op: Op, body: bytes, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(f"coord.{limit}", 10)
    monkeypatch.setattr("coord.state.reads.CHILD_BYTES_PER_COST", 1)
    ann = Member().open_client()
    ann.send_body(op, body)
    assert [header.err for header, _ in ann.receive()] == [ErrorCode.BAD_ARGUMENTS]
    assert ann.connection.phase is ConnectionPhase.OPEN
    warnings = [record for record in caplog.records if record.levelname == "WARNING"]
    assert [record.fields["limit"] for record in warnings] == [limit.rpartition(".")[2]]
