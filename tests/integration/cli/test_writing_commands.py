"""Every client command that writes does what was asked, on the requested server, or says that it has not.

`ROWS` has a row for each way in which a command writes. A new command needs a row, or an entry in `EXEMPT`.
"""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout, suppress
from dataclasses import dataclass, field
from functools import partial
from io import BytesIO, TextIOWrapper
from pathlib import Path
from threading import Thread
from typing import TextIO

import click
import pytest
import trio

import coord
from coord import ACL, Perms, blocking
from coord.__main__ import PROGRAMS, main
from coord.cli.command_line import cli
from coord.cli.znodes.quotas import LIMITS, Quota
from coord.config.values import Member
from coord.recipes import Timetable
from coord.recipes.kafka.records import REASSIGN_PARTITIONS, REMOVALS, deletion_marker_path
from coord.recipes.timetables.layout import STATE
from coord.wire.records import ANYONE
from tests.integration.cli.results import Ran
from tests.support.servers import HOST, free_port
from tests.support.threaded_server import ThreadedServer
from tests.support.tools import require
from tests.support.waiting import WAIT_SECONDS, time_limit, until
from tests.unit.recipes.kafka.sample_inventories import inventory, log
from tests.unit.replica.token_floor import SETTINGS

SUPERUSER = "--auth digest:super:secret"
TREE = ("/a", "/a/b", "/a/b/c", "/a/d")
NEW_ACL = [ACL(Perms.READ | Perms.ADMIN, ANYONE)]
QUOTA = f"/zookeeper/quota/a/{LIMITS}"
JOB = "/jobs/report"
FIRST_PARTITION = blocking.TopicPartition("orders", 0)
REPLICAS = [1, 2]
MANY_PARTITIONS = 600
RECOVERED_PARTITIONS = 20
BENCH_REQUESTS = 50
TOKEN = 5 << 32


@dataclass
class Site:
    """A server, with a client and a directory for the preparation and the check of one row."""

    address: str
    zk: blocking.Client
    directory: Path
    cleanup: ExitStack
    values: dict[str, object] = field(default_factory=dict)
    """What the preparation has found out. The command line refers to a value as ``{name}``."""

    def data(self, path: str) -> bytes | None:
        return self.zk.get(path)[0] if self.zk.exists(path) else None

    def znodes(self, path: str = "/") -> dict[str, object]:
        """Return the data and the Stat of each znode in a subtree."""
        znodes: dict[str, object] = {path: self.zk.get(path)}
        for child in self.zk.children(path):
            znodes |= self.znodes(f"{path.rstrip('/')}/{child}")
        return znodes

    def run(self, line: str) -> None:
        """Run a command that is part of a preparation."""
        with working_output() as output, redirect_stdout(output):
            assert main(["--server", self.address, *shlex.split(line)]) == 0


# -- servers --------------------------------------------------------------------------------------------


@contextmanager
def standalone_server(request: pytest.FixtureRequest) -> Iterator[str]:
    with ThreadedServer(**SETTINGS) as server:
        yield server.address


@contextmanager
def ensemble_of_one(request: pytest.FixtureRequest) -> Iterator[str]:
    port = free_port()
    member = Member(HOST, free_port(), free_port(), client_address=(HOST, port))
    with ThreadedServer(
        port=port, members={1: member}, my_id=1, standalone_enabled=False, reconfig_enabled=True, **SETTINGS
    ) as server:
        yield server.address


@contextmanager
def ensemble_of_three(request: pytest.FixtureRequest) -> Iterator[str]:
    ensemble = request.getfixturevalue("shared_processes")
    trio.run(ensemble.until_all_serve)
    yield ensemble.hosts()


# -- preparations and checks ----------------------------------------------------------------------------


def prepare_nothing(site: Site) -> None:
    pass


def create_tree(site: Site) -> None:
    for path in TREE:
        site.zk.create(path, b"old")


def has_new_data(*paths: str) -> Callable[[Site], bool]:
    return lambda site: all(site.data(path) == b"new" for path in paths)


def has_new_acl(*paths: str) -> Callable[[Site], bool]:
    return lambda site: all(list(site.zk.get_acl(path)[0]) == NEW_ACL for path in paths)


def is_deleted(path: str) -> Callable[[Site], bool]:
    return lambda site: site.zk.exists(path) is None


def set_quota(site: Site) -> None:
    create_tree(site)
    site.run("setquota -n 10 -b 1000 /a")


def has_quota(quota: Quota) -> Callable[[Site], bool]:
    return lambda site: Quota.parse(site.data(QUOTA)) == quota


