"""`coord status` with every recipe in each of its states, on coord's server and on Apache ZooKeeper.

The other commands name a recipe that uses their path.
"""

from __future__ import annotations

import os
import re
import uuid
from contextlib import AsyncExitStack, suppress
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest
import trio

import coord
from coord import CREATOR_ACL, NoNode
from coord.recipes.timetables.layout import Command, Cursor, JobState, RunRecord
from coord.testing import embedded_server
from coord.tools.brokers import list_brokers
from coord.tools.jobs.listing import jobs
from coord.tools.locks.listing import leader, locks
from coord.tools.locks.release import CannotUnlock, force_unlock
from coord.tools.status.command import show_status
from coord.wire.records import in_hex
from recipes import (
    CURATOR,
    CURATOR_LATCH,
    KAZOO,
    KAZOO_SHALLOW,
    Barrier,
    BrokerInfo,
    BrokerRegistry,
    Counter,
    CyclicBarrier,
    Discovery,
    DoubleBarrier,
    Election,
    Lease,
    Lock,
    MultiLease,
    Once,
    Party,
    Queue,
    RateLimiter,
    ReadWriteLock,
    Semaphore,
    ServiceInstance,
    Topics,
)
from tests.integration.cli.recorder import Recorder
from tests.integration.cli.status_lines import line_with, only_line, overview, report
from tests.integration.cli.test_views import hold, in_line, want
from tests.support import recording
from tests.support.proxy import open_proxy
from tests.support.servers import Implementation, ServerProcess
from tests.support.stored_jobs import RUNNING_RUN, job_state
from tests.support.subtrees import create_all
from tests.support.waiting import until
from tests.unit.recipes.kafka.kafka_cluster import broker, controlled, until_led

GUID = "f" * 32


@pytest.fixture(scope="module")
def zookeeper(tmp_path_factory):
    directory = tmp_path_factory.mktemp("zookeeper")
    with ServerProcess(directory, implementation=Implementation.ZOOKEEPER) as server:
        yield server


@pytest.fixture(params=["coord", pytest.param("zookeeper", marks=pytest.mark.java)])
def other_server(request):
    return request.getfixturevalue("zookeeper") if request.param == "zookeeper" else None


@pytest.fixture
async def hosts(other_server):
    async with AsyncExitStack() as stack:
        if other_server is None:
            yield (await stack.enter_async_context(embedded_server())).connect_string
        else:
            yield f"{other_server.hosts}/{uuid.uuid4().hex}"


@pytest.fixture
async def zk(hosts):
    async with coord.connect(hosts, timeout=30) as client:
        await client.ensure_chroot()
        yield client


@pytest.fixture
async def tasks(zk):
    """A nursery whose tasks end before the client does."""
    async with trio.open_nursery() as nursery:
        yield nursery
        nursery.cancel_scope.cancel()


async def assert_is_named(zk, path, kind, recipe_path):
    """The commands for locks keep their exit status, and name the recipe."""
    for command in (locks, leader):
        out = Recorder()
        assert await command(zk, out, path) == 1
        assert kind in out.lines[-1]
        assert "nobody" not in out.lines[-1]
        assert out.results[-1].json()["recipe"] == {"kind": kind.replace(" ", "_"), "path": recipe_path}
    with pytest.raises(CannotUnlock, match=f"expected a lock, but .*{kind}.*`coord status "):
        await force_unlock(zk, Recorder(), path)


# -- locks ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("layout", [KAZOO, CURATOR])
async def test_a_lock_has_its_holder_and_the_number_of_waiters(zk, tasks, layout):
    await tasks.start(hold, Lock(zk, "/a/lock", "ann", layout=layout).acquire)
    line = await line_with(zk, r"held by ann \(.*session 0x\w+\) for up to \w+")
    assert (line.state, line.kind, line.path, line.command) == (
        "held",
        "lock",
        "/a/lock",
        "coord locks /a/lock",
    )
    for _ in range(2):
        tasks.start_soon(want, Lock(zk, "/a/lock", layout=layout).acquire)
    line = await line_with(zk, r"held by ann .*; 2 waiting for up to \w+")
    assert (line.state, line.details["waiting"]) == ("waiting", 2)


