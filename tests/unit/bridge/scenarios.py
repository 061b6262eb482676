"""One scenario for each recipe and each part of the client, written for asyncio.

For threads, the same text is used without `async` and `await`. In each scenario, `c` is `coord.aio` or
`coord.blocking`, and `zk` is one of its clients.
"""

# ruff: noqa: PT017  # no pytest here: the text is to run for both sides

from __future__ import annotations

import ast
import inspect
import re
import textwrap
from collections.abc import Callable
from typing import Any

from _pytest.assertion.rewrite import rewrite_asserts

Scenario = Callable[..., Any]


async def reads_and_writes(c: Any, zk: Any) -> None:
    await zk.ensure_chroot()
    assert await zk.create("/a", b"1") == "/a"
    path, stat = await zk.create_with_stat("/a/b", b"")
    await zk.ensure_path("/x/y")
    assert (await zk.get("/a"))[0] == b"1"
    assert await zk.exists("/nowhere") is None
    assert await zk.children("/a") == ["b"]
    assert (await zk.children_with_stat("/a"))[0] == ["b"]
    assert [names async for names in zk.children_pages("/a")] == [["b"]]
    assert (await zk.multi_read([c.GetData("/a")]))[0][0] == b"1"
    assert (await zk.set("/a", b"2", version=0)).version == 1
    await zk.sync("/a")
    assert await zk.count_descendants("/a") == 1
    assert await zk.ephemerals() == []
    await zk.delete(path, version=stat.version)
    await zk.delete_recursive("/x")
    acl, stat = await zk.get_acl("/a")
    assert acl == list(c.OPEN_ACL)
    await zk.set_acl("/a", c.READ_ACL)
    await zk.add_auth("digest", "me:secret")
    assert any(identity.scheme == "digest" for identity in await zk.who_am_i())
    assert zk.chroot == ""
    assert zk.default_acl is None
    assert zk.janitor.pending == 0
    await zk.janitor.idle()
    try:
        await zk.create("/a")
    except c.NodeExists as error:
        assert (error.path, error.operation) == ("/a", "create")


async def a_session_that_continues(c: Any, zk: Any) -> None:
    zk.set_hosts(zk.hosts)
    await zk.create("/e", ephemeral=True)
    handle = await zk.detach()
    async with c.connect(zk.hosts, session=handle) as other:
        assert await other.ephemerals() == ["/e"]


async def primitives(c: Any, zk: Any) -> None:
    async with c.EphemeralNode(zk, "/node").keep() as node:
        await node.update(b"1")
        assert node.present.value
    queue = c.ContenderQueue(zk, "/queue")
    async with queue.acquire(data=b"me") as grant:
        assert [contender.path for contender in await queue.contenders()] == [grant.path]


async def members(c: Any, zk: Any) -> None:
    refusal = None
    try:
        await zk.reconfig(leaving="2")
    except c.ReconfigDisabled as error:
        refusal = error.operation
    assert refusal == "reconfig"


async def transactions(c: Any, zk: Any) -> None:
    async with zk.transaction() as transaction:
        transaction.create("/a", b"")
        transaction.check("/a", 0)
        transaction.set("/a", b"1")
    assert len(transaction) == 3
    assert transaction.results[0] == "/a"
    boom = ValueError("boom")
    try:
        async with zk.transaction() as transaction:
            transaction.delete("/a")
            raise boom
    except ValueError as error:
        assert error is boom
    assert await zk.exists("/a")


async def sessions(c: Any, zk: Any) -> None:
    assert zk.session.state.value is c.SessionState.CONNECTED
    assert await zk.session.state.wait_value(lambda state: state is c.SessionState.CONNECTED)
    async for state in zk.session.state.eventual_values():
        assert state is c.SessionState.CONNECTED
        break
    assert zk.session.handle.id == zk.session.id
    with zk.session.guard(c.Loss.EXPIRED) as guard:
        assert not guard.lost
        guard.ensure()
    assert not await guard.wait_lost()


