"""Copies of a `LazyClient` and of its recipes, loaded in the process that has pickled them.

tests/integration/bridge/test_pools.py has real workers, and the conformance tests use a copy of every recipe.
"""

import asyncio
import copy
import gc
import io
import pickle
import weakref
from datetime import timedelta
from unittest import mock

import pytest

import coord
import recipes
from coord import aio, blocking
from coord.bridge.pickling import KEPT_MAX
from coord.testing import redirect
from tests.support.certificates import Authority
from tests.support.waiting import wait_until


def copy_of(value):
    return pickle.loads(pickle.dumps(value))


@pytest.fixture
def world(world):
    """Lazy clients use the portal of this server, as with the public fixtures, and end with it."""
    world.portal.server_ports.add(str(world.server.port))
    return world


@pytest.fixture
def zk(world):
    return blocking.LazyClient(world.hosts)


# -- clients --------------------------------------------------------------------------------------------


def test_equal_settings_share_one_session(world):
    forms = [{}, {"timeout": 10}, {"timeout": timedelta(seconds=10), "tls": False, "read_only": False}]
    locks = [copy_of(blocking.Lock(blocking.LazyClient(world.hosts, **form), "/lock")) for form in forms]
    assert not world.server.sessions(), "loading has connected"
    for lock in locks:
        with lock:
            assert len(world.server.sessions()) == 1
    assert copy_of(blocking.LazyClient(world.hosts, timeout=12)).exists("/")
    assert len(world.server.sessions()) == 2


def test_no_task_can_close_or_change_a_received_client(world, zk):
    received = copy_of(zk)
    with blocking.Lock(received, "/lock") as grant:
        for _ in range(3):
            with copy_of(zk).start() as other:
                other.close()
        assert not received._blocks
        with pytest.raises(RuntimeError, match="cannot use set_hosts"):
            received.set_hosts(world.hosts)
        with pytest.raises(RuntimeError, match="cannot use add_auth"):
            received.add_auth("digest", "ann:secret")
        with pytest.raises(RuntimeError, match="cannot use detach"):
            received.detach()
        with pytest.raises(RuntimeError, match="cannot use redirect"), redirect(received, world.hosts):
            pass
        grant.verify()
    zk.add_auth("digest", "ann:secret")
    with pytest.raises(TypeError, match="credentials"):
        pickle.dumps(zk)


def test_no_asyncio_task_can_close_or_change_a_received_client(world):
    async def use(received):
        async with aio.Lock(received, "/lock") as grant:
            async with received:
                await received.aclose()
            with pytest.raises(RuntimeError, match="cannot use set_hosts"):
                received.set_hosts(world.hosts)
            with pytest.raises(RuntimeError, match="cannot use add_auth"):
                await received.add_auth("digest", "ann:secret")
            with pytest.raises(RuntimeError, match="cannot use detach"):
                await received.detach()
            await grant.verify()

    asyncio.run(use(copy_of(aio.LazyClient(world.hosts))))


def test_later_copies_replace_a_refused_client(world, zk):
    refused = copy_of(zk)
    assert refused.exists("/")
    with pytest.raises(coord.AuthFailed):  # this bypasses the proxy, to cause a refusal by the server
        world.portal.call(refused._real._current().add_auth, "unknown scheme", "")
    successor = copy_of(zk)
    assert successor.exists("/")
    assert copy_of(zk) is successor
    wait_until(lambda: refused._real._connector.closed, "the end of the refused client")


def test_a_missing_file_is_reported_by_the_first_call(tmp_path):
    authority = Authority(tmp_path)
    zk = blocking.LazyClient("127.0.0.1:1", tls=coord.TlsSettings.from_files(ca=authority.file))
    data = pickle.dumps(blocking.ReadWriteLock(zk, "/lock").read)
    authority.file.unlink()
    lock = pickle.loads(data)
    assert pickle.dumps(lock)
    with pytest.raises(coord.ConfigError, match=authority.file.name):
        lock.acquire()