async def test_many_readers_are_counted(zk, tasks):
    for number in range(5):
        await tasks.start(hold, ReadWriteLock(zk, "/rw", f"r{number}" + "x" * 500).read.acquire)
    line = await only_line(zk)
    assert re.fullmatch(r"held by r0.* and 4 more for up to \w+", line.summary)
    assert len(line.summary) < 200
    assert len(line.details["holders"]) == 5


@pytest.mark.parametrize(
    ("layout", "kind"), [(KAZOO, "lock"), (CURATOR, "lock"), (CURATOR_LATCH, "election")]
)
async def test_an_election_has_its_leader(zk, tasks, layout, kind):
    await tasks.start(hold, Election(zk, "/lead", "ann", layout=layout).lead)
    tasks.start_soon(want, Election(zk, "/lead", "bob", layout=layout).lead)
    assert (await line_with(zk, r"(held|led) by ann .*; 1 waiting .*")).kind == kind


@pytest.mark.parametrize(("layout", "permits"), [(KAZOO, "2 of 2 permits"), (CURATOR, "2 permits")])
async def test_a_semaphore_has_one_line(zk, tasks, layout, permits):
    semaphore = Semaphore(zk, "/s", 2, layout=layout)
    for _ in range(2):
        await tasks.start(hold, semaphore.acquire)
    assert (await line_with(zk, f"{permits} in use; held by [^;]*")).state == "held"
    tasks.start_soon(want, semaphore.acquire)
    line = await line_with(zk, f"{permits} in use; held by .*; 1 waiting .*")
    assert (line.state, line.kind, line.path) == ("waiting", "semaphore", "/s")


async def test_a_transient_semaphore_has_its_newest_holders_limit_until_one_is_stored(zk, tasks):
    for limit in (8, 8, 5):
        semaphore = Semaphore(zk, "/tenants/ann/slots", limit, transient=True)
        await tasks.start(hold, semaphore.acquire)
    with suppress(NoNode):  # as the server does with an idle queue
        await zk.delete("/tenants/ann/slots-__lock__")
    assert (await line_with(zk, "3 of 5 permits in use; .*")).kind == "semaphore"
    await semaphore.set_limit(4)
    assert (await line_with(zk, "3 of 4 permits in use; .*")).kind == "semaphore"


@pytest.mark.parametrize("layout", [KAZOO, CURATOR])
async def test_the_waiters_of_a_semaphore_without_holders_are_listed(zk, tasks, layout):
    options = {"shared_count": "/limit"} if layout == CURATOR else {}
    semaphore = Semaphore(zk, "/api/s", 2, layout=layout, **options)
    await semaphore.set_limit(0)
    for _ in range(3):
        tasks.start_soon(want, semaphore.acquire)
    queue = "/api/s-__lock__" if layout == KAZOO else "/api/s/locks"
    await in_line(zk, queue, 3)
    state = "paused" if layout == KAZOO else "waiting"
    assert await overview(zk) == await overview(zk, "/api/s") == [(state, "semaphore", "/api/s")]
    out = Recorder()
    assert await locks(zk, out, "/api/s") == 1
    assert await locks(zk, out, "/") == 1
    assert await locks(zk, out, queue) == 1
    direct, search, of_queue = [result.json() for result in out.results]
    assert [len(found["waiting"]) for found in (direct, *search["below"], of_queue)] == [3, 3, 3]
    assert "nobody" not in out.lines[0]
    with pytest.raises(CannotUnlock, match="no permit of the semaphore /api/s is held"):
        await force_unlock(zk, Recorder(), "/api/s")


async def test_a_lease_is_held_until_its_end(zk):
    await Lease(zk, "/l", 3600, "host7").take()
    assert (await line_with(zk, r"held by host7 until .*; last taken \w+ ago")).state == "held"
    await assert_is_named(zk, "/l", "lease", "/l")
    await assert_is_named(zk, "/l/lease_holder", "lease", "/l")
    await Lease(zk, "/l", 1, "host7", clock=lambda: datetime.now(UTC) - timedelta(hours=1)).take()
    assert (await line_with(zk, "free; host7 held it until .*")).state == "idle"
    await MultiLease(zk, 2, "/m", 3600, "host7").take()
    await assert_is_named(zk, "/m", "lease", "/m/0")