async def watches(c: Any, zk: Any) -> None:
    with zk.watch() as watch:
        assert await zk.exists("/a", watch=watch) is None
        await zk.create("/a", b"1")
        event = await watch.wait()
    assert (event.path, event.type) == ("/a", c.EventType.CREATED)
    async with zk.watch_data("/a") as nodes, zk.watch_exists("/a") as stats, zk.watch_children("/a") as names:
        assert await names.receive() == ()
        assert (await stats.receive()).version == 0
        async for node in nodes:
            if node is None:
                break
            assert node.data == b"1"
            await zk.delete("/a")
    async with zk.add_watch("/b", recursive=True) as events:
        await zk.create("/b")
        await zk.create("/b/c")
        assert [(await events.receive()).path, (await events.receive()).path] == ["/b", "/b/c"]


async def lock(c: Any, zk: Any) -> None:
    mine = c.Lock(zk, "/lock", data=b"me")
    async with mine as grant:
        assert grant.token > 0
        assert not grant.lost
        grant.ensure()
        grant.renew()
        await grant.verify()
        assert [contender.data for contender in await mine.contenders()] == [b"me"]
        async with grant.transaction() as writes:
            writes.create("/done", b"")
        assert await mine.request_release() == 1
        await grant.wait_revoked()
        try:
            async with mine:
                raise AssertionError
        except RuntimeError as error:
            assert "already holds or is waiting for" in str(error)
        try:
            async with c.Lock(zk, "/lock").acquire(wait=False):
                raise AssertionError
        except c.WouldBlock:
            pass
    assert not await grant.wait_lost()
    async with mine.watch_holders() as holders:
        assert await holders.receive() == ()


async def several_locks(c: Any, zk: Any) -> None:
    async with c.MultiLock(c.Lock(zk, "/b"), c.Lock(zk, "/a")) as grants:
        assert [type(grant) for grant in grants] == [c.Grant, c.Grant]
        assert grants[1].path.startswith("/a/")


async def once(c: Any, zk: Any) -> None:
    async def report(grant: Any) -> int:
        assert isinstance(grant, c.Grant)
        return 5

    job = c.Once(zk, "/report")
    async with job.turn("monday") as grant:
        assert isinstance(grant, c.Grant)
    async with job.turn("monday") as grant:
        assert grant is None
    assert await job.run(report, "tuesday") == 5
    assert await job.run(report, "tuesday") is None
    for is_due in (True, False):
        try:
            async with job.turn("wednesday") as grant:
                assert bool(grant) == is_due
                raise SystemExit(0)
        except SystemExit:
            pass


async def read_write_lock(c: Any, zk: Any) -> None:
    rw = c.ReadWriteLock(zk, "/rw")
    async with rw.read as one, c.ReadWriteLock(zk, "/rw").read as another:
        assert one.token < another.token
        assert len(await rw.contenders()) == 2
    async with rw.write as grant, rw.downgrade(grant) as reading:
        assert not reading.lost


async def semaphore(c: Any, zk: Any) -> None:
    permits = c.Semaphore(zk, "/permits", 2, data=b"me")
    async with permits as one, permits.acquire(wait=False):
        assert isinstance(one, c.Grant)
        assert len(await permits.holders()) == 2
        assert await permits.contenders() == []
    await permits.set_limit(3)
    async with permits.acquire(permits=3, timeout=5):
        pass
    async with permits.watch_holders() as holders:
        assert await holders.receive() == ()


async def election(c: Any, zk: Any) -> None:
    candidates = c.Election(zk, "/lead", data=b"me")

    async def serve(term: Any) -> Any:
        assert isinstance(term, c.Grant)
        assert [contender.data for contender in await candidates.contenders()] == [b"me"]
        async with candidates.observe() as leaders:
            async for leader in leaders:
                return leader.data, term.token
        return None

    data, token = await candidates.run(serve, again=True)
    assert data == b"me"
    async with candidates.lead(timeout=5, data=b"for one term", on_loss="move_on") as term:
        assert term.token > token
        assert [contender.data for contender in await candidates.contenders()] == [b"for one term"]
        assert await candidates.request_release() == 1
        await term.wait_revoked()

    async def fail(term: Any) -> None:
        raise boom

    boom = ValueError("boom")
    try:
        await candidates.run(fail)
    except ValueError as error:
        assert error is boom


async def barrier(c: Any, zk: Any) -> None:
    gate = c.Barrier(zk, "/gate")
    await gate.close()
    assert await gate.closed()
    await gate.open()
    await gate.wait()


