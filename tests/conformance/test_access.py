"""With a default ACL, no recipe creates a znode with another ACL, and a client without rights can change
nothing. The team's other clients can take part, and a client that may only read can observe.

These checks need several identities, and also run on Apache ZooKeeper. So they have their own clients, and
run in real time.
"""

from __future__ import annotations

import itertools
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial

import pytest

import coord
from coord import ACL, CREATOR_ACL, OPEN_ACL, Id, NoAuth, NoNode, Perms, blocking
from coord.bridge.portal import Portal, as_default
from coord.bridge.thread_side import wrap_context_manager
from coord.testing.scene import RequestProxy
from coord.wire import records
from coord.wire.digest_ids import digest_id
from recipes import CURATOR
from tests.conformance import adapters
from tests.conformance.adapters import ADAPTERS
from tests.conformance.base_adapters import Adapter
from tests.conformance.flavors import FLAVORS
from tests.support.servers import Implementation, ServerProcess, missing_zookeeper
from tests.support.threaded_server import ThreadedServer
from tests.support.tools import require
from tests.support.waiting import wait_until

SESSION_SECONDS = 40
TEAM, READER = [("digest", "team:secret")], [("digest", "reader:secret")]
MAY_READ = ACL(Perms.READ, Id("digest", digest_id("reader", "secret")))
DEFAULT_ACL = (*CREATOR_ACL, MAY_READ)
STORED_ACL = {ACL(Perms.ALL, Id("digest", digest_id("team", "secret"))), MAY_READ}

OBSERVERS = {
    "Barrier": [("closed",)],
    "BrokerRegistry": [("brokers",), ("cluster_id",)],
    "ContenderQueue": [("contenders",)],
    "Counter": [("value",)],
    "Discovery": [("names",), ("instances", "web")],
    "DoubleBarrier": [("participants",)],
    "Election": [("contenders",)],
    "Lease": [("current",)],
    "Lock": [("contenders",), ("locked",)],
    "MultiLease": [("holders",)],
    "Party": [("members",)],
    "Queue": [("size",), ("aside",), ("pending",)],
    "ReadWriteLock": [("contenders",), ("locked",)],
    "Semaphore": [("contenders",), ("holders",)],
    "Timetable": [("jobs",), ("history", "job")],
    "Topics": [("view",), ("describe",), ("assignments",), ("records",)],
}
"""The methods that only read, with their arguments."""

VARIANTS = [
    pytest.param(adapter, options, id=adapter.__name__ + "-curator" * bool(options))
    for adapter in ADAPTERS
    for options in ({}, {"layout": CURATOR})
    if adapter.has_layouts or not options
]


class Ensemble:
    """A server, and the clients of the identities. The subjects' requests pass through `proxy`."""

    def __init__(self, stack, hosts):
        self._stack, self.hosts = stack, hosts
        self.portal = stack.enter_context(as_default(stack.enter_context(Portal())))
        self.flavors = {
            name: stack.enter_context(closing(flavor(self.portal))) for name, flavor in FLAVORS.items()
        }
        self.proxy = RequestProxy(self.portal, stack, int(hosts.rpartition(":")[2]))
        self.proxy.only = records.OPEN_ACL
        team = {"auth": TEAM, "default_acl": DEFAULT_ACL}
        self.subjects = {name: self._subject(flavor, team) for name, flavor in self.flavors.items()}
        self.peer = self.connect(self.proxy.hosts, **team)
        self.reader = self.connect(hosts, auth=READER)
        self.member = self.connect(hosts, **team)
        self.inspector = stack.enter_context(blocking.connect(hosts, timeout=SESSION_SECONDS, auth=TEAM))
        self.anonymous = stack.enter_context(blocking.connect(hosts, timeout=SESSION_SECONDS))
        self.numbers = itertools.count()

    def connect(self, hosts, stack=None, **options):
        connect = partial(coord.connect, hosts, timeout=SESSION_SECONDS, **options)
        return (stack or self._stack).enter_context(wrap_context_manager(self.portal, connect))

    def _subject(self, flavor, options):
        options = {"hosts": self.proxy.hosts, "timeout": SESSION_SECONDS, **options}
        actor = flavor.start(Adapter, "connect", None, "", options)
        self._stack.callback(wait_until, lambda: actor.done)
        self._stack.callback(actor.leave)
        return entered(actor)

    def znodes(self, path):
        """The Stat and the ACL of `path` and of each znode below it."""
        found = {}
        with suppress(NoNode):
            acl, stat = self.inspector.get_acl(path)
            found[path] = stat, set(acl)
            for name in self.inspector.children(path):
                found |= self.znodes(f"{path}/{name}")
        return found


class Stage:
    """The actors of one test, on a path whose parent does not exist yet."""

    def __init__(self, ensemble, adapter, options):
        self.ensemble = ensemble
        self.adapter = adapter
        self._options = options
        self.root = f"/team{next(ensemble.numbers)}"
        self.path = f"{self.root}/recipe"
        self.actors = []

    def start(self, zk, program="use", flavor="trio", **options):
        driver = self.ensemble.flavors[flavor]
        self.actors.append(driver.start(self.adapter, program, zk, self.path, self._options | options))
        return self.actors[-1]

    def enter(self, zk, peer, flavor="trio", **options):
        """Let `zk` enter its body, with the help of `peer` if the recipe needs a partner."""
        if self.adapter is adapters.WatchConfig:  # its partner creates the znode itself
            self.ensemble.portal.call(peer.ensure_path, self.root)
        if self.adapter.needs_partner:
            self.start(peer, "allow", **options)
        actor = self.start(zk, flavor=flavor, **options)
        entered(actor)
        return actor

    def stop(self, *actors):
        def have_ended():
            running = [actor for actor in actors or self.actors if not actor.done]
            for actor in running:
                actor.stop()
            return not running

        wait_until(have_ended)