def test_a_redirected_client_is_sent_with_the_test_server(world):
    zk = blocking.LazyClient("production.invalid/app")
    with redirect(zk, world.hosts):
        assert copy_of(zk).exists("/")
    assert copy_of(zk).hosts == "production.invalid/app"


class Unnamed(blocking.LazyClient):
    pass


class Shared(blocking.LazyClient):
    def __reduce__(self):
        return "secured"


secured = Shared("production.invalid", auth=[("digest", "ann:swordfish")])


def test_a_subclass_of_the_client_is_sent_only_by_name(world):
    with pytest.raises(TypeError, match="cannot pickle Unnamed"):
        pickle.dumps(Unnamed(world.hosts))
    data = pickle.dumps(blocking.Lock(secured, "/lock"))
    assert b"swordfish" not in data
    with redirect(secured, world.hosts), pickle.loads(data) as grant:
        assert grant.session_id == secured.session.id


# -- recipes --------------------------------------------------------------------------------------------

HELD = {
    "lock": lambda zk: blocking.Lock(zk, "/held"),
    "write lock": lambda zk: blocking.ReadWriteLock(zk, "/held").write,
    "semaphore": lambda zk: blocking.Semaphore(zk, "/held", 1),
    "multi": lambda zk: blocking.MultiLock(blocking.Lock(zk, "/a"), blocking.ReadWriteLock(zk, "/b").write),
}


@pytest.mark.parametrize("make", HELD.values(), ids=HELD)
def test_a_copy_holds_nothing_and_excludes_the_others(zk, make):
    original = make(zk)
    before = pickle.dumps(original)
    for holder in (original, copy_of(original)):
        assert holder.acquire()
        assert pickle.dumps(original) == before
        other = copy_of(holder)
        assert not other.acquire(wait=False)
        with pytest.raises(RuntimeError, match="does not hold it"):
            other.release()
        holder.release()
        with other:
            pass


def test_nested_copies_reenter_or_report_the_deadlock(zk):
    reentrant = blocking.Lock(zk, "/reentrant", reentrant=True)
    with copy_of(reentrant) as outer, copy_of(reentrant) as inner:
        assert inner.token == outer.token
    lock = blocking.Lock(zk, "/plain")
    with copy_of(lock), pytest.raises(RuntimeError, match="already holds"):
        copy_of(lock).acquire()


def test_the_sides_of_a_read_write_lock_stay_together(zk):
    both = blocking.ReadWriteLock(zk, "/both")
    read, received = copy_of((both.read, both))
    assert received.read is read


def test_the_client_of_a_recipe_is_sent(zk):
    assert copy_of(blocking.Topics(zk).zk).exists("/")


@pytest.mark.parametrize("protocol", range(pickle.HIGHEST_PROTOCOL + 1))
def test_every_protocol_works(zk, protocol):
    with pickle.loads(pickle.dumps(JobLock(zk, "report"), protocol)) as grant:
        assert grant.path.startswith("/jobs/report/")


def test_codecs_methods_and_empty_locks_are_sent(zk):
    for codec in (recipes.TEXT, recipes.INT32, recipes.INT64):
        assert copy_of(codec) is codec
        assert copy_of(blocking.Counter(zk, f"/{codec}", codec=codec).add)(2) == 2
    with copy_of(blocking.MultiLock()) as grants:
        assert not len(grants)


class JobLock(blocking.Lock):
    __slots__ = ("__dict__", "job")

    def __init__(self, zk, job):
        super().__init__(zk, f"/jobs/{job}")
        self.job = job
        self.itself = self


def test_a_subclass_keeps_its_attributes(zk):
    received = copy_of(JobLock(zk, "report"))
    assert (type(received), received.job, received.path) == (JobLock, "report", "/jobs/report")
    assert received.itself is received


class Reader:
    is_broken = False

    def __init__(self, zk, path):
        if self.is_broken:
            raise ZeroDivisionError
        self._zk = zk
        self._path = path

    async def read(self):
        return await self._zk.children(self._path)


