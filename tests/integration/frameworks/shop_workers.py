"""The scenarios of `test_django_workers.py`. Each needs a process, because Django's settings are global."""

import gc
import sys
import threading
import weakref
from unittest.mock import Mock

import django
from django.conf import settings
from django.core.cache import caches
from django.db import connection, connections
from django.utils import timezone, translation

from coord.blocking import Election, Queue, Timetable, connect
from tests.support.waiting import WAIT_SECONDS, wait_until


def query():
    """Use the thread's connection, and return it."""
    with connection.cursor() as cursor:
        cursor.execute("select 1")
    return connections["default"]


def wait_until_closed(used):
    assert used
    wait_until(lambda: all(wrapper.connection is None for wrapper in used), "the closing of the connections")


def run_items(zk, work, outcomes):
    """Call `work` once for each outcome, and then fail or succeed accordingly."""
    queue = Queue(zk, "/mail", tries=1)
    queue.put_all(outcomes)
    calls = []

    def job(item):
        calls.append(item.name)
        if len(calls) == len(outcomes):
            queue.stop()
        work()
        if item.data == b"fail":
            raise OSError("the mail service is down")

    queue.run(job)
    assert len(queue.aside()) == outcomes.count(b"fail")


def database_connections(zk):
    used = []
    run_items(zk, lambda: used.append(query()), [b"ok", b"fail", b"ok", b"ok"])
    assert used[0] is used[1] is not used[2] is used[3]
    wait_until_closed(used)


def cache_backends(zk):
    seen = []
    backends = []

    def work():
        wait_until(lambda: all(backend() is None for backend in backends), "the release of the backends")
        backends.append(weakref.ref(caches["default"]))
        zk.exists("/")
        seen.append((translation.get_language(), timezone.get_current_timezone_name()))
        translation.activate("de")
        timezone.activate(timezone.get_fixed_timezone(60))

    run_items(zk, work, [b"ok", b"fail", b"ok", b"fail"])
    assert seen == [("en-us", "UTC")] * 4


def redis_connections(zk):
    redis = sys.modules["redis"] = Mock()
    redis.ConnectionPool.from_url.side_effect = lambda *_, **__: Mock()
    pools = []

    def work():
        pools.append(caches["redis"]._cache._get_connection_pool(write=True))
        pools[-1].disconnect.assert_not_called()

    run_items(zk, work, [b"ok", b"fail", b"ok"])
    wait_until(lambda: all(pool.disconnect.called for pool in pools), "the closing of the connections")
    for pool in pools:
        pool.disconnect.assert_called_once_with(inuse_connections=False)


def hung_thread(zk):
    queue = Queue(zk, "/mail", tries=1)
    queue.put_all([b"ok", b"hang", b"last"])
    may_return = threading.Event()
    has_hung = threading.Event()
    backends = {}
    used = []

    def job(item):
        if item.data == b"last":
            has_hung.wait(WAIT_SECONDS)
            queue.stop()
        backends[item.data] = caches["default"]
        used.append(query())
        if item.data == b"hang":
            has_hung.set()
            may_return.wait(WAIT_SECONDS)

    queue.run(job, concurrency=2, hold_at_most=2)
    assert backends[b"hang"] is not backends[b"last"]
    may_return.set()
    wait_until_closed(used)


def failure_while_closing(zk):
    may_close = threading.Event()
    others = []

    def close():
        may_close.wait()
        raise OSError("the database is gone")

    def work():
        query().close = close
        connections["other"].ensure_connection()
        others.append(connections["other"])

    run_items(zk, work, [b"fail", b"ok"])
    may_close.set()
    wait_until_closed(others)


def shared_connection(zk):
    shared = query()
    shared.inc_thread_sharing()
    threads = []

    def work():
        connections["default"] = shared
        threads.append(threading.current_thread())

    run_items(zk, work, [b"fail"])
    threads[0].join(WAIT_SECONDS)
    assert shared.connection is not None


def scheduled_job(zk):
    timetable = Timetable(zk, "/jobs")
    used = []

    def job(run):
        timetable.stop()
        used.append(query())

    timetable.add("report", job, every=1)
    timetable.run()
    wait_until_closed(used)


def returned_cursor(zk):
    def lead(term):
        return threading.current_thread(), connection.cursor().execute("select 1")

    thread, cursor = Election(zk, "/leader").run(lead)
    thread.join(WAIT_SECONDS)
    assert cursor.fetchall() == [(1,)]


if __name__ == "__main__":
    scenario, hosts = sys.argv[1:]
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.sqlite"}
    settings.configure(
        DATABASES={"default": database, "other": dict(database)},
        CACHES={
            "default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"},
            "redis": {
                "BACKEND": "django.core.cache.backends.redis.RedisCache",
                "LOCATION": "redis://localhost/1",
            },
        },
        TIME_ZONE="UTC",
    )
    django.setup()
    gc.disable()
    with connect(hosts) as client:
        globals()[scenario](client)