async def double_barrier(c: Any, zk: Any) -> None:
    async with c.DoubleBarrier(zk, "/phase", 1, layout=c.KAZOO) as place:
        assert not place.lost
    async with c.DoubleBarrier(zk, "/phase", 1, b"host", layout=c.KAZOO, name="a").enter(timeout=5):
        (participant,) = await c.DoubleBarrier(zk, "/phase", 1, layout=c.KAZOO).participants()
        assert (participant.name, participant.data) == ("a", b"host")


async def cyclic_barrier(c: Any, zk: Any) -> None:
    async with c.CyclicBarrier(zk, "/training", 1) as member:
        assert isinstance(member, c.BarrierMember)
        assert member.index == 0
        await member.wait()
        await member.wait(timeout=60)
        member.ensure()
    async with c.CyclicBarrier(zk, "/training", 1, "host").enter(timeout=60) as member:
        assert not member.lost


async def enqueuing_in_transactions(c: Any, zk: Any) -> None:
    first, second = c.Queue(zk, "/first"), c.Queue(zk, "/second")
    async with zk.transaction() as transaction:
        await first.put_in(transaction, b"1")
    async with c.Lock(zk, "/lock") as grant, grant.transaction() as fenced:
        await first.put_in(fenced, b"2", 200)
    async with first.take() as item, item.consume() as consumption:
        await second.put_in(consumption, item.data)
        await second.put_in(consumption, b"later", delay=3600)
    async with second.take() as item:
        assert (item.data, await second.size()) == (b"1", 2)
    async with c.connect(zk.hosts) as other:
        try:
            await first.put_in(other.transaction(), b"3")
        except ValueError:
            assert await first.size() == 1
        else:
            raise AssertionError("the transaction of another client was accepted")


async def queue(c: Any, zk: Any) -> None:
    items = c.Queue(zk, "/queue")
    await items.put(b"1", priority=50)
    await items.put_all([b"2", b"3"])
    assert await items.size() == 3
    boom = ValueError("boom")
    try:
        async with items.take() as item:
            assert item.data == b"1"
            raise boom
    except ValueError as error:
        assert error is boom
    async with items.take() as item:
        assert (item.data, item.messages) == (b"1", (b"1",))
        item.ensure()
        await item.verify()
        async with item.consume() as writes:
            writes.create("/result", item.data)
        assert item.consumed
    async with items.take(timeout=5) as item:
        assert item.data == b"2"
    assert await items.size() == 1
    (last,) = await items.pending()
    assert (last.data, last.priority, last.tries, last.state) == (b"3", 100, 0, "ready")
    assert await items.remove(last.name) is True
    assert await items.remove(last.name) is False


async def counter(c: Any, zk: Any) -> None:
    hits = c.Counter(zk, "/hits")
    assert await hits.add(2) == 2
    assert await hits.update(lambda value: value * 10) == 20
    assert await hits.compare_and_set(20, 5)
    assert await hits.set(7) == 7
    assert await hits.value() == 7
    async with hits.watch() as values:
        async for value in values:
            assert value == 7
            break
    assert await c.Counter(zk, "/float", 0.5, codec=c.TEXT).add(1) == 1.5


async def rate_limiter(c: Any, zk: Any) -> None:
    limiter = c.RateLimiter(zk, "/rate", 3, 3600)
    await limiter.acquire(2, timeout=60)
    await limiter.acquire(wait=False)
    errors = []
    for options in ({"wait": False}, {"timeout": 0}):
        try:
            await limiter.acquire(**options)
        except (c.WouldBlock, TimeoutError) as error:
            errors.append(type(error))
    assert errors == [c.RateLimited, c.TooSlowError]


async def multi_rate_limiter(c: Any, zk: Any) -> None:
    requests = c.RateLimiter(zk, "/requests", 10, 60)
    quota = c.MultiRateLimiter(requests, c.RateLimiter(zk, "/tokens", 100, 3600))
    reservation = await quota.acquire(1, 100, timeout=60)
    assert isinstance(reservation, c.Reservation)
    try:
        await quota.acquire(wait=False)
        raise AssertionError
    except c.WouldBlock as error:
        assert error.retry_after == 3600
    await reservation.settle(1, 10)
    try:
        await reservation.settle(1, 0)
        raise AssertionError
    except RuntimeError as error:
        assert "already been settled" in str(error)
    assert await quota.acquire(1, 89, wait=False)
    await requests.pause(30)
    try:
        await quota.acquire(wait=False)
        raise AssertionError
    except c.RateLimited as error:
        assert error.retry_after == 30