def export_tree(site: Site) -> None:
    """Export a tree with the new data, and leave the server without the tree."""
    for path in TREE:
        site.zk.create(path, b"new")
    site.run(f"export /a --output {shlex.quote(str(site.directory / 'export'))}")
    site.zk.delete_recursive("/a")


def export_and_replace_tree(site: Site) -> None:
    export_tree(site)
    create_tree(site)


def has_run_and_released(site: Site) -> bool:
    return (site.directory / "ran").exists() and site.zk.children("/lock") == []


def has_run_and_recorded(site: Site) -> bool:
    return (site.directory / "ran").exists() and job_state(site)["last"] is not None


def hold_lock(site: Site) -> None:
    site.cleanup.enter_context(suppress(blocking.LockLost))
    site.cleanup.enter_context(blocking.Lock(site.zk, "/lock"))


def hold_lock_until_revoked(site: Site) -> None:
    holding = ExitStack()
    grant = holding.enter_context(blocking.Lock(site.zk, "/lock"))

    def release_when_revoked() -> None:
        with holding:
            grant.wait_revoked()

    thread = Thread(target=release_when_revoked)
    thread.start()
    site.cleanup.callback(thread.join, WAIT_SECONDS)
    site.cleanup.callback(blocking.Lock(site.zk, "/lock").request_release)


def is_unlocked(site: Site) -> bool:
    return site.zk.children("/lock") == []


def interrupt_job(site: Site) -> None:
    """Leave a job without a worker, and with a run that has to be repeated."""

    async def start_and_cancel() -> None:
        started = trio.Event()

        async def work(run: object) -> None:
            started.set()
            await trio.sleep_forever()

        async with coord.connect(site.address) as zk, trio.open_nursery() as nursery:
            timetable = Timetable(zk, "/jobs")
            timetable.add("report", work, every=3600)
            nursery.start_soon(timetable.run)
            with time_limit("the start of the job"):
                await until(timetable.jobs)
                await timetable.start("report")
                await started.wait()
            nursery.cancel_scope.cancel()

    trio.run(start_and_cancel)


def pause_job(site: Site) -> None:
    interrupt_job(site)
    site.run(f"jobs --pause {JOB}")


def job_state(site: Site) -> dict[str, object]:
    return json.loads(site.zk.get(f"{JOB}/{STATE}")[0])


def add_item(site: Site) -> None:
    site.values["item"] = blocking.Queue(site.zk, "/queue").put(b"item")


def hold_item(site: Site) -> None:
    add_item(site)
    site.cleanup.enter_context(suppress(blocking.ItemLost))
    site.cleanup.enter_context(blocking.Queue(site.zk, "/queue").take())


def add_dead_letters(site: Site) -> None:
    queue = blocking.Queue(site.zk, "/queue")
    for _ in range(3):
        queue.put(b"item")
        with queue.take() as item:
            item.set_aside()
    site.values["letter"] = min(queue.aside())


def has_items(*, entries: int, taken: int = 0, aside: int = 0) -> Callable[[Site], bool]:
    """Return a check of the number of children that each znode of the queue has."""

    def count(site: Site, name: str) -> int:
        stat = site.zk.exists(f"/queue/{name}")
        return 0 if stat is None else stat.num_children

    return lambda site: (
        [count(site, name) for name in ("entries", "taken", "aside")] == [entries, taken, aside]
    )


def create_cluster(site: Site, partitions: int = 2) -> None:
    """Register three brokers, and create a topic on two of them. There is no controller."""
    for broker in (1, 2, 3):
        site.cleanup.enter_context(blocking.BrokerRegistry(site.zk).register(blocking.BrokerInfo(broker)))
    blocking.Topics(site.zk).create("orders", dict.fromkeys(range(partitions), REPLICAS))


def request_moves(site: Site) -> None:
    create_cluster(site)
    site.run("topics plan --drain 1 --execute")


def has_moves(count: int) -> Callable[[Site], bool]:
    """Return a check of the number of requested moves. A cancelled move targets the original replicas."""

    def check(site: Site) -> bool:
        request = site.data(REASSIGN_PARTITIONS)
        moves = [] if request is None else json.loads(request)["partitions"]
        return sum(move["replicas"] != REPLICAS for move in moves) == count

    return check


def has_partitions(count: int) -> Callable[[Site], bool]:
    return lambda site: len(blocking.Topics(site.zk).assignments()) == count


def take_partition_offline(site: Site) -> None:
    create_cluster(site)
    state = b'{"version":1,"leader":-1,"leader_epoch":1,"controller_epoch":1,"isr":[4]}'
    site.zk.create("/brokers/topics/orders/partitions/0/state", state, make_parents=True)