async def test_a_rate_limiter_says_why_it_blocks(zk, tasks):
    limiter = RateLimiter(zk, "/r", 10, 3600)
    await limiter.acquire(4)
    assert (await line_with(zk, "4 of 10 permits used in the last 3600 s")).state == "in use"
    await limiter.acquire(6)
    for _ in range(3):
        tasks.start_soon(limiter.acquire)
    assert (await line_with(zk, "10 of 10 permits used .*; 1 client waiting")).state == "waiting"
    await assert_is_named(zk, "/r", "rate limiter", "/r")
    out = Recorder()
    assert await locks(zk, out, "/r/waiters") == 1
    assert "holds" not in out.lines[0]


async def test_a_pause_outlasts_the_period_of_its_limiter(zk):
    limiter = RateLimiter(zk, "/r", 10, 0.01)
    await limiter.acquire()
    assert (await line_with(zk, "0 of 10 permits used in the last 0.01 s")).state == "idle"
    await limiter.pause(3600)
    assert (await line_with(zk, "paused until .*; 0 .*permits used .*")).state == "paused"


# -- barriers -------------------------------------------------------------------------------------------


async def test_a_cyclic_barrier_names_the_member_that_is_missing(zk, tasks):
    steps = {name: trio.Semaphore(0) for name in ("ann", "bob", "cid")}

    async def work(name, task_status=trio.TASK_STATUS_IGNORED):
        with suppress(coord.CoordError), trio.CancelScope() as scope:
            task_status.started(scope)
            async with CyclicBarrier(zk, "/b", 3, name) as member:
                while True:
                    await steps[name].acquire()
                    await member.wait()

    await tasks.start(work, "ann")
    line = await line_with(zk, r"waiting for 2 more to join; 1 of 3 has arrived for the next group: ann .*")
    assert (line.state, line.kind) == ("waiting", "cyclic barrier")
    await assert_is_named(zk, "/b", "cyclic barrier", "/b")
    await assert_is_named(zk, "/b/cyclic-barrier/members", "cyclic barrier", "/b")
    await tasks.start(work, "bob")
    cid = await tasks.start(work, "cid")
    for last in ("cid", "ann"):
        assert (await line_with(zk, "3 of 3 are inside, and none waits: .*")).state == "running"
        for name in steps.keys() - {last}:
            steps[name].release()
        line = await line_with(zk, rf"waiting for {last} \([^)]*\); 2 of 3 have arrived")
        assert [member["data"] for member in line.details["waiting_for"]] == [last]
        steps[last].release()
    await line_with(zk, "3 of 3 are inside.*")
    cid.cancel()
    assert (await line_with(zk, "(?!.*not left yet)the last group broke: .* 'cid'.*")).state == "failed"
    await tasks.start(work, "ann")
    assert (await line_with(zk, ".*; 1 of 3 has arrived for the next group: .*")).state == "waiting"


async def test_the_line_of_a_large_cyclic_barrier_is_short_and_cheap(zk, hosts, tasks):
    async def work(step):
        async with CyclicBarrier(zk, "/b", 40) as member:
            await step.wait()
            await member.wait()

    steps = [trio.Event() for _ in range(40)]
    for step in steps:
        tasks.start_soon(work, step)
    line = await line_with(zk, r"40 of 40 are inside, and none waits: member \d+ .* and 37 more")
    assert (await requests_of(hosts, show_status, "/")).count("owner_names") <= 3
    for step in steps[2:]:
        step.set()
    line = await line_with(zk, r"waiting for member \d+ [^;]*, member \d+ [^;]*; 38 of 40 have arrived")
    assert len(line.summary) < 200
    assert [member["data"] for member in line.details["waiting_for"]] == ["", ""]


async def test_a_cyclic_barrier_whose_group_has_finished_is_idle(zk):
    async with CyclicBarrier(zk, "/b", 1):
        pass
    assert (await line_with(zk, "0 of 1 have arrived")).state == "idle"