def entered(actor):
    wait_until(lambda: actor.entries or actor.done, lambda: f"the body of {actor}")
    if not actor.entries:
        raise AssertionError(f"expected the body to start, got {actor}") from actor.error
    return actor.entries[0].handle


@pytest.fixture(scope="module", params=["coord", pytest.param("zookeeper", marks=pytest.mark.java)])
def ensemble(request, tmp_path_factory):
    with ExitStack() as stack:
        if request.param == "coord":
            hosts = stack.enter_context(ThreadedServer(max_session_timeout=SESSION_SECONDS)).address
        else:
            require(missing_zookeeper())
            server = ServerProcess(
                tmp_path_factory.mktemp("zookeeper"), implementation=Implementation.ZOOKEEPER
            )
            hosts = stack.enter_context(server).hosts
        yield Ensemble(stack, hosts)


@contextmanager
def staged(ensemble, adapter, options):
    stage = Stage(ensemble, adapter, options)
    try:
        yield stage
    finally:
        stage.stop()


@pytest.mark.sampled
@pytest.mark.parametrize(
    "flavor", ["trio", *(pytest.param(name, marks=pytest.mark.slow) for name in ("asyncio", "threads"))]
)
@pytest.mark.parametrize(("adapter", "options"), VARIANTS)
def test_every_znode_has_the_default_acl(ensemble, adapter, options, flavor):
    requests = ensemble.proxy.requests
    with staged(ensemble, adapter, options) as stage:
        stage.enter(ensemble.subjects[flavor], ensemble.peer, flavor)
        znodes = ensemble.znodes(stage.root)
    znodes |= ensemble.znodes(stage.root)
    assert {path: acl for path, (_, acl) in znodes.items() if acl != STORED_ACL} == {}
    assert znodes or adapter in (adapters.Barrier, adapters.Cache, adapters.ServiceProvider)  # they only read
    assert ensemble.proxy.requests == requests, "a request contained the open ACL"


@pytest.mark.sampled
@pytest.mark.parametrize(("adapter", "options"), [each for each in VARIANTS if each.values[0].waits])
def test_a_member_of_the_team_takes_over_from_another(ensemble, adapter, options):
    with staged(ensemble, adapter, options) as stage:
        if adapter is adapters.WatchConfig:
            ensemble.portal.call(ensemble.peer.ensure_path, stage.root)
        first = stage.start(ensemble.peer, "occupy")
        wait_until(lambda: first.entries or first.done)
        assert first.error is None
        second = stage.start(ensemble.subjects["trio"])
        stage.stop(first)
        stage.start(ensemble.peer, "allow")
        entered(second)
        assert {path for path, (_, acl) in ensemble.znodes(stage.root).items() if acl != STORED_ACL} == set()


@pytest.mark.sampled
@pytest.mark.parametrize(("adapter", "options"), VARIANTS)
def test_a_client_without_rights_can_change_nothing(ensemble, adapter, options):
    zk = ensemble.anonymous
    with staged(ensemble, adapter, options) as stage:
        ensemble.inspector.create(stage.root, acl=DEFAULT_ACL)
        if adapter is adapters.Barrier:
            stage.start(ensemble.peer, "occupy")
            wait_until(lambda: ensemble.inspector.exists(stage.path))
        else:
            stage.enter(ensemble.subjects["trio"], ensemble.peer)
        for path in ensemble.znodes(stage.root):
            attempts = [partial(zk.set, path, b""), partial(zk.set_acl, path, OPEN_ACL)]
            attempts += [partial(zk.create, f"{path}/child")] * (not _is_ephemeral(ensemble, path))
            attempts += [partial(zk.delete, path)] * (path != stage.root)  # the root znode is open
            for attempt in attempts:
                with pytest.raises((NoAuth, NoNode)):  # the team may have deleted the znode
                    attempt()


def _is_ephemeral(ensemble, path):
    stat = ensemble.inspector.exists(path)
    return stat is None or stat.ephemeral_owner != 0


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("adapter", "options"),
    [each for each in VARIANTS if each.values[0].recipe in OBSERVERS or each.values[0].watches],
)
def test_a_client_that_may_only_read_can_observe(ensemble, adapter, options):
    async def observe(zk):
        recipe = adapter(FLAVORS["trio"].api, zk, stage.path, None, options).make()
        return [await getattr(recipe, name)(*arguments) for name, *arguments in OBSERVERS[adapter.recipe]]

    with staged(ensemble, adapter, options) as stage:
        ensemble.inspector.create(stage.root, acl=DEFAULT_ACL)
        if adapter.watches:
            follower = stage.start(ensemble.reader, "follow")
            entered(follower)
            stage.start(ensemble.peer, "change")
            wait_until(lambda: any(follower.states) or follower.done)
            assert any(follower.states), follower
        else:
            stage.enter(ensemble.subjects["trio"], ensemble.peer)
        if adapter.recipe in OBSERVERS:
            view = partial(ensemble.portal.call, observe)
            wait_until(lambda: repr(view(ensemble.reader)) == repr(view(ensemble.member)), "the team's view")


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("adapter", "options"), [each for each in VARIANTS if adapters.ACL in each.values[0].sequences]
)
@pytest.mark.parametrize("flavor", FLAVORS)
def test_the_acl_of_a_recipe_covers_its_new_path(ensemble, adapter, options, flavor):
    acl = [ACL(Perms.ALL, Id("digest", digest_id("team", "secret")))]
    with staged(ensemble, adapter, options) as stage:
        stage.enter(ensemble.subjects[flavor], ensemble.peer, flavor, acl=acl)
        assert ensemble.inspector.get_acl(stage.path)[0] == acl