def has_elected_broker_2(site: Site) -> bool:
    return blocking.Topics(site.zk).state(FIRST_PARTITION).leader == 2


def write_inventory(site: Site) -> None:
    logs = [log(partition=number) for number in range(RECOVERED_PARTITIONS)]
    (site.directory / "inventory").write_bytes(inventory(1, logs))


def is_recovered(site: Site) -> bool:
    topics = blocking.Topics(site.zk)
    states = [topics.state(partition) for partition in topics.assignments()]
    return len(states) == RECOVERED_PARTITIONS and None not in states


def set_cluster_id(site: Site) -> None:
    site.run("topics cluster-id old")


def has_new_cluster_id(site: Site) -> bool:
    return blocking.BrokerRegistry(site.zk).cluster_id() == "new"


def subscribe_to_removals(site: Site) -> None:
    create_cluster(site)
    site.zk.ensure_path(f"{REMOVALS}/4")


def next_zxid(site: Site) -> int:
    """Return the zxid of a new write. It uses a new session, because an election ends the connections."""
    with blocking.connect(site.address) as zk:
        zk.ensure_path("/probe")
        return zk.set("/probe", b"").mzxid


def record_zxid(site: Site) -> None:
    site.values["zxid"] = next_zxid(site)


def has_new_epoch(site: Site) -> bool:
    return next_zxid(site) >> 32 > site.values["zxid"] >> 32


def has_measured_and_cleaned_up(site: Site) -> bool:
    has_measured = next_zxid(site) > site.values["zxid"] + BENCH_REQUESTS
    return has_measured and sorted(site.zk.children("/")) == ["probe", "zookeeper"]


def choose_observer(site: Site) -> None:
    site.values["observer"] = f"server.2={HOST}:{free_port()}:{free_port()}:observer;{HOST}:{free_port()}"


def choose_busy_port(site: Site) -> None:
    """Choose a port that is in use, so that a console which accepts its options does not run forever."""
    site.values["port"] = site.address.rpartition(":")[2]


# -- the table ------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class Row:
    command: str
    arguments: str
    prepare: Callable[[Site], None]
    is_complete: Callable[[Site], object] | None
    """Whether all writes were made. It is None for a command that runs until it is interrupted."""
    script: str = ""
    """The command's standard input."""
    needs_process: bool = False
    """Whether the command uses the standard descriptors directly, or passes them to a child."""
    open_server: Callable = standalone_server

    def words(self, site: Site, server: str, position: int) -> list[str]:
        """Return the command line, with ``--server`` after `position` words of the command's name."""
        name = self.command.split()
        arguments = [
            word.format(directory=site.directory, **site.values) for word in shlex.split(self.arguments)
        ]
        return [*name[:position], "--server", server, *name[position:], *arguments]

    @property
    def last_position(self) -> int:
        return len(self.command.split())


TOUCH = "touch {directory}/ran"
SCRIPT = "".join(f"ls -R /\nset {path} new\n" for path in TREE)
TRANSACTION = "set -s /a new; create /e new"