def test_a_wrapped_recipe_is_constructed_by_its_first_call(zk, monkeypatch):
    reader = blocking.wrap_recipe(Reader)(zk, "/")
    assert copy_of(reader).read() == ["zookeeper"]
    monkeypatch.setattr(Reader, "is_broken", True)
    received = copy_of(reader)
    with pytest.raises(ZeroDivisionError):
        received.read()


def test_equal_semaphores_follow_a_new_limit(zk):
    semaphore = blocking.Semaphore(zk, "/permits", 1)
    with copy_of(semaphore):
        semaphore.set_limit(2)
    with copy_of(semaphore), copy_of(semaphore):
        assert len(semaphore.holders()) == 2


def quota_of(zk, limit, period, **options):
    limiters = (blocking.RateLimiter(zk, path, limit, period, **options) for path in ("/tenant", "/all"))
    return blocking.MultiRateLimiter(*limiters)


@pytest.mark.parametrize(
    "make", [lambda zk, *args, **options: blocking.RateLimiter(zk, "/rate", *args, **options), quota_of]
)
def test_equal_limiters_remember_when_they_saw_a_permit(world, zk, make):
    limiter = make(zk, 1, 2, monotonic_only=True)
    assert copy_of(limiter).acquire(wait=False)
    with pytest.raises(blocking.WouldBlock):
        copy_of(limiter).acquire(wait=False)
    world.pass_time(3)
    assert copy_of(limiter).acquire(wait=False)


def test_limiters_that_were_sent_separately_can_be_combined(zk):
    limiters = [copy_of(blocking.RateLimiter(zk, path, 1, 60)) for path in ("/tenant", "/all")]
    blocking.MultiRateLimiter(*limiters).acquire().settle(0, 0)
    assert copy_of(quota_of(zk, 1, 60)).acquire(wait=False)


def test_a_reservation_is_neither_pickled_nor_deep_copied(zk):
    quota = quota_of(zk, 1, 60)
    reservation = quota.acquire()
    for duplicate in (pickle.dumps, copy.deepcopy):
        with pytest.raises(TypeError, match="cannot be pickled"):
            duplicate(reservation)
    copy.copy(reservation).settle(0, 0)
    with pytest.raises(RuntimeError, match="already been settled"):
        reservation.settle(0, 0)
    assert quota.acquire(wait=False)


def test_equal_providers_avoid_a_failing_instance(zk):
    discovery = blocking.Discovery(zk, "/services")
    provider = blocking.ServiceProvider(zk, "/services", "web")
    first, second = (recipes.ServiceInstance("web", name, 80) for name in ("a.invalid", "b.invalid"))
    with discovery.register(first), discovery.register(second):
        with copy_of(provider) as received:
            failing = received.pick()
            received.report_failure(failing)
        with copy_of(provider) as received:
            assert failing not in [received.pick() for _ in range(2)]


def test_a_stopped_queue_does_not_stop_later_copies(zk):
    queue = blocking.Queue(zk, "/queue")
    copy_of(queue).stop()
    queue.put(b"job")
    taken = []
    later = copy_of(queue)
    later.run(lambda item: (taken.append(item.data), later.stop()))
    assert taken == [b"job"]


def test_a_process_keeps_only_its_latest_semaphores(zk):
    first = weakref.ref(copy_of(blocking.Semaphore(zk, "/first", 1))._real)
    for number in range(KEPT_MAX):
        assert first() is not None
        copy_of(blocking.Semaphore(zk, f"/{number}", 1))
    gc.collect()
    assert first() is None


def enter(recipe):
    with recipe:
        pass