@pytest.mark.parametrize("layout", [KAZOO, CURATOR])
async def test_a_double_barrier_names_the_members_that_have_not_finished(zk, tasks, layout):
    finished = {"ann": trio.Event(), "bob": trio.Event()}

    async def work(name):
        async with DoubleBarrier(zk, "/d", 2, name=name, layout=layout):
            await finished[name].wait()

    tasks.start_soon(work, "ann")
    assert (await line_with(zk, "waiting for more members; 1 arrived: ann at .*")).state == "waiting"
    with pytest.raises(CannotUnlock, match="double barrier"):
        await force_unlock(zk, Recorder(), "/d")
    tasks.start_soon(work, "bob")
    assert (await line_with(zk, "2 inside: ann at .*, bob at .*")).state == "running"
    finished["ann"].set()
    line = await line_with(zk, "waiting for bob at .*; 1 still inside, and the others have finished")
    assert (line.state, [member["name"] for member in line.details["waiting_for"]]) == ("waiting", ["bob"])


# -- queues ---------------------------------------------------------------------------------------------


async def set_aside(queue):
    await queue.put("bad")
    with suppress(ZeroDivisionError):
        async with queue.take():
            raise ZeroDivisionError


async def test_a_queue_counts_its_items(zk, tasks):
    queue = Queue(zk, "/q", tries=1)
    await queue.put("later", delay=3600)
    assert (await line_with(zk, "0 waiting, 0 held, 1 delayed, 0 dead letters")).state == "in use"
    await set_aside(queue)
    await queue.put_all(["a", "b", "c"])
    await tasks.start(hold, queue.take)
    line = await line_with(zk, r"2 waiting, 1 held, 1 delayed, 1 dead letter; the oldest item is \w+ old")
    assert (line.state, line.kind, line.path, line.command) == ("failed", "queue", "/q", "coord queue /q")
    await queue.put_back_all()
    assert (await line_with(zk, "3 waiting, 1 held, 1 delayed, 0 dead letters; .*")).state == "waiting"
    assert await overview(zk, "/q") == await overview(zk, "/q/entries") == await overview(zk)


async def test_a_drained_queue_is_idle(zk):
    await Queue(zk, "/q").put("item")
    async with Queue(zk, "/q").take():
        pass
    assert (await line_with(zk, "0 waiting, 0 held, 0 delayed, 0 dead letters")).state == "idle"
    assert await overview(zk, "/q") == [("idle", "queue", "/q")]


async def test_a_queue_in_the_layout_of_curator_has_a_second_line_for_its_locks(zk, tasks):
    queue = Queue(zk, "/q", layout=CURATOR, lock_path="/held", tries=1)
    await queue.put("later", delay=3600)
    assert await overview(zk) == await overview(zk, "/q") == [("in use", "queue", "/q")]
    await set_aside(queue)
    await queue.put_all(["a", "b"])
    await tasks.start(hold, queue.take)
    lock_path, items = (await report(zk)).lines
    assert (lock_path.state, lock_path.path, lock_path.summary) == (
        "failed",
        "/held",
        "1 held, 1 dead letter",
    )
    assert items.summary.startswith("2 waiting or held, 1 delayed; ")


# -- jobs -----------------------------------------------------------------------------------------------


async def test_each_state_of_a_job_has_its_rank(zk):
    states = {
        "a-idle": job_state(),
        "b-running": job_state(run=RUNNING_RUN),
        "c-paused": job_state(paused=Command("ann", 0)),
        "d-late": job_state(is_overdue=True),
        "e-abandoned": job_state(run=RUNNING_RUN),
        "f-failed": job_state(last=RunRecord(0, 60, outcome="failed", error="boom")),
    }
    for name, data in states.items():
        await zk.create(f"/jobs/{name}/timetable", data, make_parents=True)
    await zk.create("/jobs/b-running/timetable/running", ephemeral=True)
    lines = (await report(zk)).lines
    assert [line.state for line in lines] == [
        "failed",
        "abandoned",
        "not served",
        "paused",
        "idle",
        "running",
    ]
    assert "running on host7" in lines[-1].summary
    assert await overview(zk, "/jobs/d-late") == [("not served", "job", "/jobs/d-late")]
    await assert_is_named(zk, "/jobs", "job", "/jobs/a-idle")
    await assert_is_named(zk, "/jobs/b-running/timetable/running", "job", "/jobs/b-running")