ROWS = [
    Row("create", "/a new", prepare_nothing, has_new_data("/a")),
    Row("create", "-p /a/b/c new", prepare_nothing, has_new_data("/a/b/c")),
    Row("set", "-s /a new", create_tree, has_new_data("/a")),
    Row("delete", "/a/d", create_tree, is_deleted("/a/d")),
    Row("deleteall", "-b 1 /a", create_tree, is_deleted("/a")),
    Row("setAcl", "-s /a world:anyone:ra", create_tree, has_new_acl("/a")),
    Row("setAcl", "-s -R /a world:anyone:ra", create_tree, has_new_acl(*TREE)),
    Row("setquota", "-n 10 /a", create_tree, has_quota(Quota(znodes=10))),
    Row("delquota", "/a", set_quota, is_deleted(QUOTA)),
    Row("delquota", "-b /a", set_quota, has_quota(Quota(znodes=10))),
    Row("multi", f"'{TRANSACTION}'", create_tree, has_new_data("/a", "/e")),
    Row("multi", "--file -", create_tree, has_new_data("/a", "/e"), script=TRANSACTION, needs_process=True),
    Row("import", "{directory}/export", export_tree, has_new_data(*TREE)),
    Row("import", "--on-conflict replace {directory}/export", export_and_replace_tree, has_new_data(*TREE)),
    Row(
        "shell", "-c 'ls -R /; set -s /a new; ls -R /; set /a/b new'", create_tree, has_new_data("/a", "/a/b")
    ),
    Row("shell", "", create_tree, has_new_data(*TREE), script=SCRIPT, needs_process=True),
    Row("lock", f"/lock {TOUCH}", prepare_nothing, has_run_and_released, needs_process=True),
    Row("elect", f"/lock {TOUCH}", prepare_nothing, has_run_and_released, needs_process=True),
    Row("once", f"--every 1h {JOB} {TOUCH}", prepare_nothing, has_run_and_recorded, needs_process=True),
    Row("unlock", "/lock", hold_lock_until_revoked, is_unlocked),
    Row("unlock", "--force /lock", hold_lock, is_unlocked),
    Row("jobs", f"--start {JOB}", interrupt_job, lambda site: job_state(site)["asked"]),
    Row("jobs", f"--pause {JOB}", interrupt_job, lambda site: job_state(site)["paused"]),
    Row("jobs", f"--resume {JOB}", pause_job, lambda site: job_state(site)["paused"] is None),
    Row("jobs", f"--skip {JOB}", interrupt_job, lambda site: job_state(site)["run"] is None),
    Row("jobs", f"--remove {JOB}", interrupt_job, is_deleted(f"{JOB}/{STATE}")),
    Row("queue", "/queue --put-back {letter}", add_dead_letters, has_items(entries=1, aside=2)),
    Row("queue", "/queue --put-back-all", add_dead_letters, has_items(entries=3)),
    Row("queue", "/queue --remove {item}", add_item, has_items(entries=0)),
    Row("queue", "/queue --release {item} --force", hold_item, has_items(entries=1)),
    Row("topics create", "payments --partitions 3 --replication-factor 2", create_cluster, has_partitions(5)),
    Row("topics extend", "orders --partitions 4", create_cluster, has_partitions(4)),
    Row(
        "topics delete", "orders", create_cluster, lambda site: site.zk.exists(deletion_marker_path("orders"))
    ),
    Row("topics move", "orders-0 2,3", create_cluster, has_moves(1)),
    Row("topics cancel", "orders-0", request_moves, has_moves(1)),
    Row("topics cancel", "--all", request_moves, has_moves(0)),
    Row(
        "topics plan",
        "--drain 1 --execute",
        partial(create_cluster, partitions=MANY_PARTITIONS),
        has_moves(MANY_PARTITIONS),
    ),
    Row("topics plan", "--topic orders --replication-factor 3 --execute", create_cluster, has_moves(2)),
    Row("topics elect", "orders-0 --broker 2 --force", take_partition_offline, has_elected_broker_2),
    Row("topics recover", "--brokers 1 {directory}/inventory --execute", write_inventory, is_recovered),
    Row("topics cluster-id", "new", prepare_nothing, has_new_cluster_id),
    Row("topics cluster-id", "new --force", set_cluster_id, has_new_cluster_id),
    Row("topics retire", "4", subscribe_to_removals, is_deleted(f"{REMOVALS}/4")),
    Row(
        "raise-tokens", f"{SUPERUSER} --above {TOKEN}", prepare_nothing, lambda site: next_zxid(site) > TOKEN
    ),
    Row(
        "reconfig",
        f"{SUPERUSER} --add {{observer}}",
        choose_observer,
        lambda site: b"server.2=" in site.data("/zookeeper/config"),
        open_server=ensemble_of_one,
    ),
    Row("yield", f"--timeout {WAIT_SECONDS}", record_zxid, has_new_epoch, open_server=ensemble_of_three),
    Row(
        "bench",
        f"--op set --clients 2 --keys 2 --warm-up 0 --requests {BENCH_REQUESTS}",
        record_zxid,
        has_measured_and_cleaned_up,
    ),
    Row("console", "--writable --port {port}", choose_busy_port, None),
]

# fmt: off
READS = (
    "get", "ls", "stat", "getAcl", "sync", "getEphemerals", "getAllChildrenNumber", "listquota", "whoami",
    "tree", "status", "locks", "leader", "brokers", "watch", "top", "members", "config", "version",
    "topics", "topics list", "topics describe", "topics wait",
)
# fmt: on
EXEMPT = {
    **dict.fromkeys(READS, "It only reads."),
    **dict.fromkeys(("export", "backup"), "It reads from the server, and writes only a local file."),
    **dict.fromkeys(PROGRAMS, "It has its own parser, and is not a client command."),
    "addauth": "It changes only the credentials of its own connection.",
    "completion": "It does not contact a server.",
}
"""The commands that need no row, each with the reason."""