USES = {
    "Lock": (("/path",), enter),
    "ReadWriteLock": (("/path",), lambda both: enter(both.read)),
    "Semaphore": (("/path", 2), enter),
    "ContenderQueue": (("/path",), lambda queue: enter(queue.acquire())),
    "Election": (("/path",), lambda election: enter(election.lead())),
    "Once": (("/path",), lambda once: enter(once.turn("monday"))),
    "RateLimiter": (("/path", 100, 1), lambda limiter: limiter.acquire()),
    "MultiRateLimiter": ((100, 1), lambda quota: quota.acquire(2, 2).settle(1, 3)),
    "Counter": (("/path",), lambda counter: counter.add(1)),
    "Queue": (("/path",), lambda queue: (queue.put(b""), queue.size(), queue.status())),
    "Barrier": (("/path",), lambda barrier: barrier.wait()),
    "DoubleBarrier": (("/path", 1), enter),
    "Party": (("/path",), lambda party: (enter(party.join()), party.members())),
    "Discovery": (("/path",), lambda discovery: discovery.instances("web")),
    "ServiceProvider": (("/path", "web"), enter),
    "BrokerRegistry": ((), lambda registry: registry.brokers()),
    "Topics": ((), lambda topics: topics.view()),
}
"""`CyclicBarrier` is omitted, because the number of its requests depends on timing."""


@pytest.mark.parametrize("name", USES)
def test_a_new_copy_needs_no_more_requests_than_a_used_object(world, name):
    class Counting(coord.Observer):
        requests = 0

        def request_ended(self, *_):
            self.requests += 1

    def requests_for(make):
        use(make())
        before = observer.requests
        use(make())
        return observer.requests - before

    arguments, use = USES[name]
    observer = Counting()
    options = {"layout": blocking.KAZOO} if name == "DoubleBarrier" else {}
    make_recipe = quota_of if name == "MultiRateLimiter" else getattr(blocking, name)
    recipe = make_recipe(blocking.LazyClient(world.hosts), *arguments, **options)
    received = copy_of(blocking.LazyClient(world.hosts))
    received._real._options["observer"] = observer  # no pickle has one
    kept = copy_of(recipe)
    assert 0 < requests_for(lambda: copy_of(recipe)) <= requests_for(lambda: kept)


# -- deep copies ----------------------------------------------------------------------------------------


def test_a_deep_copy_shares_lazy_clients_and_their_recipes(zk):
    shared = [
        zk,
        blocking.ReadWriteLock(zk, "/a").read,
        blocking.Lease(zk, "/b", 5, holder="me"),
        aio.LazyClient("a"),
    ]
    shared += [JobLock(zk, "report"), secured]
    assert all(one is other for one, other in zip(shared, copy.deepcopy(shared), strict=True))


class Tenant:
    """A program's wrapper, which forwards all attributes that it lacks."""

    def __init__(self, wrapped):
        self.wrapped = wrapped

    def __setstate__(self, state):
        vars(self).update(state)

    def __getattr__(self, name):
        return getattr(self.wrapped, name)


@pytest.mark.parametrize("api", [blocking, aio, coord], ids=lambda api: api.__name__)
def test_a_deep_copy_of_a_wrapper_is_a_wrapper(api):
    zk = api.LazyClient("zk.invalid", sasl=("ann", "swordfish"))
    for wrapped in [zk] if api is coord else [zk, api.Lock(zk, "/lock")]:
        duplicate = copy.deepcopy(Tenant(wrapped))
        assert type(duplicate) is Tenant
        assert duplicate.wrapped is wrapped


@pytest.mark.parametrize("api", [blocking, aio, coord], ids=lambda api: api.__name__)
def test_a_wrapper_that_forwards_its_reduction_can_be_pickled_but_not_deep_copied(api):
    zk = api.LazyClient("zk.invalid")
    for wrapped in [zk] if api is coord else [zk, api.Lock(zk, "/a"), api.ReadWriteLock(zk, "/a").read]:
        with pytest.raises(TypeError, match="give the wrapper a `__deepcopy__`"):
            copy.deepcopy(weakref.proxy(wrapped))
        assert type(copy_of(weakref.proxy(wrapped))) is type(wrapped)