async def party(c: Any, zk: Any) -> None:
    for layout in (c.KAZOO, c.KAZOO_SHALLOW):
        members = c.Party(zk, f"/party{layout.name}", layout=layout)
        async with members.join(b"host7") as me, members.watch() as changes:
            assert me.data == b"host7"
            assert await me.present.wait_value(True)
            if layout == c.KAZOO:
                await me.update(b"host8")
            async for view in changes:
                assert [member.data for member in view] == [me.data]
                break
        assert await members.members() == frozenset()


async def discovery(c: Any, zk: Any) -> None:
    services = c.Discovery(zk, "/services")
    web = c.ServiceInstance("web", "10.0.0.7", 8080)
    async with services.register(web) as me, services.watch("web") as changes:
        await me.update(enabled=False)
        assert await me.present.wait_value(True)
        async for instances in changes:
            assert instances == (me.instance,)
            assert not instances[0].enabled
            break
        assert await services.names() == ["web"]
    assert await services.instances("web") == ()


async def service_provider(c: Any, zk: Any) -> None:
    services = c.Discovery(zk, "/services")
    one, other = c.ServiceInstance("web", "10.0.0.7"), c.ServiceInstance("web", "10.0.0.8")
    web = c.ServiceProvider(zk, "/services", "web")
    async with services.register(one), services.register(other), web as provider:
        assert {provider.pick(), provider.pick()} == {one, other}
        provider.report_failure(one)
        assert [provider.pick(), provider.pick()] == [other, other]
    async with provider:
        assert provider.pick() is None


async def cache(c: Any, zk: Any) -> None:
    await zk.create("/tree/a", b"1", make_parents=True)
    async with c.Cache(zk, "/tree") as tree:
        assert tree["/tree/a"].data == b"1"
        assert (len(tree), list(tree), "/tree/b" in tree) == (2, ["/tree", "/tree/a"], False)
        assert tree.children("/tree") == ["a"]
        assert not tree.stale
        assert set(tree.snapshot()) == {"/tree", "/tree/a"}
        events = tree.events()
        await zk.delete("/tree/a")
        await tree.until(lambda tree: "/tree/a" not in tree)
        assert events.receive_nowait().path == "/tree/a"
    async for _ in events:
        raise AssertionError


async def config(c: Any, zk: Any) -> None:
    async with c.watch_config(zk, "/config", parse=int, default=1) as live:
        assert live.value == 1
        await zk.create("/config", b"2")
        assert await live.wait_value(lambda value: value == 2) == 2
        async for value in live.eventual_values():
            assert value == 2
            break
        assert live.stat.version == 0
        await zk.set("/config", b"none")
        await zk.set("/config", b"3")
        assert await live.wait_value(lambda value: value > 2) == 3
    async with c.watch_config(zk, "/config", lambda data: data.decode()) as live:
        assert live.value == "3"


async def partitioner(c: Any, zk: Any) -> None:
    class Enough(Exception):
        pass

    async def work(item: Any, grant: Any) -> None:
        grant.ensure()
        done.add(item)
        if len(done) == 1:
            raise Enough

    done: set[str] = set()
    shares = c.Partitioner(zk, "/work", items={"a"}, settle=0)
    assert shares.items == {"a"}
    try:
        await shares.run(work)
    except Enough:
        pass
    except ExceptionGroup as group:
        assert group.subgroup(Enough)
    assert done == {"a"}


async def sticky_partitioner(c: Any, zk: Any) -> None:
    class Enough(Exception):
        pass

    async def work(item: Any, grant: Any) -> None:
        started.append(item)
        if item == "b":
            raise Enough
        shares.set_items(letter for letter in "ab")

    started: list[str] = []
    shares = c.Partitioner(zk, "/work", items={"a"}, sticky=True, settle=0)
    try:
        await shares.run(work)
    except Enough:
        pass
    assert (started, shares.items) == (["a", "b"], {"a", "b"})