# -- running a row --------------------------------------------------------------------------------------


def closed_pipe() -> TextIO:
    reader, writer = os.pipe()
    os.close(reader)
    return open(writer, "w")


def full_output() -> TextIO:
    require("" if os.path.exists("/dev/full") else "this system has no /dev/full")
    return open("/dev/full", "w")


def working_output() -> TextIO:
    return open(os.devnull, "w")


def run_row(row: Row, words: list[str], open_output: Callable[[], TextIO] = working_output) -> Ran:
    """Run the command, and fail if it ends with a traceback.

    In this process, the command gets an output with a descriptor of its own, because it redirects that
    descriptor after an error. An exception that would print a traceback propagates to the test.
    """
    with open_output() as output:
        if row.needs_process:
            process = subprocess.run(
                [sys.executable, "-m", "coord", *words],
                input=row.script,
                stdout=output,
                stderr=subprocess.PIPE,
                text=True,
                timeout=WAIT_SECONDS,
            )
            ran = Ran(process.returncode, "", process.stderr)
        else:
            errors = TextIOWrapper(BytesIO(), "utf-8")
            with redirect_stdout(output), redirect_stderr(errors):
                code = main(words)
            errors.seek(0)
            ran = Ran(code, "", errors.read())
    assert "Traceback" not in ran.err
    assert "Exception ignored" not in ran.err
    return ran


def check_failing_output(row: Row, site: Site, open_output: Callable[[], TextIO]) -> None:
    assert not row.is_complete(site)
    ran = run_row(row, row.words(site, site.address, 0), open_output)
    if not row.is_complete(site):
        assert ran.code != 0, "the command exited with 0, although its writes are incomplete"
        assert "coord: " in ran.err, "the command did not say that it has failed"


def check_server_option(row: Row, site: Site, *, is_trailing: bool) -> None:
    assert not row.is_complete(site)
    ran = run_row(row, row.words(site, site.address, row.last_position if is_trailing else 0))
    assert ran.code == 0, ran.err
    assert row.is_complete(site)


def check_empty_server_option(row: Row, site: Site) -> None:
    site.zk.sync("/")  # a follower may not have applied the preparation yet
    znodes = site.znodes()
    leading = run_row(row, row.words(site, "", 0))
    assert leading.code != 0
    assert "has no host" in leading.err
    for position in range(1, row.last_position + 1):
        trailing = run_row(row, row.words(site, "", position))
        assert (trailing.code, trailing.err) == (leading.code, leading.err)
    assert site.znodes() == znodes


SCENARIOS = {
    "closed pipe": partial(check_failing_output, open_output=closed_pipe),
    "full output": partial(check_failing_output, open_output=full_output),
    "leading server": partial(check_server_option, is_trailing=False),
    "trailing server": partial(check_server_option, is_trailing=True),
    "empty server": check_empty_server_option,
}
CASES = [
    pytest.param(row, scenario, id=f"{row.command} {row.arguments}".strip() + f": {name}")
    for row in ROWS
    for name, scenario in SCENARIOS.items()
    if row.is_complete is not None or scenario is check_empty_server_option
]


@contextmanager
def prepared_site(row: Row, address: str, directory: Path) -> Iterator[Site]:
    directory.mkdir()
    with blocking.connect(address) as zk, ExitStack() as cleanup:
        site = Site(address, zk, directory, cleanup)
        row.prepare(site)
        yield site


@pytest.mark.slow
@pytest.mark.parametrize(("row", "scenario"), CASES)
def test_a_command_writes_to_the_requested_server_or_reports_a_failure(
    row: Row,
    scenario: Callable[[Row, Site], None],
    request: pytest.FixtureRequest,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The server in COORD_SERVER is prepared too, so that a misdirected command would change it."""
    with row.open_server(request) as address, standalone_server(request) as other_address:
        monkeypatch.setenv("COORD_SERVER", other_address)
        with (
            prepared_site(row, address, tmp_path / "requested") as site,
            prepared_site(row, other_address, tmp_path / "other") as other,
        ):
            znodes = other.znodes()
            scenario(row, site)
            assert other.znodes() == znodes


def test_every_command_has_a_row_or_is_exempt() -> None:
    commands = set(cli.all_commands())
    for name, command in cli.all_commands().items():
        if isinstance(command, click.Group):
            commands |= {f"{name} {subcommand}" for subcommand in command.commands}
    writers = {row.command for row in ROWS}
    assert commands - writers == EXEMPT.keys(), "add a row to ROWS, or a reason to EXEMPT"
    assert writers <= commands, "remove the rows of the commands that no longer exist"