async def test_the_waiters_of_a_turn_are_counted_in_the_line_of_their_job(zk, tasks):
    once = Once(zk, "/prod/migrate", data="web3")
    await tasks.start(hold, partial(once.turn, "v1"))
    assert (await line_with(zk, "Once; running on web3[^;]*")).state == "running"
    tasks.start_soon(want, partial(once.turn, "v1"))
    assert (await line_with(zk, "Once; running on web3.*; 1 waiting for its lock")).state == "waiting"


@pytest.mark.parametrize("turn", ["v1", None])
async def test_jobs_searches_the_tree(zk, turn):
    for path in ("/prod/eu/migrate", "/report"):
        async with Once(zk, path, within=None if turn else 60).turn(turn):
            pass
    assert await overview(zk) == [("idle", "job", "/prod/eu/migrate"), ("idle", "job", "/report")]
    out = Recorder()
    assert await jobs(zk, out, "/") == 0
    assert await jobs(zk, out, "/prod") == 0
    assert [line.split()[0] for line in out.lines] == ["report", "prod/eu/migrate", "eu/migrate"]
    async with Once(zk, "/prod/backup").turn("v1"):
        pass
    out = Recorder()
    await jobs(zk, out, "/prod")
    assert [line.split()[0] for line in out.lines] == ["backup"]


async def test_jobs_explains_that_the_root_has_none(zk):
    with pytest.raises(NoNode, match="no job was found"):
        await jobs(zk, Recorder(), "/")


# -- groups ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("layout", [KAZOO, KAZOO_SHALLOW])
async def test_a_party_counts_its_members(zk, layout):
    party = Party(zk, "/shards/party", layout=layout)
    async with party.join("ann"), party.join("bob", name="bob"):
        assert (await line_with(zk, "2 members")).kind == "party"
        await assert_is_named(zk, "/shards/party", "party", "/shards/party")
        await assert_is_named(zk, "/shards", "party", "/shards/party")


async def test_a_party_in_the_layout_of_curator_is_not_called_free(zk):
    async with Party(zk, "/p", layout=CURATOR).join(name="ann"):
        assert await overview(zk) == []
        out = Recorder()
        assert await locks(zk, out, "/p") == 1
        assert out.lines == ["/p has ephemeral children that belong to no lock, such as a party's members"]


async def test_a_service_counts_its_instances(zk):
    services = Discovery(zk, "/services")
    async with (
        services.register(ServiceInstance("web")),
        services.register(ServiceInstance("web", enabled=False)),
    ):
        assert (await line_with(zk, "2 instances, 1 disabled")).path == "/services/web"
        await assert_is_named(zk, "/services", "service", "/services/web")


async def test_a_cluster_names_its_controller_and_the_partitions_without_a_leader(zk, other_server):
    async with broker(zk, 1), broker(zk, 2), controlled(zk, 1, assume_in_sync=True) as topics:
        await topics.create("orders", {0: [1, 2]})
        await until_led(topics, 1)
        line = await line_with(zk, r"controlled by broker 1 at .* for \w+; 2 brokers")
        assert (line.state, line.path, line.command) == ("in use", "/", "coord brokers")
        assert in_hex(zk.session.id) in line.summary
        assert other_server or f":{os.getpid()} " in line.summary
        await assert_is_named(zk, "/controller", "broker cluster", "/")
    line = await line_with(zk, "no controller; 2 dead brokers: 1, 2; 1 partition offline; .*; 0 brokers")
    assert line.state == "failed"
    out = Recorder()
    await list_brokers(zk, out)
    assert out.results[-1].json()["leaderless"] == [["orders", 0]]


async def test_a_cluster_is_found_at_any_depth(zk):
    async with BrokerRegistry(zk, "/a/b/c").register(BrokerInfo(1)):
        assert (await only_line(zk)).command == "coord brokers --chroot /a/b/c"