async def lease(c: Any, zk: Any) -> None:
    mine = c.Lease(zk, "/lease", 60, holder="me")
    assert await mine.take() is not None
    assert (await mine.current()).holder == "me"
    assert await c.Lease(zk, "/lease", 60, holder="you").take() is None
    await mine.release()
    several = c.MultiLease(zk, 2, "/leases", 60, holder="me")
    assert await several.take() is not None
    assert [lease.holder for lease in await several.holders()] == ["me"]
    await several.release()


async def brokers(c: Any, zk: Any) -> None:
    registry, topics = c.BrokerRegistry(zk, chroot="/kafka"), c.Topics(zk, chroot="/kafka")
    info = c.BrokerInfo(1, [("PLAINTEXT", "host1", 9092)], rack="a")

    class Enough(Exception):
        pass

    async def control(term: Any) -> None:
        assert (term.broker_id, term.lost) == (1, False)
        assert isinstance(term, c.Term)
        await topics.settle(term, [1], caught_up=())
        raise Enough

    await registry.set_cluster_id("shop")
    assert await registry.retire(1) == 0
    async with registry.register(info, cluster_id="shop") as me:
        assert me.epoch == me.epochs.value
        assert me.cluster_id == await registry.cluster_id() == "shop"
        async with registry.watch() as views:
            async for view in views:
                assert view.ids == {1}
                break
        await topics.create("orders", c.assign([1], partitions=2, replication=1))
        try:
            await registry.run_controller(me.id, control)
        except Enough:
            pass
        async with topics.watch() as views:
            async for view in views:
                if not view.leaderless:
                    break
        assert [str(which) for which in view.led_by(1)] == ["orders-0", "orders-1"]
        async with topics.router("orders") as router:
            assert isinstance(router, c.TopicRouter)
            assert router.leader(c.TopicPartition("orders", 1)).id == 1
            assert router.leader(c.TopicPartition("orders", 2)) is None

        async def lead(partition: Any, grant: Any) -> None:
            assert isinstance(grant, c.PartitionGrant)
            assert (grant.leader_epoch, grant.initial_isr, grant.lost) == (0, (1,), False)
            if partition == c.TopicPartition("orders", 1):
                assert (await grant.change_isr(add={1: me.epoch})).isr == (1,)
                await grant.verify()
                async with grant.transaction() as transaction:
                    transaction.create("/led", grant.topic_id)
                raise Enough

        try:
            await registry.run_leader(me, lead)
        except Enough:
            assert (await zk.get("/led"))[0].decode() == view.topics["orders"].topic_id


async def follower_tracking(c: Any, zk: Any) -> None:
    registry, topics = c.BrokerRegistry(zk), c.Topics(zk)
    errors = []

    class Enough(Exception):
        pass

    async def settle(term: Any) -> None:
        await topics.settle(term, [1, 2], caught_up=())

    async def lead(partition: Any, grant: Any) -> None:
        async with grant.track_followers(1, min_in_sync=2) as tracker:
            assert isinstance(tracker, c.FollowerTracker)
            tracker.report_follower(2, 1, broker_epoch=follower.epoch, leader_epoch=grant.leader_epoch)
            await tracker.wait_replicated(1)
            assert (tracker.high_watermark, tracker.isr) == (1, (1, 2))
            assert (await tracker.wait_followers({}))[2].epoch == follower.epoch
            assert list(tracker.followers) == [2]
        try:
            await tracker.wait_replicated(1)
        except c.LeadershipLost as error:
            errors.append(str(error))
        raise Enough

    async with (
        registry.register(c.BrokerInfo(1), disk_id="first") as me,
        registry.register(c.BrokerInfo(2)) as follower,
    ):
        await topics.create("orders", {0: [1, 2]})
        await registry.run_controller(1, settle)
        try:
            await registry.run_leader(me, lead)
        except Enough:
            assert "follower tracker has ended" in errors[0]


async def replica_cleanup(c: Any, zk: Any) -> None:
    registry, orders = c.BrokerRegistry(zk), c.TopicPartition("orders", 0)
    removals = []

    class Enough(Exception):
        pass

    async def stored() -> Any:
        if removals:
            raise Enough
        data = b'{"version":1,"topic":"orders","topic_id":"old","leader_epochs":null}'
        await zk.create("/admin/replica_removals/1/first", data)
        return [("old", orders)]

    async def discard(removal: Any) -> None:
        removals.append(removal)

    async with registry.register(c.BrokerInfo(1)) as me:
        try:
            await registry.run_cleanup(me, discard, stored)
        except Enough:
            assert removals == [c.ReplicaRemoval("orders", "old", None)]


