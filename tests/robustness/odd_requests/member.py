"""One sans-I/O member with a disk in memory, and the checks of its monitoring output and its restarts."""

from __future__ import annotations

from coord.config import Config
from coord.errors import ErrorCode
from coord.operating.admin.commands import COMMANDS, IncrementalValue, as_json, run_command
from coord.operating.monitoring.four_letter_words import respond_to
from coord.operating.monitoring.metric_formats import prometheus_text
from coord.operating.monitoring.metrics import metrics_of
from coord.operating.monitoring.server_view import ServerView
from coord.replica.audit import Audit
from coord.replica.clients.connection import Connection
from coord.replica.iteration import run_iteration
from coord.replica.replica import Replica
from coord.server.disk.writer import MemoryDisk
from coord.server.log_ages import LogAges
from coord.server.server import _begin_sasl
from coord.server.startup.recovery import _create_peer
from coord.server.znode_expiry import ZnodeExpiry
from coord.state.machine import Machine
from coord.state.refused import Refused
from coord.storage.log import MemoryLog
from coord.wire.frames import FOUR_LETTER_WORDS
from coord.wire.log_entry import Batch
from coord.wire.peer_messages import Install
from coord.zab.interfaces import Epochs, WriteBatch

START_UNIX_MS = 1_700_000_000_000
TRANSFER_LEADERSHIP = "ydld"


def _snapshot_of(machine: Machine) -> Install:
    return Install(machine.zxid, tuple(machine.snapshot()))


class SnapshotDisk(MemoryDisk):
    """A disk in memory that also keeps snapshots."""

    def __init__(self) -> None:
        super().__init__(MemoryLog(), keep=True)
        self.log_start = _snapshot_of(Machine())
        """The state at which the log begins: the empty one, or the last installed snapshot."""
        self.newest_snapshot = self.log_start
        self.install_count = 0

    def begin(self, work: WriteBatch, *, roll: bool) -> bool:
        if work.install is not None:
            self.log_start = work.install
            self.newest_snapshot = work.install
            self.install_count += 1
        return super().begin(work, roll=roll)

    def batches_after(self, zxid: int) -> list[Batch]:
        return [Batch.decode(payload) for _, _, payload in self._log.records(zxid)]


class Member:
    def __init__(self, config: Config, tree_step: int) -> None:
        self.id = config.my_id
        self.disk = SnapshotDisk()
        self._config = config
        self._tree_step = tree_step
        self._now_ms = 1000
        self._boot = 0
        self.restart()

    def restart(self) -> None:
        self._boot += 1
        self.replica = self._recover(self.disk.newest_snapshot)
        self.peer = self.replica.peer
        self.replica.machine.tree.step = self._tree_step
        if self._config.audit_enable:
            self.replica.set_audit(Audit(lambda line, failed: line.encode(), "user"))
        self.replica.context.attach_commands(self)
        self._view = ServerView(self.replica)
        self._ages = LogAges()
        self._expiry = ZnodeExpiry(self.replica, self._ages)
        self._begin_iteration()

    def _recover(self, snapshot: Install) -> Replica:
        config = self._config
        machine = Machine.restore(snapshot.chunks)
        history = self.disk.batches_after(snapshot.zxid)
        epochs = self.disk.epochs or Epochs(0, 0, config.has_other_voters)
        peer = _create_peer(config, machine, history, epochs)
        sasl = _begin_sasl(config.sasl) if config.sasl else None
        return Replica(config, peer, machine, history, secret=b"s" * 32, boot=self._boot, begin_sasl=sasl)

    def take_snapshot(self) -> None:
        self.disk.newest_snapshot = _snapshot_of(self.replica.machine)

    def answer_word(self, word: str) -> object:
        return respond_to(word, self._view)

    def answer_backup(self, connection: Connection, body: bytes) -> bytes:
        raise Refused(ErrorCode.NO_AUTH)  # a backup would need trio and files

    @property
    def has_work(self) -> bool:
        replica = self.replica
        return bool(self.peer.ready.messages or replica.scheduler.has_work or replica.has_unapplied_commits)

    def _begin_iteration(self) -> None:
        self.replica.context.set_time(self._now_ms, START_UNIX_MS + self._now_ms)
        self.replica.scheduler.begin_iteration()

    def run_iteration(self) -> None:
        self._begin_iteration()
        self.replica.scheduler.run()
        run_iteration(self.replica, self.disk)
        for fetch in self.peer.ready.take_fetches():
            snapshot = self.disk.newest_snapshot
            if fetch.after < snapshot.zxid:
                self.peer.fetched(fetch, snapshot, self.disk.history(fetch._replace(after=snapshot.zxid)))
            else:
                self.peer.fetched(fetch, None, self.disk.history(fetch))

    def tick(self) -> None:
        self._now_ms += 50
        self._begin_iteration()
        if self._config.is_ensemble:
            self.peer.tick()
        if self._now_ms % 200 == 0:
            self.replica.expiry_tick()
            self._ages.checkpoint(self._now_ms, self.replica.machine.zxid)
            if self._expiry.is_scanning or self._expiry.start_scan():
                self._expiry.step()

    def render_monitoring(self, trace_mask: str) -> None:
        """Render the four-letter words, the metrics and the admin commands, none of which may raise."""
        for word in sorted(FOUR_LETTER_WORDS - {TRANSFER_LEADERSHIP}):
            self.answer_word(word)
        prometheus_text(metrics_of(self._view)).encode()
        for name in sorted({command.names[0] for command in COMMANDS.values()}):
            result = run_command(name, self._view, {"traceMask": trace_mask})
            for key, value in result.items():
                if isinstance(value, IncrementalValue):
                    result[key] = value.join(list(value.parts))
            list(as_json(result))

    def check_restarts(self) -> None:
        """Check that both the log and a new snapshot give the current state and members."""
        machine = self.replica.machine
        members = self.replica.members.current
        for source, snapshot in {"the log": self.disk.log_start, "a snapshot": _snapshot_of(machine)}.items():
            restarted = self._recover(snapshot)
            assert restarted.members.current == members, f"a restart from {source} changes the members"
            for batch in self.disk.batches_after(snapshot.zxid):
                if batch.last_zxid <= machine.zxid:
                    restarted.machine.replay(batch)
            fingerprint = restarted.machine.fingerprint
            assert fingerprint == machine.fingerprint, f"a restart from {source} changes the state"