# -- the search -----------------------------------------------------------------------------------------


async def test_the_znodes_of_a_program_are_not_listed(zk):
    await Barrier(zk, "/closed").close()
    await Counter(zk, "/counter").add(1)
    persistent = [
        "raffle/entries", "raffle/taken", "blog/entries/first", "blog/aside/note", "flat/lease_holder",
        "cafe/waiters", "cafe/state", "toys/cyclic-barrier/members", "stock/brokers/ids/1",
        "stock/brokers/topics/news", "stock/controller", "shop/queue-0000000001", "school/timetable",
        "school/history", "game/turns", f"old/{GUID}__lock__0000000001", f"old/{GUID}__party__",
        "workers/ready", "leases/car", "locks/door",
    ]  # fmt: skip
    ephemeral = [
        f"workers/{GUID}",
        "workers/host7",
        f"hosts/{GUID}-host7",
        "orders/3000000001",
        f"ids/{GUID}",
    ]
    for path in persistent + ephemeral:
        await zk.create(
            f"/{path}", b'{"name": "x", "id": "y"}', ephemeral=path in ephemeral, make_parents=True
        )
    assert (await report(zk)).text() == "no recipe is in use at or below /"
    assert await overview(zk, "/orders") == []
    out = Recorder()
    assert await locks(zk, out, "/cafe") == 1
    assert out.lines == ["nobody holds /cafe"]
    with pytest.raises(NoNode):
        await report(zk, "/missing")


async def test_the_report_has_one_line_of_text_and_one_object_for_each_recipe(zk, hosts):
    async with coord.connect(hosts, auth=[("digest", "ann:secret")]) as ann, Lock(zk, "/a b", "two\nlines"):
        for number in range(5):
            await ann.create(f"/secret{number}", acl=CREATOR_ACL)
        await RateLimiter(zk, "/z", 1, 1).pause(3600)
        result = await report(zk)
    paused, held, *hidden = result.text().splitlines()
    assert paused.startswith("paused  rate limiter  /z        paused until ")
    assert held.endswith("; see `coord locks '/a b'`")
    assert [line.split()[:3] for line in hidden] == [["hidden", "unknown", f"/secret{n}"] for n in range(5)]
    fields = result.json()
    assert [recipe["kind"] for recipe in fields["recipes"]] == ["rate_limiter", "lock"]
    assert len(fields["hidden"]) == 5


async def test_an_unreadable_recipe_hides_no_other(zk, hosts):
    async with coord.connect(hosts, auth=[("digest", "ann:secret")]) as ann, Lock(zk, "/open"):
        await Lease(ann, "/lease", 3600, "ann").take()
        await Queue(ann, "/q").put("item")
        for path in ("/lease/lease_holder", "/q/entries"):
            await ann.set_acl(path, CREATOR_ACL)
        async with Lock(ann, "/lock", acl=CREATOR_ACL):
            result = await report(zk)
    assert [line.path for line in result.lines] == ["/open"]
    assert result.hidden == ["/lease/lease_holder", "/lock", "/q"]


@pytest.mark.parametrize(
    ("path", "data"),
    [
        ("/old/bad/timetable", JobState(schedules={"every 60": Cursor(10**18)}).encode()),
        ("/old/state", b'{"period": 1, "monotonic_only": false, "log": [["pause-1-a", 1, 0, 1, 1e30, 1]]}'),
    ],
)
async def test_a_record_with_an_absurd_time_hides_no_other_recipe(zk, path, data):
    await zk.create("/old/waiters", make_parents=True)
    await zk.create(path, data, make_parents=True)
    await zk.create("/new/good/timetable", job_state(), make_parents=True)
    assert await overview(zk) == [("failed", "unknown", "/old"), ("idle", "job", "/new/good")]
    out = Recorder()
    assert await jobs(zk, out, "/") == 0
    assert await leader(zk, out, "/old") == 1
    assert any(line.startswith("new/good ") for line in out.lines)