async def topic_operations(c: Any, zk: Any) -> None:
    registry, topics = c.BrokerRegistry(zk), c.Topics(zk)
    orders = c.TopicPartition("orders", 0)
    async with registry.register(c.BrokerInfo(2)):
        await topics.create("orders", {0: [1]})
        try:
            await topics.wait_for_leaders("orders", timeout=0)
        except Exception as error:
            timed_out = str(error)
        assert timed_out.endswith("there is no controller")
        await topics.wait_for_moves(timeout=60)
        await topics.wait_for_deletion("payments", timeout=60)
        plan = await topics.plan_moves(drain=[1])
        assert plan == [c.Move(orders, (1,), (2,))]
        assert await topics.execute_plan(plan, timeout=60) == []
        assert (await topics.elect_unclean(orders, 2, leader_epoch=5)).leader == 2
        await topics.wait_for_leaders("orders", timeout=60)
        report = await topics.describe()
        assert (report.moving, report.dead_brokers) == ([orders], {1: 1})
        await topics.create("payments", {0: [2]})
        await topics.extend("payments", partitions=2)
        assert len((await topics.describe(["payments"])).partitions) == 2


async def failed_consumption(c: Any, zk: Any) -> None:
    async def work(item: Any) -> None:
        tries.append(item.tries)
        try:
            async with item.consume() as writes:
                if item.tries % 2:
                    raise ValueError
                writes.create("/items")
        except ValueError:
            pass
        except c.NodeExists:
            if item.tries == 4:
                await item.consume().commit()
                items.stop()

    tries: list[int] = []
    items = c.Queue(zk, "/items", longest_delay=0)
    await items.put(b"1")
    for _ in range(2):
        try:
            async with items.take(wait=False) as item:
                await work(item)
        except RuntimeError as error:
            assert "transaction was not committed" in str(error)
    await items.run(work)
    assert (tries, await items.size()) == ([1, 2, 3, 4], 0)


async def completed_turn(c: Any, zk: Any) -> None:
    async def migrate(grant: Any) -> str:
        return "migrated"

    once = c.Once(zk, "/migrations")
    assert await once.run(migrate, "v1") == "migrated"
    async with once.turn("v2"), c.connect(zk.hosts) as other:
        async with c.Once(other, "/migrations").turn("v1", wait=False) as grant:
            assert grant is None
        assert await c.Once(other, "/migrations").run(migrate, "v1") is None
        refusal = ""
        try:
            async with c.Once(other, "/migrations").turn("v2", wait=False):
                pass
        except c.WouldBlock as error:
            refusal = str(error)
        assert "busy with the requested turn" in refusal


async def invalid_config(c: Any, zk: Any) -> None:
    await zk.ensure_path("/config")
    async with c.watch_config(zk, "/config", default=1) as live:
        assert live.value == 1
    await zk.set("/config", b"{")
    try:
        async with c.watch_config(zk, "/config", default=1):
            raise AssertionError
    except ValueError as error:
        assert type(error).__name__ == "JSONDecodeError"


SCENARIOS: dict[str, Scenario] = {
    name: one
    for name, one in list(globals().items())
    if inspect.iscoroutinefunction(one) and one.__module__ == __name__
}


def for_threads(scenario: Scenario) -> Scenario:
    """Compile a scenario for `coord.blocking`, by removing `async` and `await` from its source."""
    source = re.sub(r"\b(async|await) ", "", textwrap.dedent(inspect.getsource(scenario)))
    padding = "\n" * (scenario.__code__.co_firstlineno - 1)  # A traceback then shows the scenario's lines.
    text = padding + source
    tree = ast.parse(text)
    rewrite_asserts(tree, text.encode())
    names: dict[str, Any] = {"Any": Any}
    exec(compile(tree, scenario.__code__.co_filename, "exec", dont_inherit=True), names)
    return names[scenario.__name__]  # type: ignore[no-any-return]  # the function that the text defines