class Plugin:
    def __init_subclass__(cls):
        """Like many mixins, this one does not call `super`."""


@pytest.mark.parametrize("api", [blocking, aio, coord], ids=lambda api: api.__name__)
def test_a_subclass_is_its_own_deep_copy_unless_it_defines_another(api):
    class Subclass(Plugin, api.LazyClient):
        pass

    zk = Subclass("zk.invalid", sasl=("ann", "swordfish"))
    assert copy.deepcopy(zk) is zk
    Subclass.__deepcopy__ = lambda self, memo: "a copy"  # as a class decorator would
    assert copy.deepcopy(zk) == "a copy"


def test_a_subclass_of_a_recipe_of_one_session_can_say_how_to_copy_it(world):
    class Reducible(blocking.Lock):
        def __reduce__(self):
            return str, (self.path,)

    with blocking.connect(world.hosts) as own:
        assert copy.deepcopy(Reducible(own, "/lock")) == "/lock"


def test_a_lazy_client_works_on_a_python_without_the_private_table(world, monkeypatch):
    monkeypatch.delattr(copy, "_deepcopy_dispatch")
    assert blocking.Counter(blocking.LazyClient(world.hosts), "/counter").add(1) == 1


@pytest.mark.parametrize("cls", [blocking.Client, blocking.LazyClient, coord.LazyClient])
def test_a_deep_copy_of_a_mock_keeps_its_configuration(cls):
    double = mock.NonCallableMock(spec=cls, hosts="configured")
    assert copy.deepcopy(double).hosts == "configured"


@pytest.mark.parametrize("api", [blocking, coord], ids=lambda api: api.__name__)
def test_a_pickler_that_retries_is_refused_again(api):
    """joblib does that when it hashes arguments."""
    zk = api.LazyClient("zk.invalid", sasl=("ann", "swordfish"))
    pickler = pickle.Pickler(io.BytesIO())
    for _ in range(2):
        with pytest.raises(TypeError, match="credentials"):
            pickler.dump(zk)


def hash_like_joblib(value):
    """Return all that a pickler has written in two attempts."""
    stream = io.BytesIO()
    pickler = pickle._Pickler(stream, protocol=3)
    try:
        pickler.dump(value)
    except TypeError:
        pickler.dump(value)
    return stream.getvalue()


@pytest.mark.parametrize("api", [blocking, aio, coord], ids=lambda api: api.__name__)
def test_containers_of_different_recipes_never_have_the_same_hash(api):
    def hashes(zk, paths):
        counter = (recipes if api is coord else api).Counter
        return {hash_like_joblib([zk, counter(zk, path)]) for path in paths}

    assert len(hashes(api.LazyClient("zk.invalid", sasl=("ann", "swordfish")), ["/a", "/b"])) == 2
    assert len(hashes(api.LazyClient("zk.invalid"), ["/a", "/b", "/a"])) == 2


@pytest.mark.parametrize("api", [blocking, aio], ids=lambda api: api.__name__)
def test_different_recipes_of_a_secured_client_never_have_the_same_hash(api):
    zk = api.LazyClient("zk.invalid", sasl=("ann", "swordfish"))
    for path_to_recipe in (
        lambda path: api.Lock(zk, path),
        lambda path: api.Counter(zk=zk, path=path),
        lambda path: api.MultiLock(api.Lock(zk, path)),
        lambda path: api.ReadWriteLock(zk, path).read,
    ):
        assert hash_like_joblib(path_to_recipe("/a")) != hash_like_joblib(path_to_recipe("/b"))


@pytest.mark.parametrize("api", [blocking, aio], ids=lambda api: api.__name__)
def test_a_keyword_argument_after_a_refused_client_is_hashed(api):
    class Subclass(api.LazyClient):
        pass

    zk = Subclass("zk.invalid")
    assert len({hash_like_joblib(api.Counter(zk, path=path)) for path in ("/a", "/b", "/a")}) == 2