async def test_an_unreadable_sibling_does_not_change_the_exit_status(zk, hosts):
    async with coord.connect(hosts, auth=[("digest", "ann:secret")]) as ann:
        await ann.create("/a-__lock__", acl=CREATOR_ACL)
    assert await leader(zk, Recorder(), "/a") == 1


@pytest.mark.parametrize(
    ("command", "path"),
    [
        (leader, "/users/7"),
        (leader, "/users/7/history/mutex"),
        (locks, "/users"),
        (show_status, "/users/7"),
        (show_status, "/photos"),
    ],
)
async def test_large_znodes_beside_the_path_are_not_downloaded(zk, hosts, command, path):
    await zk.create("/users/7/history/mutex", make_parents=True)
    await zk.create("/photos")
    for number in range(10, 30):
        await zk.create(f"/users/{number}", bytes(100_000))
        await zk.create(f"/photos/{number}", bytes(100_000))
    assert await bytes_received(hosts, command, path) < 250_000


async def test_naming_a_cluster_reads_no_partition(zk, hosts):
    async with broker(zk, 1), controlled(zk, 1, assume_in_sync=True):
        await until(partial(zk.exists, "/controller"))
        before = await requests_of(hosts, leader, "/controller")
        await Topics(zk).create("orders", partitions=500, replication=1)
        assert len(await requests_of(hosts, leader, "/controller")) == len(before)


async def test_a_watch_forgets_another_use_once_a_leader_has_come(zk, tasks):
    await zk.create("/e/stray", ephemeral=True, make_parents=True)
    out = Recorder()
    tasks.start_soon(partial(leader, zk, out, "/e", watch=True))
    await until(lambda: out.lines)
    assert "belong to no lock" in out.lines[-1]
    await zk.delete("/e/stray")
    async with Election(zk, "/e", "ann").lead():
        await until(lambda: "ann" in out.lines[-1])
    await until(lambda: "ann" not in out.lines[-1])
    assert "nobody leads" in out.lines[-1]


async def bytes_received(hosts, command, path):
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts) as zk:
        await command(zk, Recorder(), path)
        return proxy.reply_bytes


async def test_deleting_its_state_ends_the_pause_of_a_limiter(zk, tasks):
    limiter = RateLimiter(zk, "/r", 10, 1)
    await limiter.pause(3600)
    tasks.start_soon(limiter.acquire)
    await line_with(zk, "paused .*; 1 client waiting")
    await zk.delete("/r/state")
    await line_with(zk, "[01] of 10 permits used in the last 1 s")


async def requests_of(hosts, command, path):
    observer = recording.Recorder()
    async with coord.connect(hosts, observer=observer) as zk:
        await command(zk, Recorder(), path)
        return [event[1] for event in observer.of("request_ended")]


@pytest.mark.parametrize("layout", ["/tenants/{}/lock", "/tenants/{}"])
@pytest.mark.parametrize("path", ["/", "/tenants"])
async def test_idle_tenants_cost_at_most_twice_the_requests_of_locks(zk, hosts, layout, path):
    paths = [form.format(number) for number in range(1000) for form in ("/tenants/{}", layout)]
    await create_all(zk, ["/tenants", *dict.fromkeys(paths)])
    by_locks = await requests_of(hosts, locks, path)
    by_status = await requests_of(hosts, show_status, path)
    data_reads = 0 if zk._connector.is_coord_server else 1000 // 4  # ZooKeeper gets four reads per request.
    assert len(by_status) - data_reads <= 2 * len(by_locks) <= 2 * 60


async def test_it_neither_writes_nor_syncs_nor_enters_the_records_of_a_job(zk, hosts):
    await Queue(zk, "/q").put("item")
    await RateLimiter(zk, "/r", 1, 3600).acquire()
    async with Once(zk, "/job").turn("v1"), CyclicBarrier(zk, "/b", 1), broker(zk, 1):
        pass
    before = await requests_of(hosts, show_status, "/")
    assert set(before) <= {"multi_read", "children", "exists", "get", "owner_names"}
    await create_all(zk, [f"/job/turns/{number}" for number in range(2000)])
    assert len(await requests_of(hosts, show_status, "/")) == len(before)