def test_an_object_with_a_client_from_connect_keeps_its_hash(world):
    with blocking.connect(world.hosts) as own:
        assert hash_like_joblib({"zk": own}) == hash_like_joblib({"zk": own})


def test_a_shallow_copy_through_a_wrapper_raises_the_refusal():
    zk = coord.LazyClient("zk.invalid", sasl=("ann", "swordfish"))
    with pytest.raises(TypeError, match="credentials"):
        copy.copy(weakref.proxy(zk))


@pytest.mark.parametrize("api", [blocking, coord], ids=lambda api: api.__name__)
def test_a_subclass_can_deep_copy_its_reduction(api):
    class Copyable(coord.LazyClient if api is coord else blocking.Lock):
        def __deepcopy__(self, memo):
            return copy._reconstruct(self, memo, *self.__reduce_ex__(4))

    original = Copyable("zk.invalid") if api is coord else Copyable(api.LazyClient("zk.invalid"), "/a")
    duplicate = copy.deepcopy(original)
    assert type(duplicate) is Copyable
    assert duplicate is not original


@pytest.mark.parametrize("api", [blocking, coord], ids=lambda api: api.__name__)
def test_a_subclass_can_catch_the_refusal(api):
    class WithFallback(api.LazyClient):
        def __reduce_ex__(self, protocol):
            try:
                return super().__reduce_ex__(protocol)
            except TypeError:
                return str, ("fallback",)

    assert copy_of(WithFallback("zk.invalid", sasl=("ann", "swordfish"))) == "fallback"


@pytest.mark.parametrize("arguments", [("Lease", "/lease", 5), ("MultiLease", 2, "/lease", 5)])
def test_the_refusal_of_a_lease_asks_for_a_holder(zk, arguments):
    name, *rest = arguments
    with pytest.raises(TypeError, match="each process needs its own `holder`"):
        pickle.dumps(getattr(blocking, name)(zk, *rest, holder="me"))


def test_objects_of_one_session_are_neither_pickled_nor_deep_copied(world, zk):
    with (
        blocking.Lock(zk, "/lock") as grant,
        blocking.Cache(zk, "/lock") as tree,
        blocking.connect(world.hosts) as own,
    ):
        present = blocking.EphemeralNode(zk, "/node").present
        for local in (grant, tree, present, zk.transaction(), zk.session, own, blocking.Lock(own, "/a")):
            for duplicate in (pickle.dumps, copy.deepcopy):
                with pytest.raises(TypeError, match="send a `LazyClient`"):
                    duplicate(local)


# -- errors ---------------------------------------------------------------------------------------------


def test_a_task_can_send_its_error_back():
    exported = [getattr(module, name) for module in (coord, recipes) for name in module.__all__]
    classes = [cls for cls in exported if isinstance(cls, type) and issubclass(cls, coord.CoordError)]
    assert coord.RequestTooLarge in classes
    for cls in classes:
        error = cls(7 if cls is coord.RequestTooLarge else "why", path="/a", operation="create")
        received = copy_of(error)
        assert (type(received), str(received), vars(received)) == (cls, str(error), vars(error))


def test_a_task_can_send_the_refusal_of_a_limiter_back(zk):
    quota = quota_of(zk, 1, 60)
    quota.acquire()
    with pytest.raises(blocking.RateLimited) as caught:
        quota.acquire(wait=False)
    received = copy_of(caught.value)
    assert (type(received), str(received)) == (recipes.RateLimited, str(caught.value))
    assert received.retry_after == pytest.approx(60, abs=1)


def test_a_task_can_send_the_cause_of_a_timeout_back(zk):
    """Dask pickles an error together with its causes."""
    with pytest.raises(TimeoutError) as caught, blocking.fail_after(0), blocking.Lock(zk, "/lock"):
        pass
    cause = caught.value.__cause__
    received = copy_of(cause)
    assert (type(received), str(received)) == (type(cause), str(cause))
